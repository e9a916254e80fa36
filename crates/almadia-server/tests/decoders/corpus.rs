//! Generates valid encoded inputs as the seed corpus for fuzzing.

use almadia_command::{
    AlarmChange, AlarmKind, AuthChange, AuthChangeKind, AuthEnable, ClusterId, Command, Compact, Compare,
    CompareResult, CompareTarget, DeleteRange, DowngradeChange, GroupId, Kind, LeaseCheckpoint, LeaseGrant,
    LeaseRemaining, LeaseRevoke, LogIndex, MemberId, Operation, OperationKind, Permission, Proposal, Put,
    RoleGrantPermission, RoleName, Term, Ticket, Txn, UserAdd, UserRole,
};
use almadia_disk::{Disk, MemDisk};
use almadia_identity::{IDENT_FILE, Identity};
use almadia_member::bootstrap::{Frame, MembershipQuery};
use almadia_member::handshake::{self, Hello};
use almadia_store::View;
use almadia_store::disk::{ArchiveSource, DiskStore, Options};
use almadia_wal::{Entry, EntryKind, Wal};
use bytes::Bytes;
use std::sync::Arc;

fn put(key: &str, value: &[u8]) -> Command {
    let (key, value) = (
        Bytes::copy_from_slice(key.as_bytes()),
        Bytes::copy_from_slice(value),
    );
    Kind::Put(Put {
        key,
        value,
        ..Put::default()
    })
    .into()
}

/// Returns commands that populate every manifest table: a lease with a key and a TTL checkpoint, a user with a role and
/// a permission, an alarm, and a downgrade.
fn tables() -> Vec<Command> {
    let grant = LeaseGrant { id: 5, ttl: 60 };
    let on_lease = Put {
        key: Bytes::from_static(b"leased"),
        lease: 5,
        ..Put::default()
    };
    let left = LeaseRemaining {
        id: 5,
        remaining_ms: 30_000,
        granted: 0,
    };
    let noted = LeaseCheckpoint {
        leases: vec![left],
        term: 1,
    };
    let user = UserAdd {
        name: "root".into(),
        password_hash: Bytes::from_static(b"$2b$04$hash"),
        no_password: false,
    };
    let permission = Permission {
        kind: 2,
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"c"),
    };
    let granted = RoleGrantPermission {
        role: "r".into(),
        permission: Some(permission),
    };
    let has = |role: &str| {
        AuthChangeKind::UserGrantRole(UserRole {
            user: "root".into(),
            role: role.into(),
        })
    };
    let alarm = AlarmChange {
        raise: true,
        member: 7,
        kind: AlarmKind::Corrupt as i32,
    };
    let downgrade = DowngradeChange {
        target: "3.6.0".into(),
    };
    let auth = |kind| Kind::Auth(AuthChange { kind: Some(kind) });
    [
        Kind::LeaseGrant(grant),
        Kind::Put(on_lease),
        Kind::LeaseCheckpoint(noted),
        auth(AuthChangeKind::RoleAdd(RoleName { name: "r".into() })),
        auth(AuthChangeKind::RoleGrantPermission(granted)),
        auth(AuthChangeKind::UserAdd(user)),
        auth(has("r")),
        auth(has("root")),
        Kind::Downgrade(downgrade),
        // The last one: while it is raised, no command changes anything.
        Kind::Alarm(alarm),
    ]
    .map(Command::from)
    .into()
}

