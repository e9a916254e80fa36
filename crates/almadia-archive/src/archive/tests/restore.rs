//! Restores and verifies the archives of a real store.

use std::sync::Arc;

use almadia_client::key_range::prefix_range;
use almadia_client::snapshot::restore::RestoreArguments;
use almadia_command::{
    ClusterVersion, Command, Control, ControlKind, Entry, Kind, LeaseCheckpoint, LeaseGrant, LeaseId,
    LeaseRemaining, LeaseRevoke, LogIndex, Put, Revision, Term,
};
use almadia_disk::{MemDisk, RealDisk};
use almadia_snapshot::etcd::Export;
use almadia_store::disk::{ArchiveSource, DiskStore, Options};
use almadia_store::{Store, View};
use aws_lc_rs::digest::{SHA256, digest};
use clap::Parser;
use prost::Message;

use super::*;

/// A store that records its history as steps.
struct RecordingStore {
    disk_store: DiskStore,
    store: Store,
    index: u64,
    steps: Vec<HistoryStep>,
}

impl RecordingStore {
    fn new() -> Self {
        let (disk_store, store) = DiskStore::open(Arc::new(MemDisk::new()), Options::default()).unwrap();
        let mut recorder = Self {
            disk_store,
            store,
            index: 0,
            steps: Vec::new(),
        };
        recorder.enter(Control::from(ControlKind::RaiseVersion(ClusterVersion::HISTORY.0)).into());
        recorder
    }

    fn put(&mut self, key: &str, lease: i64) {
        self.apply(Kind::Put(Put {
            key: key.to_owned().into(),
            lease,
            ..Put::default()
        }));
    }

    /// Applies a command. A rejected command has no effect.
    fn apply(&mut self, kind: Kind) {
        self.enter(Command::from(kind).into());
    }

    fn enter(&mut self, mut entry: Entry) {
        let before = self.mark().position;
        self.index += 1;
        entry.time_ms = START_MS + self.index;
        let _ = self.store.apply_entry(LogIndex(self.index), Term(1), &entry);
        let (view, mark) = (self.store.publish(), self.mark());
        let (revision, time_ms) = (mark.position.revision, mark.time_ms);
        let changes = view.records_after(Revision(before.revision)).map(|record| {
            let (sub, kv) = (record.sub(), KeyValue::decode(record.encoded()).ok());
            let changes = vec![message!(KeyChange { sub, kv })];
            HistoryItem::Revision(message!(RevisionChanges {
                revision,
                time_ms,
                changes
            }))
        });
        let events = view.journal().events_from(before.sequence + 1).map(|event| {
            let (sequence, payload) = (event.sequence, event.payload);
            HistoryItem::Event(message!(JournalEvent {
                sequence,
                revision,
                time_ms,
                payload
            }))
        });
        self.steps.extend(changes.chain(events).map(|item| HistoryStep {
            item: Some(item),
            mark,
        }));
    }

    fn mark(&mut self) -> TimedPosition {
        let view = self.store.publish();
        TimedPosition {
            position: TimelinePosition::new(view.revision().get(), view.journal().last_sequence()),
            time_ms: START_MS + self.index,
        }
    }

    fn put_snapshot(&mut self, location: &TestLocation) -> PathBuf {
        let source = ArchiveSource::new(self.disk_store.snapshot(&self.store.publish()).unwrap());
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < source.bytes() {
            bytes.extend(source.read(bytes.len() as u64, 1 << 20).unwrap());
        }
        let path = location.put_snapshot(self.mark());
        std::fs::write(&path, [&bytes, digest(&SHA256, &bytes).as_ref()].concat()).unwrap();
        path
    }

    /// Stores the steps recorded since the last call as a chunk.
    fn put_chunk(&mut self, location: &TestLocation) -> PathBuf {
        let path = location.put_chunk(&self.steps);
        self.steps.drain(..self.steps.len() - 1);
        path
    }
}

/// Creates a location with no excluded prefixes and an initial snapshot of an empty store.
fn started() -> (TestLocation, RecordingStore, PathBuf) {
    let (mut location, mut recorder) = (TestLocation::new(false), RecordingStore::new());
    location.excluded.clear();
    let snapshot = recorder.put_snapshot(&location);
    (location, recorder, snapshot)
}

