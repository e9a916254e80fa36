//! Counts stream resets by scanning the bytes that an HTTP/2 client sends.
//!
//! The library does not report all resets: a request that is cancelled while its body is awaited looks like a completed
//! one. Flags and payloads are skipped. The count is always zero for HTTP/1.

use super::activity::PREFACE;

/// Size of a frame header: length, type, flags and stream ID (RFC 9113, section 4.1).
const HEAD_BYTES: usize = 9;

const RST_STREAM: u8 = 3;

/// The frame parser state of a connection.
#[derive(Debug, Default)]
pub(crate) struct ResetScanner {
    is_other: bool,
    /// Number of bytes received of the preface and of the next frame header.
    preface: usize,
    head: [u8; HEAD_BYTES],
    head_len: usize,
    /// Remaining bytes of the frame.
    payload: usize,
}

impl ResetScanner {
    /// Continues the scan and counts the resets in `bytes`. Stops at `resets_max`, leaving the remainder in `bytes`.
    pub(crate) fn count(&mut self, bytes: &mut &[u8], resets_max: usize) -> usize {
        let mut resets = 0;
        while !bytes.is_empty() && resets < resets_max {
            let len = if self.is_other {
                bytes.len()
            } else if self.preface < PREFACE.len() {
                let expected = &PREFACE[self.preface..];
                let len = expected.len().min(bytes.len());
                self.is_other = expected[..len] != bytes[..len];
                self.preface += len;
                len
            } else if self.payload > 0 {
                let len = self.payload.min(bytes.len());
                self.payload -= len;
                len
            } else {
                let len = (HEAD_BYTES - self.head_len).min(bytes.len());
                self.head[self.head_len..self.head_len + len].copy_from_slice(&bytes[..len]);
                self.head_len += len;
                if self.head_len == HEAD_BYTES {
                    let [high, middle, low, kind, ..] = self.head;
                    self.payload = u32::from_be_bytes([0, high, middle, low]) as usize;
                    self.head_len = 0;
                    resets += usize::from(kind == RST_STREAM);
                }
                len
            };
            *bytes = &bytes[len..];
        }
        resets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_reset_frames_regardless_of_chunking() {
        let mut said = PREFACE.to_vec();
        // A payload that looks like resets, and an empty frame.
        for (kind, payload) in [
            (0, [RST_STREAM; 30].as_slice()),
            (3, &[0; 4]),
            (4, &[]),
            (3, &[0; 4]),
        ] {
            said.extend([0, 0, u8::try_from(payload.len()).unwrap(), kind, 0, 0, 0, 0, 1]);
            said.extend(payload);
        }
        for len in 1..=said.len() {
            let mut resets = ResetScanner::default();
            let found: usize = said.chunks(len).map(|mut part| resets.count(&mut part, 9)).sum();
            assert_eq!(found, 2, "in parts of {len} bytes");
        }
        let mut resets = ResetScanner::default();
        assert_eq!(
            resets.count(&mut &b"GET / HTTP/1.1\r\n"[..], 9) + resets.count(&mut &said[..], 9),
            0
        );
    }
}