fn all_commands() -> Vec<Command> {
    let delete = Kind::DeleteRange(DeleteRange {
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"b"),
        ..DeleteRange::default()
    });
    let compact = Kind::Compact(Compact {
        revision: 3,
        ..Compact::default()
    });
    let compare = Compare {
        result: CompareResult::Equal as i32,
        key: Bytes::from_static(b"a"),
        range_end: Bytes::new(),
        target: Some(CompareTarget::CreateRevision(3)),
    };
    let nested = Txn {
        success: vec![Operation {
            kind: Some(OperationKind::DeleteRange(DeleteRange::default())),
        }],
        ..Txn::default()
    };
    let txn = Kind::Txn(Txn {
        compares: vec![compare],
        success: vec![Operation {
            kind: Some(OperationKind::Put(Put::default())),
        }],
        failure: vec![Operation {
            kind: Some(OperationKind::Txn(nested)),
        }],
    });
    let revoke = Kind::LeaseRevoke(LeaseRevoke {
        id: 5,
        expired_in_term: 1,
        granted: 0,
    });
    let secret = Bytes::from_static(&[9; 32]);
    let enable = AuthChangeKind::Enable(AuthEnable { token_secret: secret });
    let enable = Kind::Auth(AuthChange { kind: Some(enable) });
    let mut commands = vec![put("a", b"1"), put("key", &[7; 300])];
    commands.extend([delete, compact, txn, revoke, enable].map(Command::from));
    commands.extend(tables());
    commands
}

pub fn commands() -> Vec<Vec<u8>> {
    all_commands()
        .iter()
        .map(|command| command.encode_bytes().to_vec())
        .collect()
}

pub fn proposals() -> Vec<Vec<u8>> {
    let one = |command: Vec<u8>| Proposal::new(MemberId(7), Ticket(9), &command).bytes().to_vec();
    commands().into_iter().map(one).collect()
}

pub fn hellos() -> Vec<Vec<u8>> {
    let hello = Hello {
        version: 1,
        version_min: 1,
        group: GroupId([3; 16]),
        cluster: ClusterId(5),
        from: MemberId(1),
        from_name: "a".into(),
        to: MemberId(2),
        to_name: "b".into(),
        lane: 1,
    };
    vec![
        hello.encode().to_vec(),
        handshake::encode_refusal("not today").to_vec(),
        handshake::encode_removed(ClusterId(5)).to_vec(),
    ]
}

pub fn founding_frames() -> Vec<Vec<u8>> {
    let ask = Frame::Ask(MembershipQuery {
        member: MemberId(1),
        name: "a".into(),
        peer_urls: vec!["http://a:1".into(), "http://b:1".into()],
    });
    vec![ask.encode().to_vec()]
}

pub fn identities() -> Vec<Vec<u8>> {
    let disk = MemDisk::new();
    let mut next = 5;
    let mut random = || {
        next += 1;
        next
    };
    Identity::open(&disk, GroupId([9; 16]), "a", &mut random).unwrap();
    vec![disk.contents(IDENT_FILE).unwrap()]
}

