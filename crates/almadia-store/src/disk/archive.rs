//! Reads and writes a backup as one stream: header, manifest, then all segments.
//!
//! ```text
//! magic 8, format version u32, manifest length u32, manifest, segment, segment, ..., zeros up to a multiple of 512
//! ```
//!
//! The format version is that of the manifest.
//!
//! The manifest lists every segment with its length and checksum, so a backup can be verified on its own. A client that
//! stores the bytes may append a SHA-256 checksum of the whole. etcdctl recognizes that by the length: a multiple of
//! 512 plus the length of the checksum.

use super::archive_records::ArchiveRecords;
use super::disk_store::DiskStore;
use super::error::{Damage, StorageError};
use super::fields::{FieldReader, put_u32};
use super::inspect::{self, BackupInspector, Summary};
use super::manifest::{self, FORMAT_VERSION, MANIFEST_BYTES_MAX, Manifest};
use super::snapshot_sink::SnapshotSink;
use super::snapshot_source::SnapshotSource;
use crate::{PagingBudget, Record, Store, View};
use almadia_command::{LogIndex, Revision, Term};
use almadia_disk::Disk;
use bytes::Bytes;
use std::io::Read;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"ALMA-bak";
const PRELUDE_BYTES: usize = 16;

/// Chunk size for unpacking a backup.
const PIECE_BYTES: usize = 1024 * 1024;

/// A backup's length is a multiple of this.
const PAGE_BYTES: u64 = 512;

/// The name used for a backup in error messages.
const NAME: &str = "the backup";

/// Whether a file that begins with these bytes is a backup.
pub fn is_archive(beginning: &[u8]) -> bool {
    beginning.starts_with(MAGIC)
}

/// Serializes a snapshot in the backup format.
#[derive(Debug)]
pub struct ArchiveSource {
    snapshot: SnapshotSource,
    front: Bytes,
}

impl ArchiveSource {
    /// Creates a backup source from a snapshot.
    pub fn new(snapshot: SnapshotSource) -> Self {
        let manifest = snapshot.header();
        let mut front = MAGIC.to_vec();
        put_u32(&mut front, manifest::format_version(manifest));
        put_u32(
            &mut front,
            u32::try_from(manifest.len()).expect("a manifest is at most 64 MiB long"),
        );
        front.extend_from_slice(manifest);
        Self {
            front: front.into(),
            snapshot,
        }
    }

    /// The length of the backup.
    pub fn bytes(&self) -> u64 {
        (self.front.len() as u64 + self.snapshot.bytes()).next_multiple_of(PAGE_BYTES)
    }

    /// Reads up to `bytes_max` bytes at `offset`, blocking the thread. Returns no bytes at the end.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let front = self.front.len() as u64;
        if offset < front {
            let rest = self.front.slice(offset as usize..);
            return Ok(rest.slice(..rest.len().min(bytes_max)));
        }
        let mut inside = offset - front;
        for (number, file) in self.snapshot.files().iter().enumerate() {
            if inside < file.bytes {
                return self.snapshot.read(number, inside, bytes_max);
            }
            inside -= file.bytes;
        }
        let zeros = self.bytes().saturating_sub(offset).min(bytes_max as u64);
        Ok(vec![0; zeros as usize].into())
    }
}

/// A backup that is being read.
pub struct Archive<R> {
    pub(super) manifest: Manifest,
    pub(super) rest: R,
    pub(super) paging: Option<Arc<PagingBudget>>,
}

/// Overrides that are applied when a backup is restored as a new cluster.
#[derive(Clone, Debug)]
pub struct RestoreOverrides {
    /// The start of the new cluster's log. The whole backup counts as applied at this entry.
    pub applied: (LogIndex, Term),
    /// The membership, as encoded by the consensus layer.
    pub membership: Bytes,
    /// Added to the revision, so that clients never see a known revision with different data.
    pub revisions_more: u64,
    /// Whether to mark all revisions of the backup as compacted, which forces older watches to restart.
    pub mark_compacted: bool,
}

impl<R: Read> Archive<R> {
    /// Reads the header and the manifest of a backup.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] or [`StorageError::Newer`] when this release cannot read it.
    pub fn open(mut from: R) -> Result<Self, StorageError> {
        let mut prelude = [0; PRELUDE_BYTES];
        from.read_exact(&mut prelude)
            .map_err(|error| damaged(format!("failed to read the {PRELUDE_BYTES}-byte header: {error}")))?;
        let mut fields = FieldReader(&prelude);
        if fields.take(MAGIC.len()) != Some(MAGIC) {
            return Err(damaged("not an Almadia backup"));
        }
        let (version, len) = (fields.u32().unwrap_or(0), fields.u32().unwrap_or(0));
        if version == 0 {
            return Err(damaged("the format version is missing"));
        }
        if version > FORMAT_VERSION {
            return Err(StorageError::Newer {
                name: NAME.to_owned(),
                version,
                known: FORMAT_VERSION,
            });
        }
        if u64::from(len) > MANIFEST_BYTES_MAX {
            return Err(damaged(format!("the manifest is too large ({len} bytes)")));
        }
        let mut manifest = Vec::new();
        let read = from.by_ref().take(u64::from(len)).read_to_end(&mut manifest);
        if read.map_err(|error| damaged(error.to_string()))? < len as usize {
            return Err(damaged("the file is truncated within its manifest"));
        }
        let manifest = Manifest::decode(&manifest, NAME)?;
        Ok(Self {
            manifest,
            rest: from,
            paging: None,
        })
    }

