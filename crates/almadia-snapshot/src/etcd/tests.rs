//! Tests round trips and corrupt files. `scripts/interop/move.sh` tests against a real etcd.

use super::bbolt::{BucketBuilder, PageWriter, Reader};
use super::*;
use almadia_command::{
    AlarmChange, AuthChange, AuthChangeKind, AuthEnable, ClusterVersion, Compact, Control, ControlKind,
    DeleteRange, Entry, Kind, LeaseGrant, LogIndex, Permission, Put, Quota, RoleGrantPermission, RoleName,
    Term, UserAdd, UserRole,
};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::Options;
use almadia_store::{PagingBudget, Store, View};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use std::io::Cursor;
use std::sync::{Arc, LazyLock};

static SAMPLE: LazyLock<Arc<View>> = LazyLock::new(|| {
    let root = || "root".to_owned();
    let alarm = |Alarm { kind, member }| {
        Kind::Alarm(AlarmChange {
            raise: true,
            member: member.0,
            kind,
        })
    };
    let mut kinds = Vec::from([-1, 1].map(|id| Kind::LeaseGrant(LeaseGrant { id, ttl: 60 })));
    for number in 0..300_usize {
        let key = vec![(number % 61) as u8].into();
        kinds.push(match number % 7 {
            0 => Kind::DeleteRange(DeleteRange {
                key,
                ..DeleteRange::default()
            }),
            len => Kind::Put(Put {
                key,
                value: vec![0xff; len - 1].into(),
                lease: number as i64 % 3 - 1,
                ..Put::default()
            }),
        });
    }
    kinds.extend([
        Kind::Compact(Compact {
            revision: 150,
            physical: false,
        }),
        alarm(Alarm {
            kind: 1,
            member: MemberId(5),
        }),
        alarm(cut_over_alarm(5)),
    ]);
    let permission = Some(Permission {
        kind: 2,
        key: "a".into(),
        range_end: "b".into(),
    });
    let changes = [
        AuthChangeKind::UserAdd(UserAdd {
            name: root(),
            password_hash: "hash".into(),
            no_password: false,
        }),
        AuthChangeKind::RoleAdd(RoleName { name: root() }),
        AuthChangeKind::RoleGrantPermission(RoleGrantPermission {
            role: root(),
            permission,
        }),
        AuthChangeKind::UserGrantRole(UserRole {
            user: root(),
            role: root(),
        }),
        AuthChangeKind::Enable(AuthEnable {
            token_secret: "secret".into(),
        }),
    ];
    kinds.extend(changes.map(|kind| Kind::Auth(AuthChange { kind: Some(kind) })));
    let mut store = Store::empty();
    for (index, kind) in (1..).zip(kinds) {
        assert!(store.apply_unheard(LogIndex(index), Term(1), &kind.into()));
    }
    store.publish()
});

fn exported(view: &View) -> Vec<u8> {
    let (export, mut file) = (Export::measure(view, &mut io::sink()).unwrap(), Vec::new());
    export.write(&mut file).unwrap();
    assert_eq!(file.len() as u64, export.bytes());
    file
}

fn restored(file: &[u8]) -> Result<Arc<View>, Box<dyn std::error::Error>> {
    let (mut snapshot, state) = EtcdSnapshot::open(Cursor::new(file))?;
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let quotas = snapshot.quotas().to_vec();
    Ok(state
        .unpack_with_quotas(
            &disk,
            Options::deterministic(),
            &PagingBudget::eager(4096),
            None,
            &quotas,
            snapshot.records()?,
        )?
        .publish())
}

fn with_bucket<'a>(name: &str, entries: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Vec<u8> {
    let (mut pages, mut tree, mut root) = (Vec::new(), BucketBuilder::default(), BucketBuilder::default());
    let mut writer = PageWriter::new(&mut pages);
    entries
        .into_iter()
        .for_each(|(key, value)| writer.put(&mut tree, key, value).unwrap());
    writer.put_bucket(&mut root, name, tree).unwrap();
    [writer.finish(root).unwrap().front(), pages].concat()
}

#[test]
fn inspect_summarizes_the_store() {
    let (mut snapshot, state) = EtcdSnapshot::open(Cursor::new(exported(&SAMPLE))).unwrap();
    let summary = state
        .inspect(Some(Revision(200)), snapshot.records().unwrap())
        .unwrap();
    assert_eq!(Ok(summary.hash), SAMPLE.hash_at(Revision(200)));
    assert_eq!(
        (
            summary.revision,
            summary.keys,
            summary.leases,
            summary.users,
            summary.alarms
        ),
        (SAMPLE.revision(), SAMPLE.sizes().keys, 2, 1, 1)
    );
}