/// Returns the cluster ID and the state.
async fn restore(location: &TestLocation, target: RestoreTarget) -> (String, Arc<View>) {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: RestoreArguments,
    }
    let (archive, scratch) = (location.open().await, tempfile::tempdir().unwrap());
    let mut arguments = Line::parse_from(["restore", "archive"]).arguments;
    arguments.data_dir = scratch.path().join("data");
    let point = archive.resolve(target, TimelineFilter::default()).await.unwrap();
    let (json, _) = archive.restore(point, &arguments, scratch.path()).await.unwrap();
    let disk = Arc::new(RealDisk::open(&arguments.data_dir).unwrap());
    (
        json["cluster_id"].to_string(),
        DiskStore::open(disk, Options::default()).unwrap().1.publish(),
    )
}

/// Later snapshots never change a point's cluster ID, and members share an ID if and only if their states match.
#[tokio::test]
async fn cluster_id_is_derived_from_restored_state() {
    for (is_excluding, remaining_ms) in [(false, 0), (false, 5000), (true, 0)] {
        let (mut location, mut recorder, first) = started();
        location.excluded.extend(is_excluding.then(|| "/events/".into()));
        recorder.apply(Kind::LeaseGrant(LeaseGrant { id: 1, ttl: 60 }));
        let leases = vec![LeaseRemaining {
            id: 1,
            remaining_ms,
            granted: 0,
        }];
        recorder.apply(Kind::LeaseCheckpoint(LeaseCheckpoint { leases, term: 1 }));
        recorder.put("/events/a", 0);
        recorder.put("/app/a", 1);
        recorder.put_chunk(&location);
        let (id, state) = restore(&location, RestoreTarget::Revision(3)).await;
        let compare = async || {
            let (other_id, other) = restore(&location, RestoreTarget::Newest).await;
            [other_id == id, other.sections() == state.sections()]
        };
        recorder.put_snapshot(&location);
        assert_eq!(compare().await, [true; 2]);
        std::fs::write(first, "damaged").unwrap();
        assert_eq!(compare().await, [!is_excluding && remaining_ms == 0; 2]);
    }
}

/// Every key is restored and attached to its lease, whichever lease events were dropped.
#[tokio::test]
async fn keys_keep_leases_when_lease_events_are_dropped() {
    for seed in 0..12 {
        let ((location, mut recorder, _), mut rng) = (started(), Rng(seed));
        for _ in 0..80 {
            let id = rng.below(5) as i64;
            match rng.below(6) {
                0 => recorder.apply(Kind::LeaseRevoke(LeaseRevoke {
                    id,
                    ..LeaseRevoke::default()
                })),
                1 | 2 => recorder.apply(Kind::LeaseGrant(LeaseGrant { id, ttl: 60 })),
                _ => recorder.put(&rng.below(8).to_string(), id),
            }
        }
        for step in &mut recorder.steps {
            if let Some(HistoryItem::Event(event)) = &mut step.item
                && rng.below(2) == 0
            {
                *event = placeholder(event.sequence, event.revision, event.time_ms);
            }
        }
        recorder.put_chunk(&location);
        let (expected, (id, found)) = (
            recorder.store.publish(),
            restore(&location, RestoreTarget::Newest).await,
        );
        let keys = |view: &View| {
            let attached = (1..5).map(|id| Vec::from_iter(view.leases().key_copies(LeaseId(id))));
            (view.hash_at(view.revision()), Vec::from_iter(attached))
        };
        assert_eq!(keys(&found), keys(&expected), "seed {seed}");
        if seed == 0 {
            recorder.put_snapshot(&location);
            let (exact_id, exact) = restore(&location, RestoreTarget::Newest).await;
            assert!(exact.sections() == expected.sections() && exact_id != id);
        }
    }
}

/// Revisions before a new timeline's snapshot are restorable, except for keys that either timeline excludes.
#[tokio::test]
async fn settings_change_leaves_no_gap() {
    let (mut location, mut recorder, _) = started();
    for excluded in ["/a", "/b", "/none"] {
        location.excluded = vec![excluded.into()];
        for key in ["/a", "/b", "/c"] {
            recorder.put(key, 0);
        }
        recorder.put_chunk(&location);
        if excluded == "/none" {
            recorder.put_snapshot(&location);
        }
        location.change_settings(&[]);
    }
    for (revision, keys) in [(4, 2), (6, 1), (9, 1), (10, 3)] {
        let (_, state) = restore(&location, RestoreTarget::Revision(revision)).await;
        assert_eq!((state.revision().get(), state.sizes().keys), (revision, keys));
    }
}