    /// Sets the memory budget for the store that [`Archive::unpack`] builds.
    #[must_use]
    pub fn paged(self, paging: Arc<PagingBudget>) -> Self {
        Self {
            paging: Some(paging),
            ..self
        }
    }

    /// The revision of the backup.
    pub fn revision(&self) -> Revision {
        Revision(self.manifest.revision)
    }

    /// The backup as a view without keys: its revisions, log time, journal, leases, users and other tables.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when a table cannot be decoded.
    pub fn tables(&self) -> Result<View, StorageError> {
        inspect::tables(&self.manifest)
    }

    /// Iterates over all records in revision order, one block at a time, including tombstones and superseded versions.
    /// The last record of a key is its current state. The backup is verified only once the iterator ends without error.
    pub fn records(self) -> impl Iterator<Item = Result<Record, StorageError>> {
        ArchiveRecords::new(self.rest, &self.manifest.segments)
    }

    /// Verifies and summarizes the backup, holding one segment in memory at a time. The hash is computed at
    /// `hash_revision`, by default the latest. The caller must check that revision against the summary.
    ///
    /// # Errors
    /// Fails if the backup is corrupt.
    pub fn inspect(mut self, hash_revision: Option<Revision>) -> Result<Summary, StorageError> {
        let mut inspection = BackupInspector::new(&self.manifest, hash_revision)?;
        for segment in &self.manifest.segments {
            let mut bytes = Vec::new();
            let read = self.rest.by_ref().take(segment.bytes).read_to_end(&mut bytes);
            read.map_err(|error| damaged(format!("failed to read {}: {error}", segment.name())))?;
            inspection.add_segment(segment, bytes)?;
        }
        check_end(&mut self.rest)?;
        Ok(inspection.finish())
    }

    /// Verifies the backup and unpacks it into an empty directory. `beginning` configures a new cluster; without it the
    /// state is unchanged. Calls `progress` with the number of bytes written.
    ///
    /// # Errors
    /// Fails on corruption, a non-empty directory or a disk error. The directory is then unusable.
    pub fn unpack(
        mut self,
        disk: Arc<dyn Disk>,
        options: super::Options,
        beginning: Option<RestoreOverrides>,
        mut progress: impl FnMut(u64),
    ) -> Result<Store, StorageError> {
        if let Some(beginning) = beginning {
            beginning.change(&mut self.manifest)?;
        }
        let mut disk_store = DiskStore::open_empty(&disk, options, self.paging.as_ref())?;
        let mut sink = SnapshotSink::begin(disk, &self.manifest.encode())?;
        let mut piece = vec![0; PIECE_BYTES];
        while let Some((file, offset)) = sink.next() {
            let left = sink.files()[file].bytes - offset;
            let wanted = left.min(PIECE_BYTES as u64) as usize;
            self.rest.read_exact(&mut piece[..wanted]).map_err(|error| {
                damaged(format!(
                    "failed to read {} completely: {error}",
                    sink.files()[file].name
                ))
            })?;
            sink.write(file, offset, &piece[..wanted])?;
            progress(wanted as u64);
        }
        check_end(&mut self.rest)?;
        sink.finish(&mut disk_store)
    }
}

impl DiskStore {
    pub(super) fn open_empty(
        disk: &Arc<dyn Disk>,
        options: super::Options,
        paging: Option<&Arc<PagingBudget>>,
    ) -> Result<Self, StorageError> {
        let (disk_store, _) = Self::open_paged(Arc::clone(disk), options, paging)?;
        if disk_store.checkpointed().0 != LogIndex(0) || disk_store.segment_count() > 0 {
            return Err(StorageError::Transfer(
                "the data directory already contains a store".to_owned(),
            ));
        }
        Ok(disk_store)
    }
}

impl RestoreOverrides {
    pub(super) fn change(self, manifest: &mut Manifest) -> Result<(), StorageError> {
        let more = i64::try_from(self.revisions_more).ok();
        manifest.revision = more
            .and_then(|more| manifest.revision.checked_add(more))
            .ok_or_else(|| StorageError::Transfer("the revision bump is too large".to_owned()))?;
        if self.mark_compacted {
            manifest.compacted = manifest.revision;
        }
        manifest.applied = self.applied;
        manifest.membership = self.membership;
        Ok(())
    }
}

/// Verifies that only zero padding follows the last segment.
pub(super) fn check_end(rest: &mut impl Read) -> Result<(), StorageError> {
    let mut end = Vec::new();
    let read = rest.take(PAGE_BYTES).read_to_end(&mut end);
    read.map_err(|error| damaged(error.to_string()))?;
    if end.len() as u64 == PAGE_BYTES || end.iter().any(|byte| *byte != 0) {
        return Err(damaged("unexpected data after the last segment"));
    }
    Ok(())
}

pub(super) fn damaged(why: impl Into<String>) -> StorageError {
    Damage::new(NAME, why).into()
}