#[test]
fn store_round_trips_with_history_and_hash() {
    for view in [Store::empty().publish(), SAMPLE.clone()] {
        let back = restored(&exported(&view)).unwrap();
        let facts = |view: &View| {
            (
                view.revision(),
                view.compacted(),
                view.hash_at(view.compacted()),
                view.leases().len(),
                view.auth().revision(),
            )
        };
        assert_eq!(facts(&back), facts(&view));
        assert!(back.kept_records().eq(view.kept_records()));
        assert!(
            view.leases()
                .iter()
                .all(|(id, _)| back.leases().keys(id).eq(view.leases().keys(id)))
        );
        assert!(back.auth().roles().eq(view.auth().roles()));
        assert!(
            back.alarms().raised().eq(view.alarms().raised().take(1)),
            "without that of the cut-over"
        );
    }
}

#[test]
fn quotas_round_trip_with_usage_and_cluster_version() {
    let mut quota = Quota::default();
    (quota.prefix, quota.keys) = ("/a/".into(), Some(1));
    let put = Put {
        key: "/a/x".into(),
        ..Put::default()
    };
    let mut store = Store::empty();
    store.apply(LogIndex(1), Term(1), &Kind::Put(put).into());
    let raise = ControlKind::RaiseVersion(ClusterVersion::HISTORY.0);
    for (index, kind) in (2..).zip([raise, ControlKind::SetQuota(quota)]) {
        let version = store.cluster_version();
        let entry = Entry::from(Control::from(kind));
        store
            .apply_entry(LogIndex(index), Term(1), &entry)
            .result
            .unwrap();
        let view = store.publish();
        let back = restored(&exported(&view)).unwrap();
        assert!(back.quotas().iter().eq(view.quotas().iter()));
        assert_eq!(back.cluster_version(), version, "only quotas raise it");
    }
}

/// Tokens must be rejected after a restore, because any client could sign one with the empty secret.
#[test]
fn restored_users_keep_passwords_but_not_tokens() {
    let back = restored(&exported(&SAMPLE)).unwrap();
    let auth = back.auth();
    assert!(auth.is_enabled() && auth.lacks_secret() && !auth.honours("root", auth.revision()));
    assert!(
        auth.user("root")
            .is_some_and(|user| user.is_root() && user.password_hash() == "hash")
    );
}

#[test]
fn invalid_files_produce_specific_errors() {
    let whole = exported(&SAMPLE);
    let branch = whole.chunks(4096).position(|page| page[8] == 1).unwrap() * 4096;
    let (mut cycle, mut meta) = (whole.clone(), whole.clone());
    cycle.copy_within(branch..branch + 8, branch + 24);
    meta[4096 + 40] ^= 1;
    for (file, words) in [
        (whole[..whole.len() - 1].to_vec(), "is truncated"),
        (whole[..100].to_vec(), "is truncated"),
        (cycle, "referenced twice"),
        (meta, "a meta page is invalid"),
        (with_bucket("v1", []), "not an etcd snapshot"),
        (with_bucket(META, []), "not an etcd snapshot"),
        (
            with_bucket(META, [(STORAGE_VERSION, &b"3.8.0"[..])]),
            "storage version 3.8.0",
        ),
    ] {
        let error = restored(&file).unwrap_err().to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}

proptest! {
    /// Uses long keys to produce deep trees.
    #[test]
    fn entries_of_any_size_round_trip(sizes in btree_map((any::<u8>(), 1..2500_usize), prop_oneof![0..9_usize, 0..9000_usize], 0..150)) {
        let entries: Vec<_> = sizes.into_iter().map(|((byte, key), value)| (vec![byte; key], vec![!byte; value])).collect();
        let file = with_bucket(KEYS, entries.iter().map(|(key, value)| (&key[..], &value[..])));
        let mut reader = Reader::open(Cursor::new(&file))?;
        for (at, (key, _)) in entries.iter().enumerate().step_by(7) {
            let mut rest = reader.bucket(KEYS)?.unwrap();
            rest.descend_to(key)?;
            let count = rest.map(Result::unwrap).count();
            // No leaf has more than 20 of these entries.
            prop_assert!((entries.len() - at..entries.len() - at + 20).contains(&count));
        }
        let read = reader.bucket(KEYS)?.unwrap().map(Result::unwrap);
        prop_assert!(read.map(|entry| (entry.key.to_vec(), entry.value.to_vec())).eq(entries));
        let mut rest = &file[..];
        while !rest.is_empty() {
            prop_assert_ne!(&rest[8..12], [1, 0, 1, 0], "a branch has one child");
            rest.advance(4096 * (1 + usize::from(rest[12])));
        }
    }

    /// A corrupt file without a SHA-256 is either rejected or yields a store that can be exported again.
    #[test]
    fn corrupt_file_does_not_panic(files in vec(vec((any::<Index>(), prop_oneof![0..64_usize, 0..4096_usize], any::<u8>()), 1..5), 8)) {
        let whole = exported(&SAMPLE);
        for changes in files {
            let mut file = whole.clone();
            for (page, offset, byte) in changes {
                file[page.index(whole.len() / 4096) * 4096 + offset] = byte;
            }
            if let Ok(view) = restored(&file) {
                prop_assert!(is_bbolt(&exported(&view)));
            }
        }
    }
}
