//! Extracts header blocks from a client's HTTP/2 frames (RFC 9113), and re-frames rewritten blocks.
//!
//! It reports no errors. At a malformed block it stops scanning, and the library closes the connection.

use super::fields::{FieldRewriter, MalformedHeaderBlock};
use crate::transport::activity::PREFACE;
use std::borrow::Cow;

/// Size of a frame header: length, type, flags and stream ID (section 4.1).
const FRAME_HEADER_BYTES: usize = 9;

/// The default of `SETTINGS_MAX_FRAME_SIZE`, which the server does not raise.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;

/// Size of the stream dependency and weight in a HEADERS frame (section 6.2).
const PRIORITY_BYTES: usize = 5;

pub(super) const HEADERS: u8 = 1;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;

/// What to do with the bytes at the start of the input.
pub(super) enum ScanAction {
    /// Forward this many bytes, at least one.
    Keep(usize),
    /// Pass on `frames` instead of the first `len` bytes.
    Replace { len: usize, frames: Vec<u8> },
    /// More input is needed. Call again with further bytes appended.
    Incomplete,
}

/// The scanner's position in the byte stream.
enum ScannerState {
    /// Within the connection preface, with these bytes remaining.
    Preface(&'static [u8]),
    /// In the frame sequence, with `skip` bytes remaining until the next frame header.
    Frames { skip: usize },
    /// The client speaks HTTP/1, or has violated the protocol.
    Unscanned,
}

/// Scans the bytes that one client sends.
pub(super) struct FrameScanner {
    position: ScannerState,
    fields: FieldRewriter,
    /// Maximum number of frames per header block. Scanning stops beyond it, which bounds the caller's buffer.
    block_frames_max: usize,
}

impl FrameScanner {
    pub(super) fn new(header_bytes_max: usize) -> Self {
        Self {
            position: ScannerState::Preface(PREFACE),
            fields: FieldRewriter::default(),
            // No less than h2 accepts: the frames of the largest list plus a quarter, at least 5, between the first
            // frame and the last.
            block_frames_max: (header_bytes_max / PAYLOAD_BYTES_MAX * 5 / 4).max(5) + 2,
        }
    }

    /// Returns the action for the start of `input`, which must not be empty.
    pub(super) fn step(&mut self, input: &[u8]) -> ScanAction {
        let step = match self.position {
            ScannerState::Frames { skip: 0 } => self.frame(input),
            ScannerState::Frames { skip } => Ok(self.skip(skip, input)),
            ScannerState::Preface(expected) => self.preface(expected, input),
            ScannerState::Unscanned => Err(MalformedHeaderBlock),
        };
        step.unwrap_or_else(|MalformedHeaderBlock| {
            self.position = ScannerState::Unscanned;
            ScanAction::Keep(input.len())
        })
    }

    fn preface(&mut self, expected: &'static [u8], input: &[u8]) -> Result<ScanAction, MalformedHeaderBlock> {
        let len = expected.len().min(input.len());
        self.position = match expected.strip_prefix(&input[..len]).ok_or(MalformedHeaderBlock)? {
            [] => ScannerState::Frames { skip: 0 },
            rest => ScannerState::Preface(rest),
        };
        Ok(ScanAction::Keep(len))
    }

    fn skip(&mut self, len: usize, input: &[u8]) -> ScanAction {
        let present = len.min(input.len());
        self.position = ScannerState::Frames { skip: len - present };
        ScanAction::Keep(present)
    }

    fn frame(&mut self, input: &[u8]) -> Result<ScanAction, MalformedHeaderBlock> {
        let Some(header) = FrameHeader::parse(input) else {
            return Ok(ScanAction::Incomplete);
        };
        if header.kind != HEADERS {
            return Ok(self.skip(header.frame_len(), input));
        }
        let Some(len) = self.block_len(input)? else {
            return Ok(ScanAction::Incomplete);
        };
        let (priority, block) = unframe(header, &input[..len])?;
        Ok(match self.fields.rewrite(&block)? {
            None => ScanAction::Keep(len),
            Some(block) => {
                let payload = if priority.is_empty() {
                    block
                } else {
                    [priority, &block].concat()
                };
                let frames = reframe(header, &payload);
                ScanAction::Replace { len, frames }
            }
        })
    }

