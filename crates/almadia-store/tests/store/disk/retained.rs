//! Tests the retained history against a store that never compacts.

use super::common::{TERM, compact, delete, delete_all, noise, put, put_together, small};
use almadia_command::{
    ClusterVersion, Control, ControlKind, Entry, Kind, LogIndex, RetentionChange, RetentionPolicy, Revision,
};
use almadia_disk::{Disk, Failure, Fault, MemDisk, Operation, PowerLossMode};
use almadia_store::disk::{DiskStore, Options};
use almadia_store::internal::ChangeFilter;
use almadia_store::{Change, ChangeQuery, PagingBudget, Refusal, Store, View};
use almadia_test_support::TestRng;
use bytes::Bytes;
use std::sync::Arc;

const DAY_MS: u64 = 86_400_000;

/// A store with its log. Entry N has the time N seconds.
struct Replica {
    disk: MemDisk,
    files: DiskStore,
    store: Store,
    log: Vec<Entry>,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Self::on(MemDisk::new(), &[]);
        replica.raise(ClusterVersion::RETENTION);
        replica
    }

    /// Has 600 revisions of 300 pods in one file, whose index has several leaves.
    fn with_large_file() -> Self {
        let mut replica = Self::with_options(
            MemDisk::new(),
            &[],
            Options {
                block_bytes: 400,
                ..Options::default()
            },
        );
        replica.raise(ClusterVersion::RETENTION);
        let mut rng = TestRng::new(1);
        (0..600).for_each(|seed| replica.apply(put(&pod(rng.below(300)), &noise(seed, 1000))));
        replica.round(0);
        assert_eq!(replica.names().len(), 1);
        replica
    }

    fn on(disk: MemDisk, log: &[Entry]) -> Self {
        Self::with_options(disk, log, small())
    }

    fn with_options(disk: MemDisk, log: &[Entry], options: Options) -> Self {
        let paging = PagingBudget::eager(500);
        let (mut files, mut store) =
            DiskStore::open_paged(Arc::new(disk.clone()), options, Some(&paging)).unwrap();
        files.open_retained_history(&mut store).unwrap();
        store.enable_range_tombstones();
        let (saved, unsaved) = log.split_at(files.checkpointed().0.0 as usize);
        let mut replica = Self {
            disk,
            files,
            store,
            log: saved.to_vec(),
        };
        unsaved.iter().for_each(|entry| replica.apply(entry.clone()));
        replica
    }

    fn apply(&mut self, entry: impl Into<Entry>) {
        let (mut entry, index) = (entry.into(), self.log.len() as u64 + 1);
        entry.time_ms = 1000 * index;
        self.store.apply_entry(LogIndex(index), TERM, &entry);
        self.log.push(entry);
        while self.store.compact_slice(100) {}
        self.store.publish();
    }

    fn raise(&mut self, version: ClusterVersion) {
        self.apply(Control::from(ControlKind::RaiseVersion(version.0)));
    }

    fn configure(&mut self, erase: bool, edit: impl FnOnce(&mut RetentionPolicy)) {
        let mut change = RetentionChange::default();
        change.erase = erase;
        edit(change.policy.insert(self.view().retention_policy()));
        self.apply(Control::from(ControlKind::Retention(change)));
        self.files.trim_retained_history(&self.view(), 0);
    }

    fn view(&self) -> Arc<View> {
        self.store.views().load()
    }

    /// Overwrites a key, compacts everything, and makes a checkpoint.
    fn round(&mut self, puts: u64) {
        for _ in 0..puts {
            self.apply(put("/registry/secrets/a", &noise(self.log.len() as u64, 300)));
        }
        self.apply(compact(self.store.revision().0));
        self.files.checkpoint(&self.view()).unwrap();
    }

    fn oldest(&self) -> Option<i64> {
        self.view().oldest_retained_revision().map(Revision::get)
    }

    fn names(&self) -> Vec<String> {
        self.disk.list("retained").unwrap()
    }

    fn copy_from(&mut self, peer: &Self) {
        let (view, mut next) = (self.view(), None);
        while let Some(request) = next.or(view.missing_history(0))
            && let Some(chunk) = peer.files.read_history_chunk(&request)
            && let Ok(more) = self.files.write_history_chunk(&view, &request, &chunk)
        {
            next = more;
        }
    }

    fn read(&self, key: &'static str) -> Result<Vec<Change>, Refusal> {
        let (view, mut changes) = (self.view(), Vec::new());
        let mut query = query(key, self.oldest().unwrap());
        query.bytes_max = 700;
        while query.from.0 <= view.compacted() {
            let page = view.read_retained_changes(&query, |_| true)?;
            changes.extend(page.changes);
            query.from = page.next;
        }
        Ok(changes)
    }

    /// Reads the changes after a revision in small pages.
    fn read_filtered(&self, after: i64, mut filter: ChangeFilter) -> Vec<Change> {
        let (view, mut query, mut changes) = (self.view(), query("", after), Vec::new());
        query.bytes_max = 700;
        while query.from.0 <= view.compacted() {
            let page = filter.read_retained(&view, &query, |_| true).unwrap();
            changes.extend(page.changes);
            query.from = page.next;
        }
        changes
    }

    /// Compares the changes and times that the replica claims to have.
    #[track_caller]
    fn check(&self) {
        let mut model = Store::empty();
        for (index, entry) in (1..).zip(&self.log) {
            if !matches!(entry.command.kind, Some(Kind::Compact(_))) {
                model.apply_entry(LogIndex(index), TERM, entry);
            }
        }
        let (model, view, policy) = (model.publish(), self.view(), self.view().retention_policy());
        let expected = |key, last| {
            let mut query = query(key, self.oldest().unwrap());
            (query.last, query.bytes_max) = (last, u64::MAX);
            model
                .read_changes(&query, |key| policy.selects(key))
                .unwrap()
                .changes
        };
        let comparable = |changes: Vec<Change>| {
            let parts = |it: Change| {
                (
                    it.record,
                    it.previous.map(|it| it.encoded().to_vec()),
                    it.provenance,
                )
            };
            Vec::from_iter(changes.into_iter().map(parts))
        };
        for key in ["", "/registry/pods/1"] {
            assert_eq!(
                comparable(self.read(key).unwrap()),
                comparable(expected(key, view.compacted()))
            );
        }
        let start_ms = view.oldest_retained_time_ms().unwrap().unwrap();
        assert_eq!(view.retained_revision_at(start_ms - 1), Ok(None));
        for time_ms in (start_ms..view.earliest_time_ms().unwrap().unwrap()).step_by(6500) {
            let found = view.retained_revision_at(time_ms).unwrap().unwrap();
            let wanted = model.revision_at(time_ms).unwrap().unwrap();
            assert_eq!(
                expected("", found).len(),
                expected("", wanted).len(),
                "at {time_ms} ms"
            );
        }
    }
}

