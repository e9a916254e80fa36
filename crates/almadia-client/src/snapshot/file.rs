//! Reads a snapshot file to its end and checks the SHA-256 there.
//!
//! It does not interpret the content.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256, digest};

use almadia_store::Paging;
use almadia_store::disk::{Archive, KeeperError};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::error::CommandError;

/// The length of the SHA-256 at the end.
const DIGEST_BYTES: u64 = 32;

/// etcd's snapshot is its database file, with a magic number at byte 16.
const ETCD_MARK_AT: std::ops::Range<usize> = 16..20;
const ETCD_MARK: [u8; 4] = 0xed0c_daed_u32.to_le_bytes();

/// A snapshot file that is open for reading.
pub struct SnapshotFile {
    content: std::io::Take<BufReader<File>>,
    sum: Context,
    /// Its length without the SHA-256.
    bytes: u64,
}

impl SnapshotFile {
    /// Begins to read the backup. Unpacking it keeps only the keys in memory.
    pub fn archive(&mut self) -> Result<Archive<&mut Self>, KeeperError> {
        const RUN_BYTES: u64 = 8 << 20;
        // Each segment is an open file. If the limit stays too low, opening one reports that.
        let mut files = getrlimit(Resource::Nofile);
        files.current = files.maximum;
        let _ = setrlimit(Resource::Nofile, files);
        Ok(Archive::open(self)?.paged(Paging::eager(RUN_BYTES)))
    }

    /// Opens a file from `almadia snapshot save` or `etcdctl snapshot save`.
    pub fn open(path: &Path) -> Result<Self, CommandError> {
        let cannot =
            |error: std::io::Error| CommandError::failed(format!("cannot read {}: {error}", path.display()));
        let file = File::open(path).map_err(cannot)?;
        let len = file.metadata().map_err(cannot)?.len();
        let bytes = len.checked_sub(DIGEST_BYTES).ok_or_else(|| {
            CommandError::failed(format!(
                "{} is {len} bytes long, too short for a snapshot",
                path.display()
            ))
        })?;
        let mut content = BufReader::new(file);
        if content.fill_buf().map_err(cannot)?.get(ETCD_MARK_AT) == Some(&ETCD_MARK) {
            return Err(CommandError::failed(format!(
                "{} is a snapshot of etcd, which Almadia cannot read; bring the keys over from a running etcd: \
                 etcdctl make-mirror",
                path.display()
            )));
        }
        Ok(Self {
            content: content.take(bytes),
            sum: Context::new(&SHA256),
            bytes,
        })
    }

    /// Its length without the SHA-256.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads the rest and compares the SHA-256; returns it in hexadecimal.
    pub fn check(mut self) -> Result<String, CommandError> {
        let failed = |why: String| CommandError::failed(format!("the snapshot cannot be used: {why}"));
        std::io::copy(&mut self, &mut std::io::sink()).map_err(|error| failed(error.to_string()))?;
        let mut wanted = [0; DIGEST_BYTES as usize];
        let read = self.content.get_mut().read_exact(&mut wanted);
        read.map_err(|error| failed(error.to_string()))?;
        let sum = self.sum.finish();
        if *sum.as_ref() != wanted {
            return Err(failed(
                "its SHA-256 does not match: it was cut or changed after it was saved \
                 (--skip-hash-check for a file without one)"
                    .to_owned(),
            ));
        }
        Ok(sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

impl Read for SnapshotFile {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let read = self.content.read(into)?;
        self.sum.update(&into[..read]);
        Ok(read)
    }
}

/// The first eight bytes of the SHA-256 as a number: the source of the IDs of a restored cluster.
pub fn short_digest(bytes: &[u8]) -> u64 {
    let sum = digest(&SHA256, bytes);
    let first = sum.as_ref()[..8].try_into().expect("a SHA-256 is 32 bytes long");
    u64::from_be_bytes(first)
}
