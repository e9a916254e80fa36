//! Simulates a disk in memory with power loss and faults, for tests and the simulator.
//!
//! Written and synced state is tracked separately for file contents and directory entries. Syncing a file makes its
//! bytes durable, and syncing a directory makes creates, renames, removals and links durable. All behavior is
//! deterministic.

mod fault;
mod pages;
mod recording;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use fault::{Failure, Fault, Operation};
pub use recording::{Recording, Replay};

use crate::{Disk, DiskError, DiskFile, Space, internal};
use fault::Faults;
use pages::{PAGE_BYTES, Pages};
use recording::{FileId, RecordedCall};

/// The atomic write unit. A power loss may keep one sector of a write and drop the next.
const SECTOR_BYTES: usize = 512;

/// Default capacity, which is more than any test needs.
const CAPACITY_BYTES_DEFAULT: u64 = 1 << 40;

/// What happens to unsynced data and directory entries on power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerLossMode {
    /// All unsynced changes are lost.
    DropUnsynced,
    /// All unsynced changes are kept, as if just written back.
    KeepAll,
    /// Each 512-byte sector, length change and directory change is kept or lost independently, based on this seed.
    Seeded(u64),
}

/// An in-memory disk. Clones share the same state; [`MemDisk::copy`] creates an independent disk.
#[derive(Clone, Debug)]
pub struct MemDisk {
    state: Arc<Mutex<MemDiskState>>,
}

#[derive(Clone, Debug)]
enum DirectoryEntry {
    Directory,
    File(Arc<Mutex<Inode>>),
}

/// A file, independent of its names.
#[derive(Debug)]
struct Inode {
    id: FileId,
    written: Pages,
    synced: Pages,
    /// Pages that the next sync makes durable.
    dirty: BTreeSet<usize>,
}

/// The directory changes of one call, which are kept or lost atomically.
#[derive(Clone, Debug)]
struct DirectoryChange(Vec<(String, Option<DirectoryEntry>)>);

