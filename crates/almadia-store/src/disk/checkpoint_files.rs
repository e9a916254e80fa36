//! Verifies the files of the newest checkpoint, without repairing them or occupying the storage thread.

use std::sync::Arc;

use almadia_disk::Disk;

use super::disk_store::DiskStore;
use super::error::StorageError;
use super::segment::SegmentInfo;
use super::segment_reader::verify_file;
use super::{manifest, names};

/// A manifest or a segment. A later checkpoint may remove it.
pub struct CheckpointFile {
    /// The path below the data directory. It is never reused.
    pub name: String,
    disk: Arc<dyn Disk>,
    segment: Option<SegmentInfo>,
}

/// Lists the files that a restart would load.
pub fn checkpoint_files(store: &DiskStore) -> Vec<CheckpointFile> {
    let segments = store
        .current
        .segments
        .iter()
        .map(|info| (info.name(), Some(*info)));
    let files = segments.chain([(names::manifest(store.current.number), None)]);
    files
        .map(|(name, segment)| CheckpointFile {
            name,
            disk: store.disk.clone(),
            segment,
        })
        .collect()
}

impl CheckpointFile {
    /// Reads the whole file, and compares its checksum.
    pub fn verify(&self) -> Result<(), StorageError> {
        match &self.segment {
            Some(info) => verify_file(&*self.disk, &self.name, info),
            None => manifest::read(&*self.disk, &self.name).map(drop),
        }
    }
}