/// Like a restore, an undo works around a corrupt snapshot.
#[tokio::test]
async fn key_state_falls_back_to_older_snapshot() {
    let (location, mut recorder, _) = started();
    recorder.put("a", 0);
    recorder.put("a", 0);
    recorder.put_chunk(&location);
    let path = recorder.put_snapshot(&location);
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(path, bytes).unwrap();
    let (archive, point, mut version) = (
        location.open().await,
        RestorePoint::at(location.timeline, recorder.mark()),
        0,
    );
    let mut visit = |pair: KeyValue| {
        version = pair.version;
        Ok(())
    };
    archive
        .visit_versions(point, &[prefix_range(b"")], &mut visit)
        .await
        .unwrap();
    assert_eq!((version, archive.damages().len()), (2, 1));
}

/// A lost snapshot in any timeline is reported, but one that was never taken is not an error.
#[tokio::test]
async fn verify_finds_lost_snapshots() {
    for awaits_snapshot in [false, true] {
        let (mut location, mut recorder, first) = started();
        location.awaits_snapshot = awaits_snapshot;
        for _ in 0..2 {
            recorder.put("a", 0);
            recorder.put_chunk(&location);
        }
        let second = recorder.put_snapshot(&location);
        location.timeline.number = 2;
        recorder.put_snapshot(&location);
        recorder.put_chunk(&location);
        let warnings = async || {
            location
                .open()
                .await
                .verify()
                .await
                .map(|(_, warnings)| warnings.len())
                .ok()
        };
        assert_eq!(warnings().await, Some(0));
        std::fs::remove_file(first).unwrap();
        assert_eq!(warnings().await, Some(usize::from(!awaits_snapshot)));
        std::fs::remove_file(second).unwrap();
        assert_eq!(warnings().await, awaits_snapshot.then_some(1));
    }
}

/// One merged chunk spans both snapshots, so the names look the same as after an expiry.
#[tokio::test]
async fn verify_tells_lost_first_snapshot_from_expired_one() {
    let (mut location, mut recorder, first) = started();
    location.first_snapshot = Some(location.open().await.catalog().snapshots[0]);
    recorder.put("a", 0);
    recorder.put_snapshot(&location);
    recorder.put("a", 0);
    recorder.put_chunk(&location);
    let warnings = async |location: &TestLocation| location.open().await.verify().await.unwrap().1.concat();
    assert_eq!(warnings(&location).await, "");
    std::fs::remove_file(&first).unwrap();
    assert!(
        warnings(&location)
            .await
            .contains(first.file_name().unwrap().to_str().unwrap())
    );

    // A later job with a retention may have deleted it.
    (location.first_snapshot, location.clock_ms) = (None, 1);
    recorder.put("a", 0);
    recorder.put_chunk(&location);
    assert_eq!(warnings(&location).await, "");
}

/// A timeline of etcd has no lease events. Its keys still keep their leases, also around a damaged snapshot.
#[tokio::test]
async fn etcd_timeline_takes_leases_from_snapshot_or_assumes_them() {
    let (mut location, mut recorder) = (TestLocation::new(true), RecordingStore::new());
    location.timeline.lineage = Timeline::ETCD_LINEAGE;
    let snapshots = [1, 2].map(|id| {
        recorder.apply(Kind::LeaseGrant(LeaseGrant { id, ttl: 60 }));
        recorder.put(&format!("/skipped/{id}"), 0);
        recorder.put(&format!("/kept/{id}"), id);
        let (view, mut mark, mut bytes) = (recorder.store.publish(), recorder.mark(), Vec::new());
        Export::measure(&view, &mut std::io::sink())
            .unwrap()
            .save(&mut bytes)
            .unwrap();
        mark.position.sequence = 0;
        let path = location.put_snapshot(mark);
        let parts = location.keys.0.load().unwrap().encrypt_parts(vec![bytes.into()]);
        std::fs::write(&path, parts.unwrap().concat()).unwrap();
        path
    });
    recorder.steps.retain_mut(|step| {
        step.mark.position.sequence = 0;
        matches!(step.item, Some(HistoryItem::Revision(_)))
    });
    recorder.put_chunk(&location);
    for second_ttl in [60, ASSUMED_TTL_SECONDS] {
        assert_eq!(location.open().await.verify().await.is_ok(), second_ttl == 60);
        let (_, state) = restore(&location, RestoreTarget::Newest).await;
        let leases = Vec::from_iter(state.leases().iter().map(|(id, lease)| (id.0, lease.ttl)));
        assert_eq!(leases, [(1, 60), (2, second_ttl)]);
        assert_eq!((state.revision().get(), state.sizes().keys), (5, 2));
        std::fs::write(&snapshots[1], "damaged").unwrap();
    }
}