pub fn urls() -> Vec<Vec<u8>> {
    let texts = [
        "http://a.b:2380",
        "https://[::1]:1/",
        "unix:///run/a",
        "unixs://a",
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}

pub fn patterns() -> Vec<Vec<u8>> {
    let texts = [
        "almadia-2 http://almadia-%d.almadia-peers:2380",
        "n-8 https://127.0.0.%d:1",
        "a0b http://a%db.c:2",
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}

pub fn store_options() -> Options {
    Options {
        load_threads: 1,
        segment_bytes: 2000,
        block_bytes: 300,
        reserve_bytes_max: 0,
        ..Options::default()
    }
}

/// Creates a store with a few revisions and checkpoints it to disk.
fn checkpointed() -> (MemDisk, DiskStore, Arc<View>) {
    let disk = MemDisk::new();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (mut keeper, mut store) = DiskStore::open(shared, store_options()).unwrap();
    for index in 1..40_u64 {
        let command = put(&format!("key-{}", index % 7), &[index as u8; 60]);
        let _ = store.apply(LogIndex(index), Term(1), &command);
    }
    for (index, command) in (40..).zip(tables()) {
        let outcome = store.apply(LogIndex(index), Term(1), &command);
        assert!(outcome.result.is_ok(), "{command:?}: {:?}", outcome.result);
    }
    let view = store.publish();
    keeper.checkpoint(&view).unwrap();
    (disk, keeper, view)
}

pub fn manifests() -> Vec<Vec<u8>> {
    let (disk, manifest, _) = checkpoint();
    vec![disk.contents(&manifest).unwrap()]
}

/// Returns a disk with a checkpoint, and the names of its latest manifest and one of its segments.
pub fn checkpoint() -> (MemDisk, String, String) {
    let (disk, ..) = checkpointed();
    let names = disk.list("").unwrap();
    let numbers = names
        .iter()
        .filter_map(|name| name.strip_prefix("MANIFEST-")?.parse::<u64>().ok());
    let manifest = format!("MANIFEST-{}", numbers.max().unwrap());
    let segment = format!("seg/{}", disk.list("seg").unwrap().swap_remove(0));
    (disk, manifest, segment)
}

/// Returns a disk whose WAL has a few write groups, and the name of the only WAL file.
pub fn log() -> (MemDisk, String) {
    let disk = MemDisk::new();
    let (wal, mut writer, _) = Wal::open(Arc::new(disk.clone()), log_options()).unwrap();
    for index in 1..9_u64 {
        let data = put(&format!("key-{index}"), &[index as u8; 30]).encode_bytes();
        let entry = Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Command,
            checksum: crc32c::crc32c(&data),
            data,
        };
        wal.append(vec![entry], Box::new(|_| {}));
        writer.step_write().unwrap();
        writer.step_sync().unwrap();
    }
    let name = disk
        .list("wal")
        .unwrap()
        .into_iter()
        .find(|name| name.ends_with(".wal"));
    (disk, format!("wal/{}", name.unwrap()))
}

/// Returns WAL options with small files, to keep fuzzing iterations fast.
pub fn log_options() -> almadia_wal::Options {
    let mut options = almadia_wal::Options::new(Box::new(|| 7), Box::new(|_| {}));
    (options.segment_bytes_min, options.segment_bytes_max) = (32 * 1024, 64 * 1024);
    (options.frame_bytes_max, options.tail_bytes_max) = (16 * 1024, 8 * 1024);
    options
}

pub fn backups() -> Vec<Vec<u8>> {
    let (_disk, mut keeper, view) = checkpointed();
    let archive = ArchiveSource::new(keeper.snapshot(&view).unwrap());
    let mut bytes = Vec::new();
    while bytes.len() < archive.bytes() as usize {
        bytes.extend(archive.read(bytes.len() as u64, 64 * 1024).unwrap());
    }
    vec![bytes]
}

/// Returns a snapshot's encoded header, its chunk stream (see [`pieces`]) and its state.
pub fn snapshot() -> (Bytes, Vec<u8>, Arc<View>) {
    let (_disk, mut keeper, view) = checkpointed();
    let source = keeper.snapshot(&view).unwrap();
    let mut stream = Vec::new();
    for (file, of) in source.files().iter().enumerate() {
        let mut offset = 0;
        while offset < of.bytes {
            let piece = source.read(file, offset, 700).unwrap();
            stream.push(file as u8);
            stream.extend((offset as u32).to_le_bytes());
            stream.extend((piece.len() as u16).to_le_bytes());
            stream.extend_from_slice(&piece);
            offset += piece.len() as u64;
        }
    }
    (source.header().clone(), stream, view)
}

/// Yields the file index, offset and data of each chunk in a stream. The last chunk may be truncated.
pub fn pieces(mut stream: &[u8]) -> impl Iterator<Item = (usize, u64, &[u8])> {
    std::iter::from_fn(move || {
        let (start, rest) = stream.split_at_checked(7)?;
        let offset = u32::from_le_bytes(start[1..5].try_into().unwrap());
        let len = u16::from_le_bytes(start[5..].try_into().unwrap());
        let (piece, rest) = rest.split_at(rest.len().min(len.into()));
        stream = rest;
        Some((start[0].into(), offset.into(), piece))
    })
}

pub fn statefulsets() -> Vec<Vec<u8>> {
    [
        r#"{"kind":"StatefulSet","metadata":{"name":"almadia","resourceVersion":"7"},"spec":{"replicas":3}}"#,
        r#"{"metadata":{"resourceVersion":"1"},"spec":{}}"#,
        r#"{"metadata":{"resourceVersion":"","uid":"\u00e9"},"spec":{"replicas":9,"template":{"spec":{"containers":[{"a":[1.5e3,null]}]}}}}"#,
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}