    /// The length of the HEADERS frame at the start of `input` and its CONTINUATION frames, once all have arrived.
    fn block_len(&self, input: &[u8]) -> Result<Option<usize>, MalformedHeaderBlock> {
        let mut len = 0;
        let mut stream = None;
        for _ in 0..self.block_frames_max {
            let Some(header) = input.get(len..).and_then(FrameHeader::parse) else {
                return Ok(None);
            };
            let is_foreign = stream.is_some_and(|id| header.kind != CONTINUATION || header.stream != id);
            if is_foreign || header.payload_len > PAYLOAD_BYTES_MAX {
                return Err(MalformedHeaderBlock);
            }
            stream = Some(header.stream);
            len += header.frame_len();
            if header.flags & END_HEADERS != 0 {
                return Ok((len <= input.len()).then_some(len));
            }
        }
        Err(MalformedHeaderBlock)
    }
}

/// Returns the priority fields and the header block in `frames`, which are complete and begin with `first`.
fn unframe(first: FrameHeader, frames: &[u8]) -> Result<(&[u8], Cow<'_, [u8]>), MalformedHeaderBlock> {
    let mut payload = &frames[FRAME_HEADER_BYTES..first.frame_len()];
    if first.flags & PADDED != 0 {
        let (&padding, rest) = payload.split_first().ok_or(MalformedHeaderBlock)?;
        payload = &rest[..rest
            .len()
            .checked_sub(padding.into())
            .ok_or(MalformedHeaderBlock)?];
    }
    let priority_len = if first.flags & PRIORITY == 0 {
        0
    } else {
        PRIORITY_BYTES
    };
    let (priority, fragment) = payload
        .split_at_checked(priority_len)
        .ok_or(MalformedHeaderBlock)?;
    let mut block = Cow::Borrowed(fragment);
    let mut rest = &frames[first.frame_len()..];
    while let Some(header) = FrameHeader::parse(rest) {
        let (frame, later) = rest.split_at(header.frame_len());
        block.to_mut().extend_from_slice(&frame[FRAME_HEADER_BYTES..]);
        rest = later;
    }
    Ok((priority, block))
}

/// Puts `payload` into as few frames as possible, without padding. Flow control does not count these frames.
fn reframe(first: FrameHeader, payload: &[u8]) -> Vec<u8> {
    let mut frames = Vec::with_capacity(FRAME_HEADER_BYTES + payload.len());
    let (mut kind, mut flags) = (HEADERS, first.flags & !(PADDED | END_HEADERS));
    let mut fragments = payload.chunks(PAYLOAD_BYTES_MAX).peekable();
    while let Some(fragment) = fragments.next() {
        if fragments.peek().is_none() {
            flags |= END_HEADERS;
        }
        push_frame(&mut frames, kind, flags, first.stream, fragment);
        (kind, flags) = (CONTINUATION, 0);
    }
    frames
}

/// Appends one frame.
pub(super) fn push_frame(into: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let len = u32::try_from(payload.len()).expect("the caller has split the payload");
    into.extend_from_slice(&len.to_be_bytes()[1..]);
    into.extend_from_slice(&[kind, flags]);
    into.extend_from_slice(&stream.to_be_bytes());
    into.extend_from_slice(payload);
}

#[derive(Clone, Copy)]
struct FrameHeader {
    payload_len: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl FrameHeader {
    fn parse(input: &[u8]) -> Option<Self> {
        let &[high, middle, low, kind, flags, stream @ ..] = input.first_chunk::<FRAME_HEADER_BYTES>()?;
        Some(Self {
            payload_len: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            // The highest bit is reserved.
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
        })
    }

    fn frame_len(self) -> usize {
        FRAME_HEADER_BYTES + self.payload_len
    }
}
