//! Identifies the sending process in a hello trailer that older releases ignore.

use super::{NO_PURPOSE, trailer};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Distinguishes processes that have the same member ID because a data directory was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct PeerProcess {
    /// A random number that changes at each start.
    pub id: u64,
    /// A checksum of the advertised peer URLs, which a restart does not change.
    pub location: u32,
}

impl PeerProcess {
    /// Creates the identifier of a process that advertises `peer_urls`.
    pub fn new(id: u64, peer_urls: &[String]) -> Self {
        let location = crc32c::crc32c(peer_urls.join(",").as_bytes());
        Self { id, location }
    }

    /// Extracts the sending process from an encoded hello. Returns `None` if the sender runs an older release.
    pub fn of(hello: &[u8]) -> Option<Self> {
        let mut bytes = trailer(hello)?.get(1..)?;
        Some(Self {
            id: bytes.try_get_u64_le().ok()?,
            location: bytes.try_get_u32_le().ok()?,
        })
    }

    /// Appends this process identifier to an encoded hello.
    pub fn append_to(self, hello: Bytes) -> Bytes {
        let mut bytes = BytesMut::from(hello);
        if trailer(&bytes).is_some_and(<[u8]>::is_empty) {
            bytes.put_u8(NO_PURPOSE);
        }
        bytes.put_u64_le(self.id);
        bytes.put_u32_le(self.location);
        bytes.freeze()
    }
}