fn query(key: &'static str, after: i64) -> ChangeQuery {
    let mut query = ChangeQuery::new(key.into(), Bytes::new(), (Revision(after + 1), 0));
    query.previous = true;
    query
}

#[test]
fn history_is_complete_through_compactions_and_power_losses() {
    for seed in 0..40 {
        let (mut rng, mut replica) = (TestRng::new(seed), Replica::new());
        replica.round(1);
        for step in 0..150 {
            let prefix = ["/registry/pods/", "/registry/leases/", "/other/"][rng.below(3) as usize];
            let key = format!("{prefix}{}", rng.below(4));
            match rng.below(20) {
                0 => replica.apply(delete_all()),
                1 => replica.apply(put_together(&Vec::from_iter(
                    (0..6).map(|n| (format!("{prefix}{n}"), noise(n, 200))),
                ))),
                2 | 3 => replica.apply(delete(&key)),
                4 | 5 => replica.apply(compact(replica.store.revision().0 - rng.below(3) as i64)),
                6..9 => _ = replica.files.retain_history(&replica.view()),
                9 => _ = replica.files.checkpoint(&replica.view()).unwrap(),
                10 => while replica.files.collect_garbage(&replica.view()).unwrap() {},
                11 => {
                    replica.disk.die_after(rng.below(40));
                    let _ = replica.files.checkpoint(&replica.view());
                    let image = replica.disk.after_power_loss(PowerLossMode::Seeded(step));
                    replica = Replica::on(image, &replica.log);
                }
                _ => replica.apply(put(&key, &noise(step, 80))),
            }
            assert_eq!(replica.oldest(), Some(1), "seed {seed}, step {step}");
            if step % 50 == 49 {
                replica.check();
            }
        }
    }
}

fn pod(number: u64) -> String {
    format!("/registry/pods/{number:03}/{}", "x".repeat(50))
}

