//! Detects files that another program has removed, and keeps the state available for a snapshot.

use std::sync::Arc;

use almadia_disk::{Disk, MemDisk};

use super::disk_store::DiskStore;
use super::names;
use super::segment::SegmentInfo;

/// Returns a missing file of the newest checkpoint. The files are immutable, so a copy is as good as the original.
pub fn lost_file(store: &DiskStore) -> Option<String> {
    let segments = store.current.segments.iter().map(SegmentInfo::name);
    let mut names = segments.chain([names::manifest(store.current.number)]);
    names.find(|name| store.disk.has_lost(name, None))
}

/// Stops using the data directory, whose path may now name other data. A snapshot then reads the open segments, and
/// writes its checkpoint to memory.
pub fn detach(store: &mut DiskStore) {
    let memory = MemDisk::new();
    memory
        .create_dir(names::SEGMENT_DIR)
        .expect("a new disk has no fault");
    store.disk = Arc::new(memory);
    store.options.reserve_bytes_max = 0;
    store.history = None;
    store.abandon_rewrite();
}
