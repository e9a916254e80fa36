//! Persists a member's bootstrap promises in the file `FOUNDING`.
//!
//! The file is replaced as a whole, like `IDENT`. It exists only until the member belongs to a cluster.

use super::ballot::Acceptor;
use super::message::AcceptorBytes;
use almadia_disk::{Disk, DiskError};
use almadia_identity::FOUNDING_FILE;
use prost::Message;

const BOOTSTRAP_TEMPORARY: &str = "FOUNDING.new";

const MAGIC: [u8; 8] = *b"ALMFOUND";
const CHECKSUM_BYTES: usize = 4;

/// Maximum file size, far more than 9 members with all their URLs need.
const BOOTSTRAP_BYTES_MAX: u64 = 1024 * 1024;

/// An error from loading or saving the acceptor state.
#[derive(Debug, thiserror::Error)]
pub enum AcceptorStorageError {
    /// The disk failed.
    #[error("failed to persist the bootstrap state: {0}")]
    Disk(#[from] DiskError),
    /// The file is corrupt.
    #[error(
        "the bootstrap state file {FOUNDING_FILE} is corrupt. This member has not joined a cluster yet: \
         empty its data directory and restart it"
    )]
    Damaged,
}

impl Acceptor {
    /// Loads the acceptor state, or returns the default state if the file does not exist.
    ///
    /// # Errors
    /// [`AcceptorStorageError`] if the file is unreadable or corrupt.
    pub fn load(disk: &dyn Disk) -> Result<Self, AcceptorStorageError> {
        if !has(disk, FOUNDING_FILE)? {
            return Ok(Self::default());
        }
        let file = disk.open(FOUNDING_FILE)?;
        let len = file.len()?;
        if len > BOOTSTRAP_BYTES_MAX {
            return Err(AcceptorStorageError::Damaged);
        }
        let mut bytes = vec![0; usize::try_from(len).expect("checked against a bound that fits")];
        file.read_at(0, &mut bytes)?;
        decode(&bytes).ok_or(AcceptorStorageError::Damaged)
    }

    /// Replaces the file atomically and durably.
    ///
    /// # Errors
    /// Returns a disk error, in which case the old file is intact.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), AcceptorStorageError> {
        if has(disk, BOOTSTRAP_TEMPORARY)? {
            disk.remove(BOOTSTRAP_TEMPORARY)?; // left by a crash before the rename
        }
        let file = disk.create(BOOTSTRAP_TEMPORARY)?;
        file.write_at(0, &encode(self))?;
        file.sync_all()?;
        disk.rename(BOOTSTRAP_TEMPORARY, FOUNDING_FILE)?;
        disk.sync_dir("")?;
        Ok(())
    }

    /// Removes the file once the member belongs to a cluster. If it reappears after a power loss, it is removed again.
    ///
    /// # Errors
    /// Returns any disk error.
    pub fn forget(disk: &dyn Disk) -> Result<(), AcceptorStorageError> {
        for name in [BOOTSTRAP_TEMPORARY, FOUNDING_FILE] {
            if has(disk, name)? {
                disk.remove(name)?;
            }
        }
        Ok(())
    }
}

fn has(disk: &dyn Disk, name: &str) -> Result<bool, DiskError> {
    Ok(disk.list("")?.iter().any(|found| found == name))
}

fn encode(acceptor: &Acceptor) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(AcceptorBytes::from(acceptor).encode_to_vec());
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend(checksum.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Acceptor> {
    let (content, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
    let body = content.strip_prefix(&MAGIC)?;
    if crc32c::crc32c(content).to_le_bytes() != checksum {
        return None;
    }
    AcceptorBytes::decode(body).ok().map(Acceptor::from)
}
