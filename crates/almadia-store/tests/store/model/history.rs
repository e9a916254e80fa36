//! Compares provenance, change pagination and point-in-time restores with the model.

use super::paged::{MaintenanceAction, Member, chore};
use super::*;
use almadia_command::{Author, Cause, ClusterVersion, Control, ControlKind, Entry};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{Archive, Options, ReplayTarget, ReplayedChange};
use almadia_store::{Change, ChangeQuery, PagingBudget, Provenance};
use prop::sample::Index;

const START_MS: u64 = 100;

/// A command, a reading of a non-monotonic clock (0 for none), and the maintenance action that follows.
type TimestampedCommand = (Command, u64, MaintenanceAction);

fn history() -> impl Strategy<Value = Vec<TimestampedCommand>> {
    let reading = prop_oneof![1 => Just(0), 9 => 90..120_u64];
    vec((commands::command(), reading, chore()), 1..50)
}

/// A member at cluster version 3, with its expected state.
struct HistoryModelFixture {
    member: Member,
    model: ReferenceStore,
    index: u64,
    time_ms: u64,
    provenance: BTreeMap<i64, Provenance>,
}

impl HistoryModelFixture {
    fn new() -> Self {
        let mut member = Member::open(MemDisk::new(), Vec::new());
        let mut raise = Entry::from(Control::from(ControlKind::RaiseVersion(
            ClusterVersion::HISTORY.0,
        )));
        raise.time_ms = START_MS;
        assert!(member.apply_entry(LogIndex(1), &raise).is_ok());
        Self {
            member,
            model: ReferenceStore::new(),
            index: 1,
            time_ms: START_MS,
            provenance: BTreeMap::new(),
        }
    }

    fn step(mut self, (command, reading, chore): &TimestampedCommand) -> Self {
        self.index += 1;
        let author = Author::client(&format!("user{}", self.index), "", "").encode_bytes();
        let mut entry = Entry::from(command.clone()).with_author(author.clone());
        entry.time_ms = if *reading == 0 {
            0
        } else {
            reading + self.index * 5
        };
        self.time_ms = self.time_ms.max(entry.time_ms);
        let before = self.model.revision;
        let said = self.member.apply_entry(LogIndex(self.index), &entry);
        assert_eq!(said, self.model.apply(command));
        if self.model.revision > before {
            let time_ms = if *reading == 0 { 0 } else { self.time_ms };
            self.provenance
                .insert(self.model.revision, Provenance::new(time_ms, author));
        }
        self.member = self.member.after(*chore);
        self.member.repair();
        while self.member.store.compact_slice(1000) {}
        self
    }

    fn check_changes(&self, view: &View, key: &Bytes, range_end: &Bytes, bytes_max: u64) {
        let from = (Revision(self.model.compacted + 1), 0);
        let mut query = ChangeQuery::new(key.clone(), range_end.clone(), from);
        (query.previous, query.bytes_max) = (true, bytes_max);
        let found = read_all(view, query).into_iter().map(|change| {
            let previous = change.previous.as_ref().map(key_value);
            (key_value(&change.record), previous, change.provenance)
        });
        let is_selected = |candidate: &[u8]| {
            (key.is_empty() && range_end.is_empty()) || almadia_model::covers(key, range_end, candidate)
        };
        let all = self.model.model.changes();
        let selected = (all.iter().enumerate())
            .filter(|(_, change)| change.mod_revision > self.model.compacted && is_selected(&change.key));
        let expected = selected.map(|(at, change)| {
            let previous = all[..at].iter().rfind(|earlier| earlier.key == change.key);
            let previous = previous.filter(|previous| !previous.is_deletion()).cloned();
            (
                change.clone(),
                previous,
                self.provenance[&change.mod_revision].clone(),
            )
        });
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }

    fn check_times(&self, view: &View) {
        assert_eq!(view.time_ms(), self.time_ms);
        for (revision, provenance) in self.provenance.range(self.model.compacted..) {
            assert_eq!(
                &view.provenance(Revision(*revision)),
                provenance,
                "revision {revision}"
            );
        }
        let dated = || (self.provenance.range(self.model.compacted..)).filter(|(_, known)| known.time_ms > 0);
        let earliest_ms = match self.model.compacted {
            0 | 1 => START_MS,
            _ => dated().next().map_or(self.time_ms, |(_, first)| first.time_ms),
        };
        assert_eq!(view.earliest_time_ms(), Ok(Some(earliest_ms)));
        for time_ms in (START_MS - 3..self.time_ms).step_by(3) {
            let last = dated().rfind(|(_, known)| known.time_ms <= time_ms);
            let expected = (time_ms >= earliest_ms).then_some(Revision(last.map_or(1, |last| *last.0)));
            assert_eq!(view.revision_at(time_ms), Ok(expected), "at {time_ms} ms");
        }
        assert_eq!(view.revision_at(self.time_ms), Ok(Some(view.revision())));
    }
}

fn read_all(view: &View, mut query: ChangeQuery) -> Vec<Change> {
    let mut changes = Vec::new();
    while query.from.0 <= view.revision() {
        let page = view.read_changes(&query, |_| true).expect("no block is damaged");
        assert!(page.next > query.from, "every page makes progress");
        query.from = page.next;
        changes.extend(page.changes);
    }
    changes
}

