//! Provides commands, options and comparable states for the disk store tests.
#![allow(dead_code, reason = "each test binary uses its part")]

use std::sync::Arc;

use almadia_command::{
    Command, Compact, DeleteRange, Kind, LogIndex, Operation, OperationKind, Put, Range, Term, Txn,
};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{DiskStore, Options, StorageError};
use almadia_store::{Record, Store, View};
use almadia_test_support::TestRng;
use bytes::Bytes;

/// The term of every entry.
pub const TERM: Term = Term(3);

/// Returns options with tiny segments and blocks, so that little data fills many of them.
pub fn small() -> Options {
    Options {
        load_threads: 1,
        segment_bytes: 2000,
        block_bytes: 300,
        small_segments_max: 4,
        reserve_bytes_max: 0,
        slice_blocks: 2,
        slice_keys: 3,
    }
}

/// Generates incompressible bytes.
pub fn noise(seed: u64, len: usize) -> Vec<u8> {
    TestRng::new(seed).bytes(len)
}

/// Builds a put command.
pub fn put(key: &str, value: &[u8]) -> Command {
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

/// Builds a command that deletes one key.
pub fn delete(key: &str) -> Command {
    let key = Bytes::copy_from_slice(key.as_bytes());
    Kind::DeleteRange(DeleteRange {
        key,
        ..DeleteRange::default()
    })
    .into()
}

/// Builds a command that deletes all keys.
pub fn delete_all() -> Command {
    let (key, range_end) = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
    Kind::DeleteRange(DeleteRange {
        key,
        range_end,
        ..DeleteRange::default()
    })
    .into()
}

/// Builds a transaction that puts several keys in one revision.
pub fn put_together(pairs: &[(String, Vec<u8>)]) -> Command {
    let success = pairs.iter().map(|(key, value)| {
        let Some(Kind::Put(put)) = put(key, value).kind else {
            unreachable!()
        };
        Operation {
            kind: Some(OperationKind::Put(put)),
        }
    });
    Kind::Txn(Txn {
        success: success.collect(),
        ..Txn::default()
    })
    .into()
}

/// A compaction command.
pub fn compact(revision: i64) -> Command {
    Kind::Compact(Compact {
        revision,
        ..Compact::default()
    })
    .into()
}

/// The observable state of a view: its readable data and its metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservableState {
    pub applied: (LogIndex, Term),
    pub revision: i64,
    pub compacted: i64,
    pub membership: Bytes,
    pub at_compacted: Vec<Record>,
    pub after: Vec<Record>,
    pub keys: u64,
    pub live_bytes: u64,
}

/// Captures the observable state of a view.
pub fn state_of(view: &View) -> ObservableState {
    let everything = Range {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        revision: view.compacted().0.max(1),
        ..Range::default()
    };
    let at_compacted = view
        .range(&everything)
        .expect("the compacted revision can be read")
        .records;
    ObservableState {
        applied: view.applied(),
        revision: view.revision().0,
        compacted: view.compacted().0,
        membership: view.membership().clone(),
        at_compacted,
        after: view.records_after(view.compacted()).cloned().collect(),
        keys: view.sizes().keys,
        live_bytes: view.sizes().live_bytes,
    }
}

/// Opens a disk store on an in-memory disk.
pub fn open(disk: &MemDisk, options: Options) -> Result<(DiskStore, Store), StorageError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    DiskStore::open(disk, options)
}

/// A store with its log and disk store, as in a member.
pub struct Member {
    pub disk: MemDisk,
    pub options: Options,
    pub disk_store: DiskStore,
    pub store: Store,
    /// Entry `n` is at `n - 1`. Never purged, so that a test can continue from any state.
    pub log: Vec<Entry>,
}

/// One entry of the log.
#[derive(Clone, Debug)]
pub enum Entry {
    Command(Command),
    Membership(Bytes),
}

impl Member {
    /// Creates a member with an empty in-memory disk.
    pub fn new(options: Options) -> Self {
        Self::on(MemDisk::new(), options)
    }

    /// Creates a member on a disk that has no state yet.
    pub fn on(disk: MemDisk, options: Options) -> Self {
        let (disk_store, store) = open(&disk, options).expect("a fresh disk opens");
        Self {
            disk,
            options,
            disk_store,
            store,
            log: Vec::new(),
        }
    }

    /// Appends a command to the log and applies it.
    pub fn apply(&mut self, command: Command) {
        self.enter(Entry::Command(command));
    }

    /// Appends an entry to the log and applies it.
    pub fn enter(&mut self, entry: Entry) {
        self.log.push(entry);
        self.apply_entry(self.log.len() - 1);
    }

    fn apply_entry(&mut self, at: usize) {
        let index = LogIndex(at as u64 + 1);
        match &self.log[at] {
            Entry::Command(command) => {
                let _ = self.store.apply(index, TERM, command);
            }
            Entry::Membership(membership) => self.store.set_membership(index, TERM, membership.clone()),
        }
    }

    /// Publishes and returns the current view.
    pub fn view(&mut self) -> Arc<View> {
        self.store.publish()
    }

    /// The revision of the last change.
    pub fn state_revision(&self) -> i64 {
        self.store.revision().0
    }

    /// Returns the state that a restart would have to recover if a checkpoint were taken now.
    pub fn state(&mut self) -> ObservableState {
        state_of(&self.view())
    }

    /// Writes a checkpoint and returns the checkpointed state.
    pub fn checkpoint(&mut self) -> Result<ObservableState, StorageError> {
        let view = self.view();
        self.disk_store.checkpoint(&view)?;
        Ok(state_of(&view))
    }

    /// Compacts at `revision` and runs the compaction to completion.
    pub fn compact(&mut self, revision: i64) {
        self.apply(compact(revision));
        while self.store.compact_slice(100) {}
    }

    /// Runs garbage collection to completion. Returns the number of steps.
    pub fn collect_garbage(&mut self) -> usize {
        let view = self.view();
        for piece in 0..100_000 {
            if !self.disk_store.collect_garbage(&view).expect("the disk is good") {
                return piece;
            }
        }
        panic!("collecting garbage does not come to an end");
    }

    /// Restarts without writing a checkpoint. Returns the recovered state.
    pub fn restart(&mut self) -> ObservableState {
        let (disk_store, store) = open(&self.disk, self.options).expect("the state opens");
        (self.disk_store, self.store) = (disk_store, store);
        let found = self.state();
        let from = found.applied.0.0 as usize;
        for at in from..self.log.len() {
            self.apply_entry(at);
        }
        found
    }
}
