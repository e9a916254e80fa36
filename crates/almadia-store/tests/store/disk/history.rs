//! Tests the cluster version, provenance and the journal, in memory and in files.

use crate::disk::common::{TERM, compact, delete, noise, open, put, put_together, small};
use almadia_command::{
    Actor, AuthChange, AuthChangeKind, AuthEnable, Author, Cause, ClusterVersion, Command, Control,
    ControlKind, Entry, Kind, LeaseGrant, LeaseRevoke, LogIndex, MemberId, MembershipAnnouncement,
    Permission, Put, Quota, Revision, RoleGrantPermission, RoleName, UserAdd, UserRole,
};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{ArchiveSource, DiskStore, Options};
use almadia_store::{AuthRefusal, ChangeQuery, EventKind, PagingBudget, Provenance, Refusal, Store, View};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// A persistent store whose entries are timestamped one millisecond apart.
pub struct TimestampedStore {
    pub disk: MemDisk,
    pub disk_store: DiskStore,
    pub store: Store,
    index: u64,
}

impl TimestampedStore {
    fn open(disk: MemDisk, options: Options, paging: &Arc<PagingBudget>) -> Self {
        let (disk_store, mut store) =
            DiskStore::open_paged(Arc::new(disk.clone()), options, Some(paging)).unwrap();
        Self {
            index: store.publish().applied().0.0,
            disk,
            disk_store,
            store,
        }
    }

    /// Creates a store at cluster version 2.
    fn initial() -> Self {
        Self::open(MemDisk::new(), small(), &PagingBudget::eager(1))
    }

    /// Creates a store at cluster version 3.
    pub fn raised() -> Self {
        let mut dated = Self::initial();
        dated.enter(raise()).unwrap();
        dated
    }

    fn enter(&mut self, entry: impl Into<Entry>) -> Result<(), Refusal> {
        self.index += 1;
        let mut entry: Entry = entry.into();
        entry.time_ms = 1000 + self.index;
        self.store
            .apply_entry(LogIndex(self.index), TERM, &entry)
            .result
            .map(drop)
    }

    /// Applies an entry of the user `al`, which must succeed.
    pub fn apply(&mut self, entry: impl Into<Entry>) {
        self.enter(entry.into().with_author(al())).unwrap();
    }

    fn change_membership(&mut self, description: &str) {
        self.index += 1;
        let changes = [(MemberId(7), description.to_owned())];
        (self.store).change_membership(LogIndex(self.index), TERM, Bytes::new(), &changes);
    }

    /// Makes a checkpoint, collects garbage and evicts everything.
    fn settle(&mut self) -> Arc<View> {
        while self.store.compact_slice(1000) {}
        let view = self.store.publish();
        self.disk_store.checkpoint(&view).unwrap();
        while self.disk_store.collect_garbage(&view).unwrap() {}
        while self.store.compact_slice(1000) {}
        self.store.publish()
    }

    /// Creates a backup and returns its bytes.
    pub fn backup(&mut self) -> Vec<u8> {
        let archive = ArchiveSource::new(self.disk_store.snapshot(&self.store.publish()).unwrap());
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < archive.bytes() {
            bytes.extend(archive.read(bytes.len() as u64, 1 << 20).unwrap());
        }
        bytes
    }

    fn descriptions(&mut self) -> Vec<String> {
        let view = self.store.publish();
        view.journal()
            .events_from(0)
            .map(|event| event.description())
            .collect()
    }
}

/// Returns the encoded author that [`TimestampedStore::apply`] uses.
pub fn al() -> Bytes {
    Author::client("al", "", "192.0.2.1:50000").encode_bytes()
}

fn raise() -> Control {
    ControlKind::RaiseVersion(ClusterVersion::HISTORY.0).into()
}

/// Limits `/q/` to five keys.
pub fn quota() -> Control {
    let mut quota = Quota::default();
    (quota.prefix, quota.keys) = ("/q/".into(), Some(5));
    ControlKind::SetQuota(quota).into()
}

/// Grants a lease of 60 seconds.
pub fn grant(id: i64) -> Command {
    Kind::LeaseGrant(LeaseGrant { id, ttl: 60 }).into()
}

/// Puts a key with a lease.
pub fn put_leased(key: &'static str, lease: i64) -> Command {
    let put = Put {
        key: key.into(),
        lease,
        ..Put::default()
    };
    Kind::Put(put).into()
}