/// Returns the changes that a follower receives after it has seen `before`.
fn changes_since(view: &View, before: &View) -> Vec<ReplayedChange> {
    let from = (Revision(before.revision().0 + 1), 0);
    let changes = read_all(view, ChangeQuery::new(Bytes::new(), Bytes::new(), from));
    let events = view.journal().events_from(before.journal().last_sequence() + 1);
    let changes =
        (changes.into_iter()).map(|change| ReplayedChange::Revision(change.provenance, vec![change.record]));
    changes
        .chain(events.map(|event| ReplayedChange::Event(event.payload)))
        .collect()
}

fn replay(backup: &[u8], changes: &[ReplayedChange], target: &ReplayTarget) -> Arc<View> {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
    let archive = Archive::open(backup)
        .expect("the backup is intact")
        .paged(PagingBudget::eager(1));
    let changes = changes.iter().cloned().map(Ok::<_, String>);
    let store = archive.replay(&disk, Options::deterministic(), None, target, changes);
    store.expect("the changes continue the backup").publish()
}

fn check_restored(restored: &View, original: &View, model: &ReferenceStore) {
    let leases = |view: &View| -> Vec<_> {
        let keys = |id| view.leases().key_copies(id).map(Bytes::from).collect::<Vec<_>>();
        (view.leases().iter())
            .map(|(id, lease)| (id.0, lease.ttl, keys(id)))
            .collect()
    };
    let expected = (model.leases.iter()).map(|(id, (ttl, _))| (*id, *ttl, model.keys_on(*id)));
    assert_eq!(leases(restored), expected.collect::<Vec<_>>());
    assert_eq!(
        restored.hash_at(restored.revision()),
        original.hash_at(original.revision())
    );
    assert!(
        restored
            .journal()
            .events_from(0)
            .eq(original.journal().events_from(0))
    );
    assert_eq!(restored.lineage(), original.lineage());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Provenance survives eviction, rewrites, restarts and repairs, and the time never decreases.
    #[test]
    fn changes_and_times_match_model(
        history in history(),
        ranges in vec((commands::key(), commands::range_end(), 0..1000_u64), 6),
    ) {
        let mut run = history.iter().fold(HistoryModelFixture::new(), HistoryModelFixture::step);
        let view = run.member.store.publish();
        run.check_times(&view);
        run.check_changes(&view, &Bytes::new(), &Bytes::new(), 0);
        for (key, range_end, bytes_max) in &ranges {
            run.check_changes(&view, key, range_end, *bytes_max);
        }
    }

    /// Replaying changes onto a backup yields the model's state at any revision, including with an excluded prefix.
    #[test]
    fn point_in_time_restore_matches_model(history in history(), start: Index, stops: [Index; 3], reads in reads()) {
        let (before, after) = history.split_at(start.index(history.len()));
        let mut run = before.iter().fold(HistoryModelFixture::new(), HistoryModelFixture::step);
        let (backup, mut changes) = (run.member.backup(), Vec::new());
        let mut points = vec![(run.member.store.publish(), run.model.clone(), 0)];
        for dated in after {
            let seen = run.member.store.publish();
            run = run.step(dated);
            let view = run.member.store.publish();
            changes.extend(changes_since(&view, &seen));
            points.push((view, run.model.clone(), changes.len()));
        }
        for (original, model, count) in stops.iter().map(|stop| stop.get(&points)) {
            let mut target = ReplayTarget::new(Revision(model.revision), Vec::new());
            let restored = replay(&backup, &changes[..*count], &target);
            check_reads(&restored, model, &reads);
            check_restored(&restored, original, model);
            target.excluded.push("a".into());
            let partial = replay(&backup, &changes[..*count], &target);
            let is_kept = |change: &KeyValue| !change.key.starts_with(b"a");
            let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
            let found = partial.range(&all).expect("the range is valid").records;
            let expected = model.model.range(b"\0", b"\0", model.revision).filter(|kv| is_kept(kv));
            prop_assert!(found.iter().map(key_value).eq(expected.cloned()));
            for change in model.changes_after(model.compacted) {
                let (revision, expected) = (Revision(change.mod_revision), &run.provenance[&change.mod_revision]);
                prop_assert_eq!(&restored.provenance(revision), expected);
                prop_assert!(!is_kept(&change) || &partial.provenance(revision) == expected);
            }
        }
    }
}

#[test]
fn import_is_recorded_as_revision_cause() {
    let mut run = HistoryModelFixture::new();
    let put = almadia_command::Put {
        key: "k".into(),
        ..Default::default()
    };
    let mut source = Store::empty();
    source.apply(LogIndex(1), TERM, &almadia_command::Kind::Put(put).into());
    let mut batch = import::batch(&kept_records(&source.publish()), 2);
    batch.is_final = true;
    for (number, index) in (0..2).zip(2..) {
        let mut entry = Entry::from(Command::from(import::step(1, number, &batch)))
            .with_author(Author::client("al", "", "").encode_bytes());
        entry.time_ms = 200;
        assert!(
            run.member
                .store
                .apply_entry(LogIndex(index), TERM, &entry)
                .result
                .is_ok()
        );
    }
    let view = run.member.store.publish();
    let provenance = view.provenance(Revision(2));
    let author: Author = prost::Message::decode(provenance.author).expect("the author is valid");
    assert_eq!(
        (provenance.time_ms, author.user.as_str(), author.cause()),
        (200, "al", Cause::Import)
    );
    let events: Vec<String> = view
        .journal()
        .events_from(2)
        .map(|event| event.description())
        .collect();
    assert_eq!(
        events,
        ["start an import from etcd", "finish an import from etcd"]
    );
}
