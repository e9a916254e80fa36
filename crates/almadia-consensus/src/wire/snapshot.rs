//! Encodes the snapshot lane's messages: header, file chunks, end marker and acknowledgements.

use super::{BadFrame, WireVote};
use bytes::Bytes;
use prost::Message;

/// A frame from the leader to the snapshot's receiver.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotFrame {
    #[prost(oneof = "FrameKind", tags = "1, 2, 3, 4")]
    pub kind: Option<FrameKind>,
}

/// The frames in order: one header, the rest of the manifest, any number of chunks, one end marker.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum FrameKind {
    #[prost(message, tag = "1")]
    Header(SnapshotHeader),
    #[prost(message, tag = "2")]
    Chunk(Chunk),
    /// All chunks were sent.
    #[prost(bool, tag = "3")]
    End(bool),
    /// A continuation of the manifest in the header.
    #[prost(bytes = "bytes", tag = "4")]
    Manifest(Bytes),
}

/// The first frame of a snapshot, with the sender's vote and the store's manifest.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotHeader {
    #[prost(message, required, tag = "1")]
    pub vote: WireVote,
    /// The beginning of the store's manifest: positions, membership, leases, files with sizes and checksums.
    #[prost(bytes = "bytes", tag = "2")]
    pub manifest: Bytes,
    /// Number of manifest bytes still to follow. With many leases, a manifest exceeds the frame size.
    #[prost(uint64, tag = "3")]
    pub manifest_left: u64,
}

/// A chunk of a file listed in the manifest.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Chunk {
    /// Zero-based index of the file in the manifest.
    #[prost(uint32, tag = "1")]
    pub file: u32,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

/// The receiver's response to the header (where to resume) or to the end marker (the result).
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotAck {
    #[prost(oneof = "SnapshotAckKind", tags = "1, 2, 3")]
    pub kind: Option<SnapshotAckKind>,
    /// With [`SnapshotAckKind::ResumeAt`], the number of bytes already received for each file. Earlier releases neither
    /// send nor read this field, and a receiver ignores duplicate bytes.
    #[prost(uint64, repeated, tag = "4")]
    pub received: Vec<u64>,
    /// With [`SnapshotAckKind::Failed`], the space available for a snapshot if the receiver lacks disk space.
    #[prost(uint64, optional, tag = "5")]
    pub available_bytes: Option<u64>,
}

impl From<SnapshotAckKind> for SnapshotAck {
    fn from(kind: SnapshotAckKind) -> Self {
        Self {
            kind: Some(kind),
            ..Self::default()
        }
    }
}

/// The receiver's responses.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum SnapshotAckKind {
    /// Resume with this file at this offset: the receiver has all bytes before it.
    #[prost(message, tag = "1")]
    ResumeAt(FileOffset),
    /// The snapshot was installed, or the receiver has a higher vote.
    #[prost(message, tag = "2")]
    Done(WireVote),
    /// The snapshot was rejected, for this reason.
    #[prost(string, tag = "3")]
    Failed(String),
}

/// A position in the sequence of files.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FileOffset {
    #[prost(uint32, tag = "1")]
    pub file: u32,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// Decodes a message.
///
/// # Errors
/// [`BadFrame`] if the bytes are malformed.
pub fn decode<M: Message + Default>(frame: Bytes) -> Result<M, BadFrame> {
    M::decode(frame).map_err(|error| BadFrame {
        lane: "snapshot",
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn golden_bytes() {
        let chunk = Chunk {
            file: 1,
            offset: 300,
            data: Bytes::from_static(b"d"),
        };
        let part = SnapshotFrame {
            kind: Some(FrameKind::Chunk(chunk)),
        };
        assert_eq!(part.encode_to_vec(), b"\x12\x08\x08\x01\x10\xac\x02\x1a\x01d");
    }

    proptest! {
        #[test]
        fn decode_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode::<SnapshotFrame>(bytes.clone().into());
            let _ = decode::<SnapshotAck>(bytes.into());
        }
    }
}