fn auth(kind: AuthChangeKind) -> Command {
    Kind::Auth(AuthChange { kind: Some(kind) }).into()
}

/// Adds a user with a password.
pub fn add_user(name: &str) -> Command {
    auth(AuthChangeKind::UserAdd(UserAdd {
        name: name.to_owned(),
        password_hash: "secret".into(),
        no_password: false,
    }))
}

fn cause(provenance: &Provenance) -> Cause {
    Author::decode(&provenance.author[..]).unwrap().cause()
}

#[test]
fn files_and_hash_match_earlier_releases_below_version_3() {
    let (mut dated, mut plain) = (TimestampedStore::initial(), TimestampedStore::initial());
    for (command, index) in [put("k", b"v"), grant(1), add_user("u"), compact(2)]
        .into_iter()
        .zip(1..)
    {
        plain.store.apply(LogIndex(index), TERM, &command);
        dated.apply(command);
    }
    let backup = dated.backup();
    assert_eq!(backup, plain.backup());
    assert_eq!(&backup[..12], b"ALMA-bak\x01\0\0\0");
    let view = dated.store.publish();
    assert!(view.sections().keys().eq(["auth", "hash", "leases"]));
    assert_eq!((view.time_ms(), view.revision_at(u64::MAX)), (0, Ok(None)));
    assert_eq!(dated.enter(quota()), Err(Refusal::EmptyOperation));

    dated.apply(raise());
    dated.apply(put("k", b"w"));
    assert_eq!(&dated.backup()[..12], b"ALMA-bak\x02\0\0\0");
    let view = dated.settle();
    assert_eq!(view.provenance(Revision(2)), Provenance::default());
    assert_eq!(view.provenance(Revision(3)), Provenance::new(1007, al()));
    let found = [1005, 1006, 1007].map(|time_ms| view.revision_at(time_ms).unwrap());
    assert_eq!(found, [None, Some(Revision(2)), Some(Revision(3))]);
}

#[test]
fn corruption_check_covers_version_3_tables() {
    let hash = |user: &str| {
        let mut dated = TimestampedStore::raised();
        let author = Author::client(user, "", "").encode_bytes();
        dated.enter(Entry::from(grant(1)).with_author(author)).unwrap();
        dated.apply(compact(1));
        dated.store.publish().sealed().unwrap().hash()
    };
    assert_eq!(hash("a"), hash("a"));
    assert_ne!(hash("a"), hash("b"));
}

#[test]
fn control_commands_require_root_or_internal_sender() {
    let mut dated = TimestampedStore::raised();
    dated.apply(add_user("root"));
    dated.apply(add_user("al"));
    let (user, role) = ("root".to_owned(), "root".to_owned());
    dated.apply(auth(AuthChangeKind::UserGrantRole(UserRole { user, role })));
    dated.apply(auth(AuthChangeKind::Enable(AuthEnable::default())));
    let mut send = |user: &str, internal: bool| {
        let mut entry = Entry::from(quota());
        entry.command.actor = Some(Actor {
            user: user.to_owned(),
            auth_revision: 0,
            internal,
        });
        dated.enter(entry)
    };
    assert_eq!(send("", false), Err(AuthRefusal::UserEmpty.into()));
    assert_eq!(send("al", false), Err(AuthRefusal::PermissionDenied.into()));
    assert_eq!((send("root", false), send("", true)), (Ok(()), Ok(())));
    assert_eq!(dated.store.publish().journal().last_sequence(), 7);
}

#[test]
fn events_are_described_without_secrets() {
    let mut dated = TimestampedStore::raised();
    dated.apply(raise());
    dated.apply(add_user("a\nb"));
    assert!(dated.enter(add_user("a\nb")).is_err());
    dated.apply(auth(AuthChangeKind::RoleAdd(RoleName { name: "r".to_owned() })));
    dated.apply(auth(AuthChangeKind::RoleGrantPermission(RoleGrantPermission {
        role: "r".to_owned(),
        permission: Some(Permission {
            kind: 2,
            key: Bytes::from_static(b"\xff/"),
            range_end: Bytes::from_static(b"\xff0"),
        }),
    })));
    dated.apply(quota());
    dated.apply(Control::from(ControlKind::AdvanceTime(())));
    dated.apply(compact(1));
    let expected = [
        "raise the cluster version to 3",
        r"add user a\nb",
        "add role r",
        r#"grant readwrite permission on prefix "\xff/" to role r"#,
        r#"set the quota of prefix "/q/": 5 keys"#,
        "compact the history up to revision 1",
    ];
    assert_eq!(dated.descriptions(), expected);
    let event = dated.store.publish().journal().events_from(2).next().unwrap();
    assert!(!format!("{event:?}").contains("secret"));
}