#[derive(Debug)]
struct MemDiskState {
    names: BTreeMap<String, DirectoryEntry>,
    synced_names: BTreeMap<String, DirectoryEntry>,
    /// Unsynced directory changes, in order. Each is newer than the synced state of its names.
    unsynced_changes: Vec<DirectoryChange>,
    next_file: FileId,
    /// Incremented at each power loss, which invalidates the open files.
    epoch: u64,
    capacity_bytes: u64,
    faults: Faults,
    recording: Option<Recording>,
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl MemDisk {
    /// Creates an empty disk.
    pub fn new() -> Self {
        Self::with(BTreeMap::new(), 1, CAPACITY_BYTES_DEFAULT)
    }

    fn with(names: BTreeMap<String, DirectoryEntry>, next_file: FileId, capacity_bytes: u64) -> Self {
        let state = MemDiskState {
            synced_names: names.clone(),
            names,
            unsynced_changes: Vec::new(),
            next_file,
            epoch: 0,
            capacity_bytes,
            faults: Faults::default(),
            recording: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, MemDiskState> {
        lock(&self.state)
    }

    /// Simulates a power loss. Synced data is kept, and `loss` decides which unsynced data survives. Open files become
    /// invalid, pending faults are cleared and recording stops.
    pub fn power_loss(&self, loss: PowerLossMode) {
        let image = self.after_power_loss(loss);
        let mut state = self.lock();
        let mut other = image.lock();
        state.names = std::mem::take(&mut other.names);
        state.synced_names = std::mem::take(&mut other.synced_names);
        state.unsynced_changes.clear();
        state.epoch += 1;
        state.faults.clear();
        state.recording = None;
    }

    /// Returns the disk that a power loss would leave now, without modifying this one.
    pub fn after_power_loss(&self, loss: PowerLossMode) -> MemDisk {
        let state = self.lock();
        let mut choice = SurvivalPolicy::new(loss);
        let mut names = state.synced_names.clone();
        for change in &state.unsynced_changes {
            if choice.keep() {
                change.apply(&mut names);
            }
        }
        let all = names.clone();
        names.retain(|name, _| {
            parents(name).all(|parent| matches!(all.get(parent), Some(DirectoryEntry::Directory)))
        });
        let names = copy_names(&names, &mut BTreeMap::new(), |inode| {
            inode.after_power_loss(&mut choice)
        });
        Self::with(names, state.next_file, state.capacity_bytes)
    }

    /// Returns an independent copy of the synced and unsynced state, without the faults or the recording.
    pub fn copy(&self) -> MemDisk {
        let state = self.lock();
        let mut copies = BTreeMap::new();
        let names = copy_names(&state.names, &mut copies, Inode::copy);
        let copy = Self::with(names, state.next_file, state.capacity_bytes);
        let mut other = copy.lock();
        other.synced_names = copy_names(&state.synced_names, &mut copies, Inode::copy);
        for change in &state.unsynced_changes {
            let copied = change.0.iter().map(|(name, node)| {
                let node = node
                    .as_ref()
                    .map(|node| copy_node(node, &mut copies, &mut Inode::copy));
                (name.clone(), node)
            });
            other.unsynced_changes.push(DirectoryChange(copied.collect()));
        }
        drop(other);
        copy
    }

    /// Injects a fault.
    pub fn inject(&self, fault: Fault) {
        self.lock().faults.plant(fault);
    }

    /// Removes all pending faults.
    pub fn clear_faults(&self) {
        self.lock().faults.clear();
    }

    /// Fails every call after this many more mutating calls, as if the process had stopped there. Together with
    /// [`MemDisk::power_loss`], this simulates a power loss between any two calls.
    pub fn die_after(&self, calls: u64) {
        self.lock().faults.die_after(calls);
    }

    /// Returns whether no fault is pending.
    pub fn is_free_of_faults(&self) -> bool {
        self.lock().faults.is_none()
    }

    /// The size of the volume.
    pub fn capacity(&self) -> u64 {
        self.lock().capacity_bytes
    }

    /// Returns whether the disk has failed permanently; see [`MemDisk::die_after`].
    pub fn is_dead(&self) -> bool {
        self.lock().faults.is_dead()
    }

    /// Sets the size of the volume; writes that would exceed it fail with ENOSPC.
    pub fn set_capacity(&self, bytes: u64) {
        self.lock().capacity_bytes = bytes;
    }

    /// Flips one bit in both the synced and the cached contents of a file. Does nothing past the end of the file.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) {
        assert!(bit < 8, "a byte has 8 bits");
        let state = self.lock();
        let Some(DirectoryEntry::File(inode)) = state.names.get(name) else {
            return;
        };
        let mut inode = lock(inode);
        inode.written.flip_bit(offset, bit);
        inode.synced.flip_bit(offset, bit);
    }

    /// Starts a new recording from the disk's current state.
    pub fn start_recording(&self) {
        let base = self.copy();
        self.lock().recording = Some(Recording {
            base,
            steps: Vec::new(),
        });
    }

    /// Returns the calls since [`MemDisk::start_recording`] without stopping the recording, or `None` if there is none.
    pub fn recording(&self) -> Option<Recording> {
        self.lock().recording.clone()
    }

    /// The number of syncs recorded so far.
    pub fn recorded_syncs(&self) -> usize {
        self.lock().recording.as_ref().map_or(0, Recording::syncs)
    }

    /// Returns the disk image after a power loss just after the `n`-th recorded sync, without unsynced data.
    pub fn image_at_sync(&self, n: usize) -> MemDisk {
        self.recording()
            .expect("a recording was started")
            .image_at_sync(n)
    }

    /// Returns a file's contents, including unsynced writes, or `None` if it does not exist.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.lock();
        let Some(DirectoryEntry::File(inode)) = state.names.get(name) else {
            return None;
        };
        let inode = lock(inode);
        let mut bytes = vec![0; inode.written.len() as usize];
        assert!(inode.written.read(0, &mut bytes), "a file can be read to its end");
        Some(bytes)
    }

    /// Opens a handle to every file, for replaying a recording.
    fn open_files(&self) -> BTreeMap<FileId, Box<dyn DiskFile>> {
        let state = self.lock();
        let mut files: BTreeMap<FileId, Box<dyn DiskFile>> = BTreeMap::new();
        for (name, node) in &state.names {
            if let DirectoryEntry::File(inode) = node {
                let id = lock(inode).id;
                files.insert(id, Box::new(self.handle(name, inode, state.epoch)));
            }
        }
        files
    }

    fn handle(&self, name: &str, inode: &Arc<Mutex<Inode>>, epoch: u64) -> MemFile {
        MemFile {
            disk: self.clone(),
            inode: Arc::clone(inode),
            name: name.to_owned(),
            epoch,
        }
    }
}

impl Disk for MemDisk {
    fn create(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        let mut state = self.lock();
        state.begin("create", Operation::Create, name)?;
        state.expect_parent("create", name)?;
        if state.names.contains_key(name) {
            return Err(error("create", name, ErrorKind::AlreadyExists));
        }
        let id = state.next_file;
        state.next_file += 1;
        let (written, synced) = (Pages::default(), Pages::default());
        let inode = Arc::new(Mutex::new(Inode {
            id,
            written,
            synced,
            dirty: BTreeSet::new(),
        }));
        state.change(vec![(
            name.to_owned(),
            Some(DirectoryEntry::File(Arc::clone(&inode))),
        )]);
        state.record(|| RecordedCall::Create(name.to_owned(), id));
        Ok(Box::new(self.handle(name, &inode, state.epoch)))
    }

