//! Tests that recovery finds a complete state after a power loss at any point.
//!
//! The recovered state is never older than the last acknowledged checkpoint.

use std::sync::Arc;

use crate::disk::common::{Member, ObservableState, delete, noise, open, put, small, state_of};
use almadia_disk::{MemDisk, PowerLossMode};
use almadia_store::disk::SnapshotSink;
use proptest::prelude::*;

/// The state that was acknowledged after a given number of disk operations.
struct AcknowledgedState {
    at_step: usize,
    /// Index in the list of states.
    state: usize,
}

/// A running member, with all states that recovery may find, in order.
struct CrashWorkload {
    member: Member,
    states: Vec<ObservableState>,
    acknowledged: Vec<AcknowledgedState>,
}

impl CrashWorkload {
    fn new() -> Self {
        let mut member = Member::new(small());
        let states = vec![member.state()];
        member.disk.start_recording();
        Self {
            member,
            states,
            acknowledged: vec![AcknowledgedState { at_step: 0, state: 0 }],
        }
    }

    fn acknowledge(&mut self, state: ObservableState) {
        if self.states.last() != Some(&state) {
            self.states.push(state);
        }
        let at_step = self.member.disk.recording().unwrap().steps();
        self.acknowledged.push(AcknowledgedState {
            at_step,
            state: self.states.len() - 1,
        });
    }

    fn checkpoint(&mut self) {
        let state = self.member.checkpoint().unwrap();
        self.acknowledge(state);
    }

    fn collect_garbage(&mut self) {
        let state = self.member.state();
        let before = self.member.disk_store.checkpointed();
        self.member.collect_garbage();
        if self.member.disk_store.checkpointed() != before {
            self.acknowledge(state);
        }
    }

    /// Replaces the state by a snapshot of another member.
    fn receive(&mut self) {
        let mut other = Member::new(small());
        for revision in 0..60 {
            other.apply(put(&format!("other-{}", revision % 7), &noise(revision, 50)));
        }
        let view = other.view();
        let source = other.disk_store.snapshot(&view).unwrap();
        assert!(source.files().len() > 1);
        let disk = Arc::new(self.member.disk.clone());
        let mut sink = SnapshotSink::begin(disk, source.header()).unwrap();
        while let Some((file, offset)) = sink.next() {
            sink.write(file, offset, &source.read(file, offset, 700).unwrap())
                .unwrap();
        }
        self.member.store = sink.finish(&mut self.member.disk_store).unwrap();
        self.member.log = other.log;
        self.acknowledge(state_of(&view));
    }

    /// Runs checkpoints, a rewrite, and snapshots in both directions.
    fn whole_life(&mut self) {
        for round in 0..6_u8 {
            for key in 0..5_u8 {
                self.member.apply(put(&format!("key-{key}"), &[round; 40]));
            }
            self.member.apply(delete("key-2"));
            self.checkpoint();
        }
        let revision = self.member.state_revision();
        self.member.compact(revision - 3);
        self.collect_garbage();
        self.member.apply(put("before", b"the snapshot"));
        let view = self.member.view();
        let source = self.member.disk_store.snapshot(&view).unwrap();
        self.acknowledge(state_of(&view));
        drop(source);
        self.receive();
        self.member.apply(put("after", b"the snapshot"));
        self.checkpoint();
    }

    /// Recovers the disk image left by a power loss after `step` operations, and checks the state.
    fn check(&self, step: usize, image: &MemDisk, loss: PowerLossMode) {
        let what = format!("after {step} calls, {loss:?}");
        let (disk_store, mut store) = open(image, small()).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(
            disk_store.damages().is_empty(),
            "{what}: {:?}",
            disk_store.damages()
        );
        let found = state_of(&store.publish());
        let acknowledged = self
            .acknowledged
            .iter()
            .rfind(|it| it.at_step <= step)
            .unwrap()
            .state;
        // The next checkpoint may have been in progress.
        let may_be = &self.states[acknowledged..(acknowledged + 2).min(self.states.len())];
        assert!(
            may_be.contains(&found),
            "{what}: entry {} was found",
            found.applied.0
        );
        // The member can continue from there.
        let mut member = Member {
            disk: image.clone(),
            options: small(),
            disk_store,
            store,
            log: self.member.log.clone(),
        };
        member.log.truncate(found.applied.0.0 as usize);
        while member.log.len() < found.applied.0.0 as usize {
            member
                .log
                .push(crate::disk::common::Entry::Membership(Default::default()));
        }
        member.apply(put("later", b"on"));
        let expected = member.checkpoint().unwrap();
        assert_eq!(member.restart(), expected, "{what}");
    }
}

/// Crashes after every disk operation, losing all, none or some of the unsynced data and directory entries.
#[test]
fn crash_at_any_point_recovers_complete_state() {
    let mut work = CrashWorkload::new();
    work.whole_life();
    let recording = work.member.disk.recording().unwrap();
    let mut replay = recording.replay();
    for step in 0..=recording.steps() {
        for loss in [
            PowerLossMode::DropUnsynced,
            PowerLossMode::KeepAll,
            PowerLossMode::Seeded(step as u64),
            PowerLossMode::Seeded(!step as u64),
        ] {
            work.check(step, &replay.image(loss), loss);
        }
        replay.step();
    }
}

#[test]
fn recovers_from_crash_during_recovery() {
    let mut work = CrashWorkload::new();
    work.whole_life();
    let recording = work.member.disk.recording().unwrap();
    for step in (0..recording.steps()).step_by(7) {
        let image = recording.image_at_step(step, PowerLossMode::KeepAll);
        image.start_recording();
        open(&image, small()).unwrap();
        let second = image.recording().unwrap();
        for again in 0..=second.steps() {
            work.check(
                step,
                &second.image_at_step(again, PowerLossMode::DropUnsynced),
                PowerLossMode::DropUnsynced,
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn random_loss_of_unsynced_writes_recovers_complete_state(seed: u64, at: prop::sample::Index) {
        let mut work = CrashWorkload::new();
        work.whole_life();
        let recording = work.member.disk.recording().unwrap();
        let step = at.index(recording.steps());
        let loss = PowerLossMode::Seeded(seed);
        work.check(step, &recording.image_at_step(step, loss), loss);
    }
}

/// Found by the simulator: power failed before the first manifest was renamed into place.
#[test]
fn interrupted_first_start_can_be_retried() {
    let disk: Arc<dyn almadia_disk::Disk> = Arc::new(MemDisk::new());
    drop(disk.create("MANIFEST-1.tmp").unwrap());
    almadia_store::disk::DiskStore::open(disk.clone(), Default::default()).unwrap();
    assert!(disk.list("").unwrap().contains(&"MANIFEST-1".to_owned()));
}