#[test]
fn index_finds_what_a_scan_finds() {
    let (replica, mut rng) = (Replica::with_large_file(), TestRng::new(2));
    let all = replica.read("").unwrap();
    assert_eq!(all.len(), 600);
    for round in 0..60 {
        let after = 1 + rng.below(600) as i64;
        let ranges = [1, 9, 150].map(|len| {
            let start = rng.below(300);
            Bytes::from(pod(start))..Bytes::from(pod(start + len))
        });
        let mut filter = ChangeFilter::new(&query("", 0), ranges.to_vec());
        filter.previous_max = (round % 2 == 0).then_some(Revision(after));
        let mut expected = all[after as usize - 1..].to_vec();
        expected.retain(|Change { record, previous, .. }| {
            ranges
                .iter()
                .any(|range| range.contains(&Bytes::copy_from_slice(record.key())))
                && filter
                    .previous_max
                    .is_none_or(|max| previous.iter().any(|it| it.mod_revision() <= max))
        });
        assert!(replica.read_filtered(after, filter) == expected, "round {round}");
    }
}

#[test]
fn reads_follow_the_result_and_not_the_file() {
    let replica = Replica::with_large_file();
    let every_key = || ChangeFilter::new(&query("", 0), Vec::new());
    let few_keys = || ChangeFilter::new(&query("", 0), vec![pod(7).into()..pod(12).into()]);
    let early_state = || {
        let mut filter = every_key();
        filter.previous_max = Some(Revision(4));
        filter
    };
    for filter in [&few_keys as &dyn Fn() -> ChangeFilter, &early_state, &every_key] {
        replica.disk.clear_faults();
        let count = replica.read_filtered(1, filter()).len() as u64;
        // Each page has one change. It reads three parts of the frame, its block and the next one.
        replica
            .disk
            .inject(Fault::once(Operation::Read, 10 + 5 * count, Failure::Io));
        assert!(!replica.read_filtered(1, filter()).is_empty());
    }
}

#[test]
fn only_a_new_cluster_retains_by_default() {
    for (before, puts) in [(ClusterVersion::INITIAL, 1), (ClusterVersion::QUOTA_ALLOWANCE, 0)] {
        let mut replica = Replica::on(MemDisk::new(), &[]);
        replica.raise(before);
        replica.round(puts);
        replica.configure(false, |policy| policy.duration_ms = DAY_MS);
        replica.raise(ClusterVersion::RETENTION);
        replica.round(2);
        assert_eq!((replica.oldest(), replica.names()), (None, vec![]));

        // The policy also covers what is not compacted yet.
        let compacted = replica.store.revision().0;
        replica.apply(delete_all());
        replica.configure(false, |policy| policy.duration_ms = DAY_MS);
        replica.round(0);
        assert_eq!(replica.oldest(), Some(compacted));
        replica.check();
    }
}

#[test]
fn deleting_every_key_before_the_first_file_loses_nothing() {
    let mut replica = Replica::new();
    replica.apply(put("/registry/pods/1", b"v"));
    replica.apply(delete_all());
    replica.apply(put("other", b"v"));
    replica.round(0);
    assert_eq!(replica.read("").unwrap().len(), 2);
}

#[test]
fn unselected_writes_add_no_files() {
    let mut replica = Replica::new();
    for (selected_puts, files) in [(0, 0), (1, 2)] {
        replica.round(selected_puts);
        for _ in 0..5 {
            replica.apply(put("other", b"v"));
            replica.round(0);
        }
        assert_eq!(replica.names().len(), files);
    }
}

#[test]
fn erasure_removes_files_and_covers_uncompacted_changes() {
    let mut replica = Replica::new();
    replica.round(5);
    replica.configure(false, |policy| policy.duration_ms = 2 * DAY_MS);
    assert_eq!(replica.oldest(), Some(1));
    let image = replica.disk.copy();
    replica.apply(delete_all());
    replica.configure(true, |_| {});
    let returned = Replica::on(image, &replica.log);
    for mut replica in [replica, returned] {
        assert_eq!(replica.oldest(), None);
        replica.files.trim_retained_history(&replica.view(), 0);
        assert_eq!(replica.names(), [""; 0]);
        replica.round(1);
        assert_eq!(replica.read("").unwrap().len(), 1);
    }
}

#[test]
fn changes_expire_after_the_duration_even_without_writes() {
    let mut replica = Replica::new();
    replica.round(10);
    replica
        .files
        .trim_retained_history(&replica.view(), DAY_MS + 7000);
    assert!((2..=7).contains(&replica.oldest().unwrap()));
    assert_eq!(replica.view().missing_history(DAY_MS + 7000), None);
    replica.check();
    replica.files.trim_retained_history(&replica.view(), 2 * DAY_MS);
    while replica.files.retain_history(&replica.view()) {}
    assert_eq!(replica.names(), [""; 0]);
}

