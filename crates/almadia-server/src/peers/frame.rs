//! Reads and writes frames, each with a little-endian length, a CRC-32C and a payload.
//!
//! Lengths are checked against the limit before use, and a payload is returned only if its checksum matches.

use almadia_consensus::FRAME_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The size of the header, which holds the length and checksum.
pub(super) const HEADER_BYTES: usize = 8;

/// Buffer space for one read, so that many small frames cost one system call.
const READ_BYTES: usize = 64 * 1024;

/// Maximum growth factor of the buffer for a long frame. A sender that announces a large frame but sends little uses
/// little memory, and a frame is copied at most three times.
const GROWTH: usize = 4;

/// An error from reading or writing a frame.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    /// An I/O error occurred on the connection.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The frame exceeds the maximum length.
    #[error("frame of {len} bytes exceeds the limit of {max} bytes")]
    TooLong {
        /// The announced length.
        len: usize,
        /// The maximum frame length.
        max: usize,
    },
    /// The other side speaks the protocol of a client port.
    #[error("{0}")]
    WrongPort(&'static str),
    /// The checksum does not match.
    #[error("checksum mismatch in a frame of {len} bytes")]
    Checksum {
        /// The frame length.
        len: usize,
    },
}

impl FrameError {
    /// Returns true if the received bytes were invalid or corrupted in transit.
    pub(super) fn is_garbage(&self) -> bool {
        !matches!(self, Self::Io(_))
    }
}

/// Writes a frame's header.
///
/// # Errors
/// [`FrameError::TooLong`] if the peer would reject the frame. This indicates a bug in the sender, but closing the
/// connection is preferable to a panic.
pub(super) fn put_header(buffer: &mut impl BufMut, frame: &[u8]) -> Result<(), FrameError> {
    let (len, max) = (frame.len(), FRAME_BYTES_MAX);
    if len > max {
        return Err(FrameError::TooLong { len, max });
    }
    buffer.put_u32_le(u32::try_from(len).expect("below the limit"));
    buffer.put_u32_le(crc32c::crc32c(frame));
    Ok(())
}

/// Reads exactly one frame, without reading ahead.
pub(super) async fn read_one(reader: &mut (impl AsyncRead + Unpin), max: usize) -> Result<Bytes, FrameError> {
    let mut header = [0; HEADER_BYTES];
    reader.read_exact(&mut header).await?;
    let (len, checksum) = read_header(&header, max).map_err(|error| wrong_port(header).unwrap_or(error))?;
    let mut bytes = vec![0; len];
    reader.read_exact(&mut bytes).await?;
    checked(bytes.into(), checksum)
}

/// A buffered frame reader that minimizes system calls. Frames reference the shared read buffer, so callers must copy
/// long-lived frames to avoid pinning 64 KiB each.
pub(super) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(reader: R) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
        }
    }

    /// Returns the next frame, or `None` if the stream ends at a frame boundary. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            let wanted = match self.buffer.first_chunk::<HEADER_BYTES>() {
                None => HEADER_BYTES,
                Some(header) => {
                    let (len, checksum) = read_header(header, FRAME_BYTES_MAX)?;
                    if self.buffer.len() >= HEADER_BYTES + len {
                        self.buffer.advance(HEADER_BYTES);
                        return checked(self.buffer.split_to(len).freeze(), checksum).map(Some);
                    }
                    HEADER_BYTES + len
                }
            };
            let missing = wanted - self.buffer.len();
            let room = READ_BYTES.max(missing.min(GROWTH * self.buffer.len()));
            self.buffer.reserve(room);
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
                };
            }
        }
    }
}

fn read_header(mut header: &[u8], max: usize) -> Result<(usize, u32), FrameError> {
    let len = header.get_u32_le() as usize;
    let checksum = header.get_u32_le();
    if len > max {
        return Err(FrameError::TooLong { len, max });
    }
    Ok((len, checksum))
}

