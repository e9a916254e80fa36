//! Computes what `etcdutl snapshot status` reports about the database file itself.

use super::{EtcdSnapshot, META, ReadError, STORAGE_VERSION};
use std::io::{Read, Seek};

/// The properties of a database file that do not follow from the store in it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileStatus {
    /// The CRC32C of each bucket's name, keys and values, in order.
    pub hash: u32,
    /// Bytes up to the last allocated page.
    pub bytes: u64,
    /// The storage version, which is empty before etcd 3.6.
    pub storage_version: String,
}

impl<F: Read + Seek> EtcdSnapshot<F> {
    /// Reads every bucket.
    ///
    /// # Errors
    /// As [`EtcdSnapshot::open`].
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