#[test]
fn history_keeps_to_its_share_and_yields_to_a_checkpoint() {
    let (mut replica, mut peer) = (Replica::new(), Replica::new());
    replica.disk.set_capacity(200_000);
    for _ in 0..20 {
        replica.round(5);
        peer.round(5);
        let content = |name: &String| replica.disk.contents(&format!("retained/{name}")).unwrap();
        assert!(replica.names().iter().flat_map(content).count() <= 50_000);
    }
    let oldest = replica.oldest();
    assert!(oldest > Some(20));
    replica.copy_from(&peer);
    assert_eq!(replica.oldest(), oldest);
    replica.check();

    replica
        .disk
        .set_capacity(200_000 - replica.disk.space().unwrap().free_bytes);
    replica.apply(put("other", b"v"));
    replica.files.checkpoint(&replica.view()).unwrap();
    assert_eq!(replica.oldest(), None);
}

#[test]
fn failing_writes_leave_a_gap_that_a_peer_closes() {
    let (mut replica, mut peer) = (Replica::new(), Replica::new());
    replica.round(3);
    let fault = Fault::once(Operation::SyncDir, 0, Failure::Io);
    replica.disk.inject(Fault {
        prefix: "retained".to_owned(),
        forever: true,
        ..fault
    });
    (0..3).for_each(|_| replica.round(3));
    assert!(!replica.view().is_history_overdue());
    replica.disk.clear_faults();
    replica.round(3);
    assert_eq!(replica.oldest(), Some(13));
    (0..5).for_each(|_| peer.round(3));
    replica.copy_from(&peer);
    assert_eq!(replica.oldest(), Some(1));
    replica.check();
}

#[test]
fn corrupt_byte_never_changes_a_result_or_spreads() {
    let mut intact = Replica::new();
    intact.round(2);
    let name = format!("retained/{}", intact.names()[0]);
    for offset in (0..intact.disk.contents(&name).unwrap().len() as u64).step_by(5) {
        let [mut replica, mut joiner] = [(); 2].map(|()| Replica::on(intact.disk.copy(), &intact.log));
        replica.disk.flip_bit(&name, offset, (offset % 8) as u8);
        joiner.files.discard_retained_history();
        joiner.copy_from(&replica);
        assert!([intact.read(""), Err(Refusal::Corrupt)].contains(&replica.read("")));
        for replica in [&mut replica, &mut joiner] {
            replica.copy_from(&intact);
            assert_eq!(replica.read(""), intact.read(""), "at offset {offset}");
        }
    }
}

#[test]
fn scrub_turns_missing_and_corrupt_files_into_gaps() {
    let mut replica = Replica::new();
    (0..3).for_each(|_| replica.round(1));
    let names = Vec::from_iter(replica.names().iter().map(|name| format!("retained/{name}")));
    replica.disk.flip_bit(&names[0], 40, 0);
    replica.files.scrub_retained_history();
    assert_eq!(replica.oldest(), Some(2));
    replica.disk.remove(&names[2]).unwrap();
    replica.files.scrub_retained_history();
    assert_eq!(replica.oldest(), None);
}

/// A forced new cluster may lack entries that the member had applied.
#[test]
fn changes_beyond_the_recovered_log_are_dropped() {
    let mut replica = Replica::new();
    replica.apply(put("/registry/pods/1", b"kept"));
    replica.files.checkpoint(&replica.view()).unwrap();
    replica.apply(put("/registry/pods/1", b"lost"));
    while replica.files.retain_history(&replica.view()) {}
    let mut survivor = Replica::on(replica.disk.copy(), &replica.log[..2]);
    survivor.round(2);
    Replica::on(survivor.disk.copy(), &survivor.log).check();
}

#[test]
fn changes_dropped_by_an_interrupted_start_stay_dropped() {
    let mut replica = Replica::new();
    replica.apply(put("/registry/pods/1", b"lost"));
    while replica.files.retain_history(&replica.view()) {}
    assert_eq!(replica.names().len(), 1);
    let disk = replica.disk.copy();
    let (mut files, mut store) = DiskStore::open(Arc::new(disk.clone()), small()).unwrap();
    disk.inject(Fault::once(Operation::SyncDir, 0, Failure::Io));
    files.open_retained_history(&mut store).unwrap_err();
    let survivor = Replica::on(disk.copy(), &[]);
    survivor.disk.power_loss(PowerLossMode::DropUnsynced);
    assert_eq!(survivor.names(), [""; 0]);
}
