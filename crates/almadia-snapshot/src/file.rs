//! Opens a snapshot file of either format, checks its SHA-256, and unpacks it.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Take};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use almadia_command::Revision;
use almadia_disk::Disk;
use almadia_store::disk::{Archive, ForeignState, Options, RestoreOverrides, StorageError, Summary};
use almadia_store::{PagingBudget, Store};
use aws_lc_rs::digest::{Context, SHA256, digest};

use crate::etcd::{EtcdSnapshot, FileStatus, ReadError, is_bbolt};
use crate::input::open_snapshot;
use crate::packing::unpacked;

/// The length of the SHA-256 at the end.
const DIGEST_BYTES: u64 = 32;

/// Without its SHA-256, the length of a snapshot is a multiple of this.
const SECTOR_BYTES: u64 = 512;

/// The read buffer size, which also limits the values that unpacking keeps in memory.
const BUFFER_BYTES: usize = 8 << 20;
pub(crate) const WRONG_DIGEST: &str = "SHA-256 does not match: the file was truncated or modified after it was saved; use another copy of the snapshot";

/// A snapshot file that is open for reading.
#[non_exhaustive]
pub struct SnapshotFile {
    /// The file length without the SHA-256.
    pub bytes: u64,
    /// The SHA-256 in hexadecimal, if the file has one and it was verified.
    pub digest: Option<String>,
    content: SnapshotContent,
}

enum SnapshotContent {
    Almadia(Archive<Take<File>>),
    Etcd(EtcdSnapshot<File>, ForeignState),
}

/// What the length and the first bytes of a file reveal.
#[derive(Clone, Copy)]
pub(crate) struct FileShape {
    /// The length without the SHA-256.
    pub bytes: u64,
    pub is_etcd: bool,
    /// Only the database in etcd's data directory has no SHA-256.
    pub has_digest: bool,
}

/// An error from opening a snapshot file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file is missing, or reading it failed.
    #[error("cannot read {}: {cause}", path.display())]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The file is not a complete snapshot, or cannot be decompressed.
    #[error("{}: {reason}", path.display())]
    Unusable {
        /// The path of the file.
        path: PathBuf,
        /// A description of the problem, with advice.
        reason: String,
    },
}

/// How much of a snapshot has been unpacked. The first report has `done` 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnpackProgress {
    /// The amount unpacked so far.
    pub done: u64,
    /// The total amount to unpack.
    pub total: u64,
    /// Whether the numbers count bytes, as for Almadia's format, or changes to keys, as for etcd's.
    pub counts_bytes: bool,
}

impl SnapshotFile {
    /// Opens a file from `almadia snapshot save`, from `etcdctl snapshot save`, or from etcd's data directory.
    pub fn open(path: &Path, checks_digest: bool) -> Result<Self, FileError> {
        Self::open_near(path, checks_digest, &std::env::temp_dir())
    }

    /// Like [`Self::open`], but decompresses into `scratch` or, if that is not writable, into `TMPDIR` or next to the
    /// file.
    pub fn open_near(path: &Path, checks_digest: bool, scratch: &Path) -> Result<Self, FileError> {
        let unusable = |why: &dyn Display| FileError::Unusable {
            path: path.to_owned(),
            reason: why.to_string(),
        };
        let cannot = |cause| FileError::Unreadable {
            path: path.to_owned(),
            cause,
        };
        if path.is_dir() {
            return Err(unusable(
                &"is a directory; specify a snapshot file, or member/snap/db of a stopped etcd",
            ));
        }
        let (temporary, beside) = (std::env::temp_dir(), path.with_file_name("."));
        let file = open_snapshot(path, scratch).map_err(cannot)?;
        let file = unpacked(file, &[scratch, &temporary, &beside]).map_err(|why| unusable(&why))?;
        let FileShape {
            bytes,
            is_etcd,
            has_digest,
        } = FileShape::of(&file).map_err(cannot)?;
        let digest = (checks_digest && has_digest)
            .then(|| matching_digest(&file, bytes))
            .transpose()
            .map_err(cannot)?;
        let content = if is_etcd {
            let (snapshot, state) = EtcdSnapshot::open(file).map_err(|error| unusable(&error))?;
            SnapshotContent::Etcd(snapshot, state)
        } else {
            SnapshotContent::Almadia(Archive::open(file.take(bytes)).map_err(|error| unusable(&error))?)
        };
        // After the content's own errors, which say more.
        let digest = digest
            .map(|digest| digest.ok_or_else(|| unusable(&WRONG_DIGEST)))
            .transpose()?;
        Ok(Self {
            bytes,
            digest,
            content,
        })
    }

    /// Returns the status that etcdutl would report, or `None` for a file in Almadia's format.
    pub fn etcd_status(&mut self) -> Result<Option<FileStatus>, ReadError> {
        match &mut self.content {
            SnapshotContent::Almadia(_) => Ok(None),
            SnapshotContent::Etcd(snapshot, _) => snapshot.file_status().map(Some),
        }
    }