#[test]
fn lease_expiry_is_recorded_as_revision_cause() {
    let mut dated = TimestampedStore::raised();
    dated.apply(grant(1));
    dated.apply(put_leased("k", 1));
    let expiry = LeaseRevoke {
        id: 1,
        expired_in_term: TERM.0,
        granted: 0,
    };
    dated.enter(Command::from(Kind::LeaseRevoke(expiry))).unwrap();
    let view = dated.settle();
    assert_eq!(cause(&view.provenance(Revision(3))), Cause::LeaseExpiry);
    let event = view.journal().events_from(3).next().unwrap();
    assert_eq!((event.revision, event.made_revision), (Revision(3), true));
    assert!(event.description().starts_with("expire lease "));
}

#[test]
fn membership_provenance_is_used_once_across_restart() {
    let mut dated = TimestampedStore::raised();
    dated.apply(Control::from(ControlKind::AnnounceMembership(
        MembershipAnnouncement::default(),
    )));
    dated.apply(put("k", b"v"));
    dated.settle();
    let mut dated = TimestampedStore::open(dated.disk.copy(), small(), &PagingBudget::eager(1));
    dated.change_membership("add member");
    dated.change_membership("promote member");
    let events: Vec<_> = dated.store.publish().journal().events_from(2).collect();
    assert_eq!(events[0].provenance, Provenance::new(1003, al()));
    assert_eq!(
        (events[1].provenance.time_ms, cause(&events[1].provenance)),
        (0, Cause::Cluster)
    );
}

#[test]
fn lease_events_do_not_evict_audit_events() {
    let mut dated = TimestampedStore::raised();
    dated.apply(add_user("u"));
    let author = Author::client(&"n".repeat(100_000), "", "").encode_bytes();
    for id in 1..=2500 {
        dated
            .enter(Entry::from(grant(id)).with_author(author.clone()))
            .unwrap();
    }
    let view = dated.settle();
    let journal = view.journal();
    let kinds: Vec<EventKind> = journal.events_from(0).take(3).map(|event| event.kind).collect();
    assert_eq!(kinds, [EventKind::Version, EventKind::Auth, EventKind::Lease]);
    assert!(
        (4..1000).contains(&journal.complete_from()),
        "long authors are shortened"
    );
    let kept = journal.events_from(3).map(|event| event.sequence);
    assert!(kept.eq(journal.complete_from()..=2502));
    assert!(view.sections()["journal"].len() < 600 << 10);
    let reopened = open(&dated.disk.copy(), small()).unwrap().1.publish();
    assert_eq!(reopened.sections(), view.sections());
    assert_eq!(reopened.journal().complete_from(), journal.complete_from());
}

#[test]
fn single_key_history_avoids_scan() {
    let (paging, options) = (PagingBudget::eager(1), Options::deterministic());
    let mut dated = TimestampedStore::open(MemDisk::new(), options, &paging);
    dated.apply(raise());
    for number in 0..5000 {
        dated.apply(put(
            if number % 2500 == 7 { "rare" } else { "hot" },
            &[number as u8; 100],
        ));
    }
    let view = dated.settle();
    let read = |key: &'static str| {
        let mut query = ChangeQuery::new(key.into(), Bytes::new(), (Revision(2), 0));
        let mut revisions = Vec::new();
        while query.from.0 <= view.revision() {
            let page = view.read_changes(&query, |_| true).unwrap();
            revisions.extend(page.changes.iter().map(|change| change.record.mod_revision().0));
            query.from = page.next;
        }
        revisions
    };
    let before = paging.blocks_read();
    assert_eq!(read("rare"), [9, 2509]);
    assert_eq!(paging.blocks_read() - before, 2);
    assert!(
        read("hot")
            .into_iter()
            .eq((2..5002).filter(|revision| revision % 2500 != 9))
    );
}

