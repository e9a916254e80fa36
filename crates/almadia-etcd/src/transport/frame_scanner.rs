//! Scans one direction of an HTTP/2 connection for frames that h2 does not report.

/// Size of a frame header: length, type, flags and stream ID (RFC 9113, section 4.1).
const HEAD_BYTES: usize = 9;

/// Number of payload bytes that are kept of RST_STREAM and GOAWAY. It fits the debug data that h2 sends.
const KEPT_BYTES_MAX: usize = 40;

const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;

/// The frames that the scanner reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScannedFrame<'a> {
    /// A DATA frame that does not end its stream.
    Data,
    Reset(h2::Reason),
    /// With the start of its debug data.
    GoAway(h2::Reason, &'a [u8]),
    /// An RST_STREAM or GOAWAY frame of the wrong size.
    Malformed,
}

/// The position within a sequence of frames.
#[derive(Debug)]
pub(super) struct HeaderScanner {
    head: [u8; HEAD_BYTES + KEPT_BYTES_MAX],
    head_len: usize,
    /// Number of bytes before the next frame.
    skip: usize,
}

impl HeaderScanner {
    /// Creates a scanner for frames that begin after `skip` bytes.
    pub(super) fn after(skip: usize) -> Self {
        Self {
            head: [0; _],
            head_len: 0,
            skip,
        }
    }

    /// Consumes `bytes` up to the next reported frame, or to their end.
    pub(super) fn scan(&mut self, bytes: &mut &[u8]) -> Option<ScannedFrame<'_>> {
        loop {
            let skipped = self.skip.min(bytes.len());
            (self.skip, *bytes) = (self.skip - skipped, &bytes[skipped..]);
            self.fill(HEAD_BYTES, bytes)?;
            let [high, middle, low, kind, flags, ..] = self.head;
            let len = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == RST_STREAM || kind == GOAWAY {
                let kept = len.min(KEPT_BYTES_MAX);
                self.fill(HEAD_BYTES + kept, bytes)?;
                (self.head_len, self.skip) = (0, len - kept);
                let reason = |code| u32::from_be_bytes(code).into();
                return Some(match (kind, &self.head[HEAD_BYTES..][..kept]) {
                    (RST_STREAM, &[a, b, c, d]) => ScannedFrame::Reset(reason([a, b, c, d])),
                    (GOAWAY, &[_, _, _, _, a, b, c, d, ref data @ ..]) => {
                        ScannedFrame::GoAway(reason([a, b, c, d]), data)
                    }
                    _ => ScannedFrame::Malformed,
                });
            }
            (self.head_len, self.skip) = (0, len);
            if kind == DATA && flags & END_STREAM == 0 {
                return Some(ScannedFrame::Data);
            }
        }
    }

    /// Collects the first `len` bytes of the current frame. Returns `None` until they are complete.
    fn fill(&mut self, len: usize, bytes: &mut &[u8]) -> Option<()> {
        let (part, rest) = bytes.split_at(len.saturating_sub(self.head_len).min(bytes.len()));
        self.head[self.head_len..][..part.len()].copy_from_slice(part);
        (self.head_len, *bytes) = (self.head_len + part.len(), rest);
        (self.head_len >= len).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_frames_regardless_of_chunking() {
        let mut sent = vec![0; 24];
        for (kind, flags, payload) in [
            (DATA, 0, [RST_STREAM; 30].as_slice()),
            (RST_STREAM, 0, &[0, 0, 0, 8]),
            (DATA, END_STREAM, &[]),
            (RST_STREAM, 0, &[0; 3]),
            (GOAWAY, 0, &[0; 50]),
            (DATA, 0, &[]),
        ] {
            sent.extend([
                0,
                0,
                u8::try_from(payload.len()).unwrap(),
                kind,
                flags,
                0,
                0,
                0,
                1,
            ]);
            sent.extend(payload);
        }
        for len in 1..=sent.len() {
            let mut scanner = HeaderScanner::after(24);
            let mut expected = [
                ScannedFrame::Data,
                ScannedFrame::Reset(h2::Reason::CANCEL),
                ScannedFrame::Malformed,
                ScannedFrame::GoAway(h2::Reason::NO_ERROR, &[0; 32]),
                ScannedFrame::Data,
            ]
            .into_iter();
            for mut part in sent.chunks(len) {
                while let Some(frame) = scanner.scan(&mut part) {
                    assert_eq!(Some(frame), expected.next(), "in parts of {len} bytes");
                }
            }
            assert_eq!(expected.next(), None);
        }
    }
}
