//! Reads the records of a snapshot of either format repeatedly, without unpacking a store.
//!
//! The SHA-256 takes longer than a pass over the records, so another thread computes it meanwhile.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Take};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use almadia_command::Revision;
use almadia_store::Record;
use almadia_store::disk::{Archive, ForeignState};

use crate::etcd::EtcdSnapshot;
use crate::file::{FileShape, WRONG_DIGEST, computed_digest, matching_digest, stored_digest};
use crate::packing::unpacked;

/// A snapshot that is open for reading. Each error is worded to follow the name of the file.
pub struct SnapshotReader {
    /// The revision of the snapshot.
    pub revision: Revision,
    /// The oldest revision whose state the snapshot has, or 0 if nothing is compacted.
    pub compacted: Revision,
    /// The cluster time of the snapshot, or 0 if it is unknown.
    pub time_ms: u64,
    /// The identifier that a cluster shares with those restored from it, or 0 if it is unknown.
    pub lineage: u64,
    /// Whether the file has a SHA-256. The database in etcd's data directory has none.
    pub has_digest: bool,
    file: Arc<File>,
    /// The length without the SHA-256.
    bytes: u64,
    content: ReaderContent,
    /// The result of the SHA-256 check, once it is known.
    verdict: Arc<OnceLock<Result<(), String>>>,
}

enum ReaderContent {
    Almadia,
    Etcd(Box<(EtcdSnapshot<File>, ForeignState)>),
}

type Records<'a> = Box<dyn Iterator<Item = Result<Record, String>> + 'a>;

impl SnapshotReader {
    /// Opens a snapshot or an etcd database. A compressed one is unpacked into an unnamed file in `scratch`.
    pub fn open(file: File, scratch: &Path) -> Result<Self, String> {
        let file = unpacked(file, &[scratch])?;
        let shape = FileShape::of(&file).map_err(unreadable)?;
        let copy = Arc::new(file.try_clone().map_err(unreadable)?);
        let verdict = Arc::new(OnceLock::new());
        let (shared, checked) = (Arc::clone(&verdict), Arc::clone(&copy));
        let check = move || drop(shared.set(check_digest(&checked, shape)));
        std::thread::Builder::new().spawn(check).map_err(unreadable)?;
        let (revision, compacted, time_ms, lineage, content) = if shape.is_etcd {
            let (snapshot, state) = EtcdSnapshot::open(file).map_err(describe)?;
            (
                state.revision,
                state.compacted,
                0,
                0,
                ReaderContent::Etcd(Box::new((snapshot, state))),
            )
        } else {
            let tables = open_archive(&file, shape.bytes)?.tables().map_err(describe)?;
            (
                tables.revision(),
                tables.compacted(),
                tables.time_ms(),
                tables.lineage(),
                ReaderContent::Almadia,
            )
        };
        Ok(Self {
            revision,
            compacted,
            time_ms,
            lineage,
            has_digest: shape.has_digest,
            file: copy,
            bytes: shape.bytes,
            content,
            verdict,
        })
    }

    /// Identifies the content by the first eight bytes of its SHA-256. A file that stores none is read in full.
    pub fn fingerprint(&self) -> Result<u64, String> {
        let digest = if self.has_digest {
            stored_digest
        } else {
            computed_digest
        };
        let digest = digest(&self.file, self.bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => WRONG_DIGEST.to_owned(),
            _ => unreadable(error),
        })?;
        Ok(u64::from_be_bytes(digest.as_chunks().0[0]))
    }

    /// The leases, users and alarms of a snapshot in etcd's format.
    pub fn etcd_state(&self) -> Option<&ForeignState> {
        match &self.content {
            ReaderContent::Almadia => None,
            ReaderContent::Etcd(content) => Some(&content.1),
        }
    }

    /// Iterates over all versions and tombstones in revision order. They are verified once it ends without an error.
    pub fn records(&mut self) -> Result<impl Iterator<Item = Result<Record, String>>, String> {
        let records: Records<'_> = match &mut self.content {
            ReaderContent::Almadia => Box::new(
                open_archive(&self.file, self.bytes)?
                    .records()
                    .map(|record| record.map_err(describe)),
            ),
            ReaderContent::Etcd(content) => Box::new(
                content
                    .0
                    .records()
                    .map_err(describe)?
                    .map(|record| record.map_err(describe)),
            ),
        };
        let verdict = std::iter::once(&self.verdict).filter_map(|verdict| verdict.wait().clone().err());
        Ok(records.chain(verdict.map(Err)))
    }
}

fn open_archive(mut file: &File, bytes: u64) -> Result<Archive<BufReader<Take<&File>>>, String> {
    file.rewind().map_err(unreadable)?;
    Archive::open(BufReader::new(file.take(bytes))).map_err(describe)
}

fn check_digest(file: &File, shape: FileShape) -> Result<(), String> {
    if shape.has_digest && matching_digest(file, shape.bytes).map_err(unreadable)?.is_none() {
        return Err(WRONG_DIGEST.to_owned());
    }
    Ok(())
}

fn describe(error: impl ToString) -> String {
    error.to_string()
}

fn unreadable(error: io::Error) -> String {
    format!("cannot read the file: {error}")
}