#[test]
fn loading_from_key_files_preserves_provenance() {
    let paging = PagingBudget::new(20_000, |work| work());
    let mut dated = TimestampedStore::open(MemDisk::new(), small(), &paging);
    dated.apply(raise());
    dated.apply(put_together(&[
        ("a".to_owned(), vec![1]),
        ("b".to_owned(), vec![2]),
    ]));
    dated.apply(delete("a"));
    (0..60).for_each(|number| dated.apply(put(&format!("k{number}"), &noise(number, 1000))));
    dated.settle();
    assert!(
        dated
            .disk
            .list("seg")
            .unwrap()
            .iter()
            .any(|name| name.ends_with(".keys"))
    );
    let view = TimestampedStore::open(dated.disk.copy(), small(), &paging)
        .store
        .publish();
    for revision in 2..=63 {
        let expected = Provenance::new(1000 + revision as u64, al());
        assert_eq!(view.provenance(Revision(revision)), expected);
    }
}

/// The index knows the size of a record, but not that of its provenance.
#[test]
fn provenance_does_not_count_as_garbage() {
    let mut dated = TimestampedStore::raised();
    let author = Author::client(&"n".repeat(200), "", "").encode_bytes();
    for number in 0..20 {
        let entry = Entry::from(put(&format!("k{number}"), b"v"));
        dated.enter(entry.with_author(author.clone())).unwrap();
    }
    dated.settle();
    let first = dated.disk.list("seg").unwrap().into_iter().min().unwrap();
    (0..20).for_each(|_| dated.apply(put("hot", b"v")));
    dated.apply(compact(41));
    dated.settle();
    dated.apply(grant(1));
    dated.settle();
    assert!(dated.disk.list("seg").unwrap().contains(&first));
}

/// Returns a store whose segments with the deletes at revisions 6 to 9 are corrupt, and a healthy peer's view.
fn damaged_deletions() -> (TimestampedStore, Arc<View>) {
    let mut options = small();
    options.small_segments_max = 100;
    let mut peer = TimestampedStore::open(MemDisk::new(), options, &PagingBudget::eager(1));
    peer.enter(raise()).unwrap();
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        peer.apply(put(key, b"v"));
    }
    peer.settle();
    let names = keys.map(|key| {
        peer.apply(delete(key));
        peer.settle();
        let names = peer.disk.list("seg").unwrap().into_iter();
        names.filter(|name| name.ends_with(".seg")).max().unwrap()
    });
    let mut dated = TimestampedStore::open(peer.disk.copy(), small(), &PagingBudget::eager(1));
    for name in names {
        let file = dated.disk.open(&format!("seg/{name}"));
        file.unwrap().write_at(30, b"rot").unwrap();
    }
    assert_eq!(dated_deletions(&dated.store.publish()), [false; 4]);
    (dated, peer.settle())
}

fn dated_deletions(view: &View) -> [bool; 4] {
    [6, 7, 8, 9].map(|revision| view.provenance(Revision(revision)) != Provenance::default())
}

/// Repairs with all records that the peer has, and returns the state after a restart.
fn repair_from(mut dated: TimestampedStore, peer: &View) -> Arc<View> {
    let (view, mut missing) = (dated.store.publish(), Vec::new());
    for _ in 0..5 {
        let supplied = peer.records_at(missing).collect();
        missing = dated.disk_store.repair_damaged(&view, supplied).unwrap();
    }
    assert!(!view.has_damage());
    TimestampedStore::open(dated.disk.copy(), small(), &PagingBudget::eager(1)).settle()
}

#[test]
fn multi_segment_repair_preserves_delete_provenance() {
    let (dated, peer) = damaged_deletions();
    let view = repair_from(dated, &peer);
    for revision in (6..=9).map(Revision) {
        assert_eq!(view.provenance(revision), peer.provenance(revision));
    }
}

#[test]
fn repair_preserves_delete_provenance_after_failed_requests() {
    let (mut dated, peer) = damaged_deletions();
    let view = dated.store.publish();
    for _ in 0..20 {
        dated.disk_store.repair_damaged(&view, Vec::new()).unwrap();
    }
    assert_eq!(dated_deletions(&repair_from(dated, &peer)), [true; 4]);
}

/// A member without peers must not block forever on missing provenance.
#[test]
fn repair_drops_only_abandoned_provenance() {
    let (mut dated, peer) = damaged_deletions();
    dated.disk_store.abandon_provenance(&[(Revision(7), 0)]);
    let view = repair_from(dated, &peer);
    assert_eq!(dated_deletions(&view), [true, false, true, true]);
    assert_eq!(view.history(b"b", None).count(), 2);
}