    /// Verifies and summarizes the snapshot without writing. Hashes at `hash_revision`, by default the latest.
    pub fn inspect(self, hash_revision: Option<Revision>) -> Result<Summary, StorageError> {
        match self.content {
            SnapshotContent::Almadia(archive) => archive.inspect(hash_revision),
            SnapshotContent::Etcd(mut snapshot, state) => {
                let records = snapshot
                    .records()
                    .map_err(|error| StorageError::Transfer(error.to_string()))?;
                state.inspect(hash_revision, records)
            }
        }
    }

    /// Returns the format's name, as used by `--format`.
    pub fn format(&self) -> &'static str {
        match self.content {
            SnapshotContent::Almadia(_) => "almadia",
            SnapshotContent::Etcd(..) => "etcd",
        }
    }

    /// Returns the revision of the snapshot.
    pub fn revision(&self) -> Revision {
        match &self.content {
            SnapshotContent::Almadia(archive) => archive.revision(),
            SnapshotContent::Etcd(_, state) => state.revision,
        }
    }

    /// Unpacks the snapshot into an empty directory, keeping only the keys in memory.
    pub fn unpack(
        self,
        disk: &Arc<dyn Disk>,
        options: Options,
        beginning: Option<RestoreOverrides>,
        mut progress: impl FnMut(UnpackProgress),
    ) -> Result<Store, StorageError> {
        raise_open_files_limit();
        let paging = PagingBudget::eager(BUFFER_BYTES as u64);
        let (total, counts_bytes) = match &self.content {
            SnapshotContent::Almadia(_) => (self.bytes, true),
            SnapshotContent::Etcd(snapshot, _) => (snapshot.changes(), false),
        };
        let mut done = 0;
        let mut advance = |step| {
            done += step;
            progress(UnpackProgress {
                done,
                total,
                counts_bytes,
            });
        };
        advance(0);
        match self.content {
            SnapshotContent::Almadia(archive) => {
                archive
                    .paged(paging)
                    .unpack(disk.clone(), options, beginning, advance)
            }
            SnapshotContent::Etcd(mut snapshot, state) => {
                let quotas = snapshot.quotas().to_vec();
                let records = snapshot
                    .records()
                    .map_err(|error| StorageError::Transfer(error.to_string()))?
                    .inspect(|_| advance(1));
                state.unpack_with_quotas(disk, options, &paging, beginning, &quotas, records)
            }
        }
    }
}

impl FileShape {
    /// Examines a file, and rewinds it.
    pub(crate) fn of(mut file: &File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        let bytes = if len.is_multiple_of(SECTOR_BYTES) {
            len
        } else {
            len.saturating_sub(DIGEST_BYTES)
        };
        file.rewind()?;
        let is_etcd = is_bbolt(BufReader::new(file).fill_buf()?);
        file.rewind()?;
        Ok(Self {
            bytes,
            is_etcd,
            has_digest: bytes < len || !is_etcd,
        })
    }
}

/// Raises the open file limit, because each segment needs a descriptor. A failure surfaces when a segment is opened.
pub fn raise_open_files_limit() {
    let _ = almadia_disk::raise_open_files_limit();
}

/// Returns the SHA-256 of the first `bytes` bytes if it matches the file's trailing digest.
/// It leaves the file's position alone, so another thread can read meanwhile.
pub(crate) fn matching_digest(file: &File, bytes: u64) -> io::Result<Option<String>> {
    if file.metadata()?.len() < bytes + DIGEST_BYTES {
        return Ok(None);
    }
    let wanted = stored_digest(file, bytes)?;
    Ok((computed_digest(file, bytes)? == wanted)
        .then(|| wanted.iter().map(|byte| format!("{byte:02x}")).collect()))
}

/// Reads the SHA-256 that follows the first `bytes` bytes.
pub(crate) fn stored_digest(file: &File, bytes: u64) -> io::Result<[u8; DIGEST_BYTES as usize]> {
    let mut digest = [0; DIGEST_BYTES as usize];
    file.read_exact_at(&mut digest, bytes).map(|()| digest)
}

/// Computes the SHA-256 of the first `bytes` bytes.
pub(crate) fn computed_digest(file: &File, bytes: u64) -> io::Result<[u8; DIGEST_BYTES as usize]> {
    let (mut sum, mut buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
    for offset in (0..bytes).step_by(BUFFER_BYTES) {
        let piece = &mut buffer[..(bytes - offset).min(BUFFER_BYTES as u64) as usize];
        file.read_exact_at(piece, offset)?;
        sum.update(piece);
    }
    Ok(sum
        .finish()
        .as_ref()
        .try_into()
        .expect("a SHA-256 is 32 bytes long"))
}

/// Returns the first eight bytes of the SHA-256 as an integer. Used to derive the IDs of a restored cluster.
pub fn short_digest(bytes: &[u8]) -> u64 {
    let sum = digest(&SHA256, bytes);
    let first = sum.as_ref()[..8].try_into().expect("a SHA-256 is 32 bytes long");
    u64::from_be_bytes(first)
}
