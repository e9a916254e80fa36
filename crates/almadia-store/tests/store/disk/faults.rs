//! Injects transient and persistent EIO and ENOSPC errors into every disk operation.
//!
//! The disk store returns the error, the last acknowledged checkpoint always stays intact, and work resumes when the
//! disk recovers.

use std::sync::Arc;

use crate::disk::common::{Member, ObservableState, delete, delete_all, noise, open, put, small, state_of};
use almadia_disk::{Disk, Failure, Fault, MemDisk, Operation, PowerLossMode};
use almadia_store::disk::{Options, SnapshotSink, StorageError};

const OPERATIONS: [Operation; 11] = [
    Operation::Create,
    Operation::Open,
    Operation::List,
    Operation::Rename,
    Operation::Link,
    Operation::Remove,
    Operation::SyncDir,
    Operation::Read,
    Operation::Write,
    Operation::Sync,
    Operation::SetLen,
];

/// A member with checkpoints that may fail.
struct FaultWorkload {
    member: Member,
    /// The states that recovery may yield: the last acknowledged checkpoint, followed by any later failed ones.
    possible: Vec<ObservableState>,
    failures: usize,
}

impl FaultWorkload {
    fn new() -> Self {
        let mut member = Member::new(small());
        for key in 0..30 {
            member.apply(put(&format!("key-{key}"), &noise(key, 60)));
            if key % 5 == 0 {
                member.checkpoint().unwrap();
            }
        }
        let possible = vec![member.checkpoint().unwrap()];
        Self {
            member,
            possible,
            failures: 0,
        }
    }

    fn note(&mut self, state: ObservableState, result: Result<(), StorageError>) {
        match result {
            Ok(()) => self.possible = vec![state],
            Err(_) => {
                self.failures += 1;
                self.possible.push(state);
            }
        }
        self.check_power_loss();
    }

    fn check_power_loss(&self) {
        // One kind of loss per run, in turn, so that each of many runs stays quick.
        let losses = [
            PowerLossMode::DropUnsynced,
            PowerLossMode::KeepAll,
            PowerLossMode::Seeded(self.failures as u64),
        ];
        let loss = losses[(self.failures + self.member.log.len()) % losses.len()];
        let image = self.member.disk.after_power_loss(loss);
        let (_, mut store) = open(&image, small()).unwrap_or_else(|error| panic!("{loss:?}: {error}"));
        let found = state_of(&store.publish());
        assert!(
            self.possible.contains(&found),
            "{loss:?}: entry {} was found",
            found.applied.0
        );
    }

    fn checkpoint(&mut self) {
        let view = self.member.view();
        let result = self.member.disk_store.checkpoint(&view).map(|_| ());
        self.note(state_of(&view), result);
    }

    fn collect_garbage(&mut self) {
        for _ in 0..100 {
            let view = self.member.view();
            let before = self.member.disk_store.checkpointed();
            match self.member.disk_store.collect_garbage(&view) {
                Ok(more) => {
                    if self.member.disk_store.checkpointed() != before {
                        self.note(state_of(&view), Ok(()));
                    }
                    if !more {
                        return;
                    }
                }
                Err(error) => self.note(state_of(&view), Err(error)),
            }
        }
    }

    fn send_and_receive(&mut self) {
        let view = self.member.view();
        let (source, result) = match self.member.disk_store.snapshot(&view) {
            Ok(source) => (Some(source), Ok(())),
            Err(error) => (None, Err(error)),
        };
        self.note(state_of(&view), result);
        let Some(source) = source else { return };
        let received = self.receive(&source);
        // Its own snapshot: the state is the same whether it was installed or not.
        self.note(state_of(&view), received);
    }

    fn receive(&mut self, source: &almadia_store::disk::SnapshotSource) -> Result<(), StorageError> {
        let mut sink = SnapshotSink::begin(Arc::new(self.member.disk.clone()), source.header())?;
        while let Some((file, offset)) = sink.next() {
            let bytes = source.read(file, offset, 500)?;
            sink.write(file, offset, &bytes)?;
        }
        self.member.store = sink.finish(&mut self.member.disk_store)?;
        Ok(())
    }

    fn live(&mut self) {
        self.member.apply(put("more", &noise(1, 500)));
        self.checkpoint();
        self.member.apply(delete("key-3"));
        for key in 0..25 {
            self.member.apply(put(&format!("key-{key}"), b"new"));
        }
        self.checkpoint();
        let revision = self.member.state_revision();
        self.member.compact(revision);
        self.collect_garbage();
        let view = self.member.view();
        let _ = self.member.disk_store.scrub(&view);
        self.check_power_loss();
        self.send_and_receive();
        self.member.apply(put("last", b"entry"));
        self.checkpoint();
    }

    /// Clears the faults and checks that the member recovers.
    fn recover(mut self) -> usize {
        self.member.disk.clear_faults();
        self.member.apply(put("well", b"again"));
        self.member.checkpoint().unwrap();
        self.member.collect_garbage();
        // Two checkpoints that drop nothing: after them both manifests need the same files.
        self.member.apply(put("well", b"indeed"));
        self.member.checkpoint().unwrap();
        self.member.apply(put("well", b"for good"));
        let expected = self.member.checkpoint().unwrap();
        let left = self.member.disk.list("seg").unwrap();
        assert_eq!(left.len(), self.member.disk_store.segment_count(), "{left:?}");
        assert_eq!(self.member.restart(), expected);
        assert!(self.member.disk_store.damages().is_empty());
        self.failures
    }
}