/// Recognizes HTTP in the first bytes of a connection.
fn wrong_port(header: [u8; HEADER_BYTES]) -> Option<FrameError> {
    match header.first_chunk()? {
        // An HTTP/1 status line, or an HTTP/2 SETTINGS frame.
        b"HTTP" | [0, 0, _, 4] => Some(FrameError::WrongPort(
            "the address responds with HTTP, so it is a client port or belongs to another program; use the member's \
             peer URL (--listen-peer-urls) in --initial-cluster and 'member add'",
        )),
        b"PRI " | b"GET " | b"HEAD" | b"POST" | b"PUT " => Some(FrameError::WrongPort(
            "received an HTTP or gRPC request on the peer port; clients must use --listen-client-urls, and etcd \
             cannot be a peer",
        )),
        _ => None,
    }
}

fn checked(bytes: Bytes, checksum: u32) -> Result<Bytes, FrameError> {
    if crc32c::crc32c(&bytes) != checksum {
        return Err(FrameError::Checksum { len: bytes.len() });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(frames: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for frame in frames {
            put_header(&mut bytes, frame).unwrap();
            bytes.extend(frame);
        }
        bytes
    }

    fn read_all(bytes: &[u8]) -> (Vec<Bytes>, Result<(), FrameError>) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut frames = Vec::new();
        let end = runtime.block_on(async {
            let mut reader = FrameReader::new(bytes);
            while let Some(frame) = reader.next().await? {
                frames.push(frame);
            }
            Ok(())
        });
        (frames, end)
    }

    /// The wire format must stay compatible. These bytes are from version 0.1.
    #[test]
    fn golden_bytes() {
        assert_eq!(
            encoded(&[b"123456789".to_vec()]),
            b"\x09\0\0\0\x83\x92\x06\xe3123456789"
        );
    }

    #[test]
    fn oversized_frame_is_rejected_before_allocation() {
        let (_, end) = read_all(b"\xff\xff\xff\xff....");
        assert!(matches!(end, Err(FrameError::TooLong { .. })));
    }

    #[tokio::test]
    async fn http_is_reported_as_wrong_port() {
        for (mut bytes, cause) in [
            (&b"HTTP/1.1 400 Bad Request"[..], "it is a client port"),
            (b"\0\0\x12\x04\0\0\0\0\0", "it is a client port"),
            (b"PRI * HTTP/2.0", "request on the peer port"),
            (b"SSH-2.0-", "exceeds the limit"),
        ] {
            let error = read_one(&mut bytes, 2048).await.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    /// The header declares 8 MiB, but only ten bytes follow.
    #[test]
    fn buffer_grows_only_with_received_bytes() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let whole = encoded(&[vec![7; FRAME_BYTES_MAX]]);
        let begun = &whole[..HEADER_BYTES + 10];
        let mut reader = FrameReader::new(begun);
        assert!(runtime.block_on(reader.next()).is_err(), "it ends too soon");
        let room = reader.buffer.capacity();
        assert!(room <= 2 * READ_BYTES, "{room} bytes");
        let (frames, end) = read_all(&whole);
        assert!(end.is_ok() && frames[0] == vec![7; FRAME_BYTES_MAX]);
    }

    proptest! {
        #[test]
        fn frames_round_trip(frames in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..20)) {
            let (read, end) = read_all(&encoded(&frames));
            prop_assert!(end.is_ok());
            prop_assert_eq!(read, frames);
        }

        /// Frames before a corrupted byte are delivered intact, and no later frame is delivered.
        #[test]
        fn corruption_is_detected(
            frames in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..50), 1..8),
            at in any::<usize>(),
            change in 1u8..,
        ) {
            let mut bytes = encoded(&frames);
            let at = at % bytes.len();
            bytes[at] ^= change;
            let (read, end) = read_all(&bytes);
            prop_assert!(end.is_err());
            prop_assert!(read.len() < frames.len());
            for (read, frame) in read.iter().zip(&frames) {
                prop_assert_eq!(read, frame);
            }
        }

        #[test]
        fn garbage_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = read_all(&bytes);
        }
    }
}
