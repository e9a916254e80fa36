//! Records the calls to an in-memory disk, so that tests can restore any intermediate state.
//!
//! Reads and failed calls are not recorded. A short write records only the bytes written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{MemDisk, PowerLossMode};
use crate::{Disk, DiskFile};

/// Identifies a file regardless of its names. Assigned by the disk and never reused.
pub(super) type FileId = u64;

#[derive(Clone, Debug)]
pub(super) enum RecordedCall {
    Create(String, FileId),
    CreateDir(String),
    Rename(String, String),
    Link(String, String),
    Remove(String),
    SyncDir(String),
    Write(FileId, u64, Arc<[u8]>),
    SetLen(FileId, u64),
    Sync(FileId),
}

impl RecordedCall {
    fn is_sync(&self) -> bool {
        matches!(self, RecordedCall::Sync(_) | RecordedCall::SyncDir(_))
    }
}

/// All calls since [`MemDisk::start_recording`].
#[derive(Clone, Debug)]
pub struct Recording {
    pub(super) base: MemDisk,
    pub(super) steps: Vec<RecordedCall>,
}

impl Recording {
    /// The number of recorded calls.
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// The number of recorded syncs, of files and of directories.
    pub fn syncs(&self) -> usize {
        self.steps.iter().filter(|step| step.is_sync()).count()
    }

    /// Returns the synced state just after the `n`-th sync, counting from 1. With 0, returns the initial synced state.
    pub fn image_at_sync(&self, n: usize) -> MemDisk {
        let mut replay = self.replay();
        for _ in 0..n {
            replay.to_next_sync();
        }
        replay.image(PowerLossMode::DropUnsynced)
    }

    /// The disk after a power loss right after the first `n` calls.
    pub fn image_at_step(&self, n: usize, loss: PowerLossMode) -> MemDisk {
        let mut replay = self.replay();
        while replay.done < n && replay.step() {}
        replay.image(loss)
    }

    /// Starts a single-pass replay, for callers that need an image after every call.
    pub fn replay(&self) -> Replay<'_> {
        let disk = self.base.copy();
        let files = disk.open_files();
        Replay {
            recording: self,
            disk,
            files,
            done: 0,
        }
    }
}

/// Replays a recording on a separate disk.
#[derive(Debug)]
pub struct Replay<'a> {
    recording: &'a Recording,
    disk: MemDisk,
    files: BTreeMap<FileId, Box<dyn DiskFile>>,
    done: usize,
}

impl Replay<'_> {
    /// Executes the next call; false at the end.
    pub fn step(&mut self) -> bool {
        let Some(step) = self.recording.steps.get(self.done) else {
            return false;
        };
        self.done += 1;
        let file = |id: &FileId| self.files.get(id).expect("a file is created before it is used");
        match step {
            RecordedCall::Create(name, id) => self.disk.create(name).map(|file| {
                self.files.insert(*id, file);
            }),
            RecordedCall::CreateDir(name) => self.disk.create_dir(name),
            RecordedCall::Rename(from, to) => self.disk.rename(from, to),
            RecordedCall::Link(from, to) => self.disk.link(from, to),
            RecordedCall::Remove(name) => self.disk.remove(name),
            RecordedCall::SyncDir(name) => self.disk.sync_dir(name),
            RecordedCall::Write(id, offset, bytes) => file(id).write_at(*offset, bytes),
            RecordedCall::SetLen(id, len) => file(id).set_len(*len),
            RecordedCall::Sync(id) => file(id).sync_all(),
        }
        .expect("what succeeded when it was recorded succeeds again");
        true
    }

    /// Whether the next call is a sync.
    pub fn next_is_sync(&self) -> bool {
        self.recording
            .steps
            .get(self.done)
            .is_some_and(RecordedCall::is_sync)
    }

    /// Continues until right after the next sync; false when there is none.
    pub fn to_next_sync(&mut self) -> bool {
        loop {
            let is_sync = self.next_is_sync();
            if !self.step() {
                return false;
            }
            if is_sync {
                return true;
            }
        }
    }

    /// Returns the disk image that a power loss at this point would leave.
    pub fn image(&self, loss: PowerLossMode) -> MemDisk {
        self.disk.after_power_loss(loss)
    }
}