fn check(operation: Operation, failure: Failure, forever: bool) {
    let mut met = 0;
    let mut skip = 0;
    while skip < 400 {
        let mut work = FaultWorkload::new();
        let prefix = String::new();
        work.member.disk.inject(Fault {
            operation,
            prefix,
            skip,
            failure,
            forever,
        });
        work.live();
        let failures = work.recover();
        met += failures;
        skip += 1 + skip / 20;
        if failures == 0 && skip > 60 {
            return;
        }
    }
    assert!(met > 0);
}

/// Injects one EIO error into each disk operation in turn.
#[test]
fn recovers_from_io_error_in_any_operation() {
    for operation in OPERATIONS {
        check(operation, Failure::Io, false);
    }
}

/// The volume becomes temporarily full at each write, creation or link in turn.
#[test]
fn recovers_from_full_volume() {
    for operation in [
        Operation::Create,
        Operation::Link,
        Operation::Write,
        Operation::Rename,
        Operation::Sync,
    ] {
        check(operation, Failure::NoSpace, true);
    }
    check(Operation::Write, Failure::ShortWrite { bytes: 13 }, false);
}

/// After a failed sync of the directory, the rename of a manifest may survive a power loss although it was undone: the
/// files that it references must still exist.
#[test]
fn possibly_committed_manifest_keeps_its_segments() {
    for seed in 0..200 {
        let mut work = FaultWorkload::new();
        work.member.apply(put("more", b"1"));
        let prefix = String::new();
        let operation = Operation::SyncDir;
        // The first sync is that of the segments.
        work.member.disk.inject(Fault {
            operation,
            prefix,
            skip: 1,
            failure: Failure::Io,
            forever: false,
        });
        let view = work.member.view();
        work.member.disk_store.checkpoint(&view).unwrap_err();
        work.possible.push(state_of(&view));
        let image = work.member.disk.after_power_loss(PowerLossMode::Seeded(seed));
        let (disk_store, mut store) = open(&image, small()).unwrap();
        assert!(work.possible.contains(&state_of(&store.publish())));
        assert!(disk_store.damages().is_empty(), "{:?}", disk_store.damages());
    }
}

/// On a full volume, the reserve is freed so that the manifest can be written and the log purged.
#[test]
fn reserve_allows_manifest_write_on_full_volume() {
    let disk = MemDisk::new();
    disk.set_capacity(2 << 20);
    let options = Options {
        reserve_bytes_max: 64 << 20,
        ..small()
    };
    let mut member = Member::on(disk.clone(), options);
    let reserve = disk.contents("reserve").expect("there was room").len() as u64;
    assert_eq!(reserve, (2 << 20) / 50);
    member.apply(put("key", b"value"));
    let full = member.checkpoint().unwrap();
    assert_eq!(disk.contents("reserve").unwrap().len() as u64, reserve);

    let filler = disk.create("filler").unwrap();
    filler
        .write_at(0, &vec![1; disk.space().unwrap().free_bytes as usize])
        .unwrap();
    member.apply(put("key", b"other"));
    let error = member.checkpoint().unwrap_err();
    assert!(error.is_no_space(), "a segment does not get the reserve: {error}");
    assert_eq!(disk.contents("reserve").unwrap().len() as u64, reserve);
    assert_eq!(
        state_of(&open(&disk, options).unwrap().1.publish()),
        full,
        "a start needs no room"
    );

    // Only the applied index and the compacted revision change: no segment, one manifest.
    let mut member = Member::on(disk.clone(), options);
    for _ in 0..3 {
        let index = member.disk_store.checkpointed().0.next();
        member.store.note_applied(index, crate::disk::common::TERM);
        let view = member.view();
        member.disk_store.checkpoint(&view).unwrap();
    }
    assert!(disk.contents("reserve").is_none());
    disk.remove("filler").unwrap();
    let index = member.disk_store.checkpointed().0.next();
    member.store.note_applied(index, crate::disk::common::TERM);
    let view = member.view();
    member.disk_store.checkpoint(&view).unwrap();
    assert_eq!(
        disk.contents("reserve").unwrap().len() as u64,
        reserve,
        "there is room again"
    );
}

#[test]
fn deleting_all_keys_frees_space_on_full_volume() {
    let disk = MemDisk::new();
    disk.set_capacity(100_000);
    let mut member = Member::on(
        disk.clone(),
        Options {
            reserve_bytes_max: 64 << 20,
            ..small()
        },
    );
    for key in 0..200 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.checkpoint().unwrap();
    member.apply(delete_all());
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    let filler = disk.create("filler").unwrap();
    filler
        .write_at(0, &vec![1; disk.space().unwrap().free_bytes as usize - 1000])
        .unwrap();
    let before = disk.space().unwrap().free_bytes;
    member.collect_garbage();
    member.apply(put("a", b"b"));
    let expected = member.checkpoint().unwrap();
    assert!(disk.space().unwrap().free_bytes > before + 40_000);
    assert_eq!(member.restart(), expected);
}
