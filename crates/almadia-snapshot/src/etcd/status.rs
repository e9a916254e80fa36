//! Computes what `etcdutl snapshot status` reports about the database file itself.

use super::{EtcdSnapshot, META, ReadError, STORAGE_VERSION};
use std::io::{Read, Seek};

/// File-level properties of an etcd database, which cannot be derived from its logical contents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileStatus {
    /// The CRC32C of each bucket's name, keys and values, in order.
    pub hash: u32,
    /// The file size up to the last allocated page.
    pub bytes: u64,
    /// The storage version, which is empty before etcd 3.6.
    pub storage_version: String,
}

impl<F: Read + Seek> EtcdSnapshot<F> {
    /// Computes the file status by reading every bucket.
    ///
    /// # Errors
    /// See [`EtcdSnapshot::open`].
    pub fn file_status(&mut self) -> Result<FileStatus, ReadError> {
        let (mut hash, mut storage_version) = (0, String::new());
        for name in self.reader.bucket_names()? {
            hash = crc32c::crc32c_append(hash, name.as_bytes());
            for entry in self.reader.bucket(&name)?.into_iter().flatten() {
                let entry = entry?;
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &entry.key), &entry.value);
                if name == META && entry.key == STORAGE_VERSION {
                    storage_version = String::from_utf8_lossy(&entry.value).into_owned();
                }
            }
        }
        Ok(FileStatus {
            hash,
            bytes: self.reader.bytes(),
            storage_version,
        })
    }
}