    fn open(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        let mut state = self.lock();
        state.begin("open", Operation::Open, name)?;
        let inode = state.file("open", name)?;
        Ok(Box::new(self.handle(name, &inode, state.epoch)))
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.begin("create directory", Operation::Create, name)?;
        let missing: Vec<String> = parents(name)
            .chain(Some(name))
            .filter(|part| !part.is_empty() && !state.names.contains_key(*part))
            .map(str::to_owned)
            .collect();
        for part in missing {
            state.expect_parent("create directory", &part)?;
            state.change(vec![(part, Some(DirectoryEntry::Directory))]);
        }
        if matches!(state.names.get(name), Some(DirectoryEntry::File(_))) {
            return Err(error("create directory", name, ErrorKind::AlreadyExists));
        }
        state.record(|| RecordedCall::CreateDir(name.to_owned()));
        Ok(())
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        let mut state = self.lock();
        state.begin("list", Operation::List, dir)?;
        let files = state
            .names
            .iter()
            .filter(|(_, node)| matches!(node, DirectoryEntry::File(_)));
        Ok(files
            .map(|(name, _)| split(name))
            .filter(|(d, _)| *d == dir)
            .map(|(_, n)| n.to_owned())
            .collect())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.begin("rename", Operation::Rename, from)?;
        let inode = state.file("rename", from)?;
        state.expect_parent("rename to", to)?;
        if from != to {
            state.change(vec![
                (from.to_owned(), None),
                (to.to_owned(), Some(DirectoryEntry::File(inode))),
            ]);
        }
        state.record(|| RecordedCall::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.begin("link", Operation::Link, from)?;
        let inode = state.file("link", from)?;
        state.expect_parent("link to", to)?;
        if state.names.contains_key(to) {
            return Err(error("link to", to, ErrorKind::AlreadyExists));
        }
        state.change(vec![(to.to_owned(), Some(DirectoryEntry::File(inode)))]);
        state.record(|| RecordedCall::Link(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.begin("remove", Operation::Remove, name)?;
        state.file("remove", name)?;
        state.change(vec![(name.to_owned(), None)]);
        state.record(|| RecordedCall::Remove(name.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.begin("sync directory", Operation::SyncDir, dir)?;
        if !dir.is_empty() && !matches!(state.names.get(dir), Some(DirectoryEntry::Directory)) {
            return Err(error("sync directory", dir, ErrorKind::NotFound));
        }
        for change in std::mem::take(&mut state.unsynced_changes) {
            if change.touches(dir) {
                change.apply(&mut state.synced_names);
                change.supersede(&mut state.unsynced_changes);
            } else {
                state.unsynced_changes.push(change);
            }
        }
        state.record(|| RecordedCall::SyncDir(dir.to_owned()));
        Ok(())
    }

    fn space(&self) -> Result<Space, DiskError> {
        let state = self.lock();
        let total_bytes = state.capacity_bytes;
        Ok(Space {
            free_bytes: total_bytes.saturating_sub(state.used_bytes()),
            total_bytes,
        })
    }

    fn has_lost(&self, name: &str, open: Option<&dyn DiskFile>) -> bool {
        let open = open.and_then(DiskFile::id);
        match self.lock().names.get(name) {
            Some(DirectoryEntry::File(inode)) => open.is_some_and(|open| open.1 != lock(inode).id),
            other => other.is_none() && !name.is_empty(),
        }
    }
}

/// An open file of a [`MemDisk`].
#[derive(Debug)]
struct MemFile {
    disk: MemDisk,
    inode: Arc<Mutex<Inode>>,
    name: String,
    epoch: u64,
}

impl MemFile {
    /// Starts a file operation, failing if the handle is stale.
    fn begin(&self, action: &'static str) -> Result<MutexGuard<'_, MemDiskState>, DiskError> {
        let state = self.disk.lock();
        if state.epoch == self.epoch {
            Ok(state)
        } else {
            let cause = io::Error::other("the file was opened before the power loss");
            Err(DiskError {
                action,
                name: self.name.clone(),
                cause,
            })
        }
    }

    fn failed(&self, action: &'static str, failure: Failure) -> DiskError {
        DiskError {
            action,
            name: self.name.clone(),
            cause: failure.error(),
        }
    }

    fn sync(&self) -> Result<(), DiskError> {
        let mut state = self.begin("sync")?;
        let failure = state.faults.hit(Operation::Sync, &self.name);
        let mut inode = lock(&self.inode);
        if let Some(failure) = failure {
            inode.dirty.clear();
            return Err(self.failed("sync", failure));
        }
        inode.sync();
        let id = inode.id;
        drop(inode);
        state.record(|| RecordedCall::Sync(id));
        Ok(())
    }

    /// Writes as much as the volume has space for.
    fn write(&self, state: &mut MemDiskState, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let end = offset + bytes.len() as u64;
        let len = lock(&self.inode).written.len();
        if end > len && state.used_bytes() + (end - len) > state.capacity_bytes {
            return Err(self.failed("write", Failure::NoSpace));
        }
        let mut inode = lock(&self.inode);
        let touched = inode.written.write(offset, bytes);
        inode.dirty.extend(touched.into_iter().flatten());
        let id = inode.id;
        drop(inode);
        state.record(|| RecordedCall::Write(id, offset, Arc::from(bytes)));
        Ok(())
    }
}

impl DiskFile for MemFile {
    fn id(&self) -> Option<internal::FileId> {
        Some(internal::FileId(0, lock(&self.inode).id))
    }

    fn len(&self) -> Result<u64, DiskError> {
        let _state = self.begin("measure")?;
        Ok(lock(&self.inode).written.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let mut state = self.begin("read")?;
        if let Some(failure) = state.faults.hit(Operation::Read, &self.name) {
            return Err(self.failed("read", failure));
        }
        if lock(&self.inode).written.read(offset, buffer) {
            Ok(())
        } else {
            Err(error("read", &self.name, ErrorKind::UnexpectedEof))
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let mut state = self.begin("write")?;
        let failure = state.faults.hit(Operation::Write, &self.name);
        match failure {
            None => self.write(&mut state, offset, bytes),
            Some(Failure::ShortWrite { bytes: count }) => {
                self.write(&mut state, offset, &bytes[..count.min(bytes.len())])?;
                Err(self.failed("write", Failure::ShortWrite { bytes: count }))
            }
            Some(Failure::Misdirected { by_bytes }) => self.write(&mut state, offset + by_bytes, bytes),
            Some(Failure::Lost) => Ok(()),
            Some(failure) => Err(self.failed("write", failure)),
        }
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.sync()
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        self.sync()
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        let mut state = self.begin("resize")?;
        if let Some(failure) = state.faults.hit(Operation::SetLen, &self.name) {
            return Err(self.failed("resize", failure));
        }
        let mut inode = lock(&self.inode);
        let touched = inode.written.set_len(len);
        inode.dirty.extend(touched.into_iter().flatten());
        let id = inode.id;
        drop(inode);
        state.record(|| RecordedCall::SetLen(id, len));
        Ok(())
    }
}

impl MemDiskState {
    /// Starts an operation on a name: validates the name and applies any injected fault.
    fn begin(&mut self, action: &'static str, operation: Operation, name: &str) -> Result<(), DiskError> {
        if !crate::is_inside(name) {
            return Err(error(action, name, ErrorKind::InvalidInput));
        }
        match self.faults.hit(operation, name) {
            Some(failure) => Err(DiskError {
                action,
                name: name.to_owned(),
                cause: failure.error(),
            }),
            None => Ok(()),
        }
    }

    fn file(&self, action: &'static str, name: &str) -> Result<Arc<Mutex<Inode>>, DiskError> {
        match self.names.get(name) {
            Some(DirectoryEntry::File(inode)) => Ok(Arc::clone(inode)),
            Some(DirectoryEntry::Directory) => Err(error(action, name, ErrorKind::IsADirectory)),
            None => Err(error(action, name, ErrorKind::NotFound)),
        }
    }

    fn expect_parent(&self, action: &'static str, name: &str) -> Result<(), DiskError> {
        let (dir, plain) = split(name);
        let is_there = dir.is_empty() || matches!(self.names.get(dir), Some(DirectoryEntry::Directory));
        if is_there && crate::is_inside(name) && !plain.is_empty() {
            Ok(())
        } else {
            Err(error(action, name, ErrorKind::NotFound))
        }
    }

    fn change(&mut self, parts: Vec<(String, Option<DirectoryEntry>)>) {
        let change = DirectoryChange(parts);
        change.apply(&mut self.names);
        self.unsynced_changes.push(change);
    }

    fn record(&mut self, step: impl FnOnce() -> RecordedCall) {
        if let Some(recording) = &mut self.recording {
            recording.steps.push(step());
        }
    }

    fn used_bytes(&self) -> u64 {
        let mut lens = BTreeMap::new();
        for node in self.names.values() {
            if let DirectoryEntry::File(inode) = node {
                let inode = lock(inode);
                lens.insert(inode.id, inode.written.len());
            }
        }
        lens.values().sum()
    }
}

impl Inode {
    fn sync(&mut self) {
        self.synced.set_len(self.written.len());
        for page in std::mem::take(&mut self.dirty) {
            self.synced.take(&self.written, page, PAGE_BYTES, || true);
        }
    }

    fn copy(&self) -> Inode {
        Inode {
            written: self.written.clone(),
            synced: self.synced.clone(),
            dirty: self.dirty.clone(),
            ..*self
        }
    }

    fn after_power_loss(&self, choice: &mut SurvivalPolicy) -> Inode {
        let mut synced = self.synced.clone();
        if choice.keep() {
            synced.set_len(self.written.len());
        }
        for page in &self.dirty {
            synced.take(&self.written, *page, SECTOR_BYTES, || choice.keep());
        }
        synced.clear_behind_end();
        Inode {
            id: self.id,
            written: synced.clone(),
            synced,
            dirty: BTreeSet::new(),
        }
    }
}

impl DirectoryChange {
    fn apply(&self, names: &mut BTreeMap<String, DirectoryEntry>) {
        for (name, node) in &self.0 {
            match node {
                Some(node) => names.insert(name.clone(), node.clone()),
                None => names.remove(name),
            };
        }
    }

    /// Drops the earlier changes to the same names. A rename between directories becomes durable with either of them,
    /// and an older change that is pending in the other must not revert it.
    fn supersede(&self, earlier: &mut Vec<DirectoryChange>) {
        earlier.retain_mut(|DirectoryChange(parts)| {
            parts.retain(|(name, _)| self.0.iter().all(|(newer, _)| newer != name));
            !parts.is_empty()
        });
    }

    fn touches(&self, dir: &str) -> bool {
        self.0.iter().any(|(name, _)| split(name).0 == dir)
    }
}

/// Decides whether each unsynced change survives a power loss.
struct SurvivalPolicy {
    loss: PowerLossMode,
    state: u64,
}

impl SurvivalPolicy {
    fn new(loss: PowerLossMode) -> Self {
        let state = if let PowerLossMode::Seeded(seed) = loss {
            seed
        } else {
            0
        };
        Self { loss, state }
    }

    fn keep(&mut self) -> bool {
        match self.loss {
            PowerLossMode::DropUnsynced => false,
            PowerLossMode::KeepAll => true,
            PowerLossMode::Seeded(_) => {
                // SplitMix64 (Steele, Lea and Flood 2014): small, and the same on every machine.
                self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let mut z = self.state;
                z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                (z ^ (z >> 31)) & 1 == 1
            }
        }
    }
}

/// Copies directory entries and their files, preserving hard links.
fn copy_names(
    names: &BTreeMap<String, DirectoryEntry>,
    copies: &mut BTreeMap<FileId, Arc<Mutex<Inode>>>,
    mut copy: impl FnMut(&Inode) -> Inode,
) -> BTreeMap<String, DirectoryEntry> {
    names
        .iter()
        .map(|(name, node)| (name.clone(), copy_node(node, copies, &mut copy)))
        .collect()
}

fn copy_node(
    node: &DirectoryEntry,
    copies: &mut BTreeMap<FileId, Arc<Mutex<Inode>>>,
    copy: &mut impl FnMut(&Inode) -> Inode,
) -> DirectoryEntry {
    let DirectoryEntry::File(inode) = node else {
        return DirectoryEntry::Directory;
    };
    let inode = lock(inode);
    DirectoryEntry::File(Arc::clone(
        copies
            .entry(inode.id)
            .or_insert_with(|| Arc::new(Mutex::new(copy(&inode)))),
    ))
}

/// Locks a mutex, ignoring poisoning: a test has already panicked, and the state is still consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn error(action: &'static str, name: &str, kind: ErrorKind) -> DiskError {
    DiskError {
        action,
        name: name.to_owned(),
        cause: kind.into(),
    }
}

/// Splits a path into its directory and file name.
fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('/').unwrap_or(("", name))
}

/// Returns the ancestor directories of a path, outermost first.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(position, _)| &name[..position])
}

#[cfg(test)]
mod tests;
