//! Encodes a large watch response incrementally, as its client reads it.
//!
//! gRPC sends a message's length first, so the events are measured before they are written. Neither pass holds more
//! than one slice of events.

use super::reply;
use super::revisions::EventResponses;
use crate::error::ApiError;
use almadia_command::Revision;
use almadia_store::watch::{Event, EventCursor};
use almadia_store::{Position, Refusal};
use tonic::Status;

/// The events for one watch: one or more responses, each of which may have several fragments.
pub(super) struct LargeReply {
    responses: EventResponses,
    events: Box<EventCursor>,
    /// Fragment size limit, if the client requested fragments. As in etcd, a single event may exceed it.
    fragment_bytes_max: Option<usize>,
    state: EncodeState,
}

enum EncodeState {
    /// Before the next message.
    Starting,
    /// Computing the size of the next message: `count` events totalling `bytes` so far, resuming at `from`.
    Measuring {
        from: Position,
        bytes: usize,
        count: u64,
    },
    /// Writing a message: `left` bytes remain, and `offset` bytes of the current event have been written.
    Writing { left: usize, offset: usize },
}

/// The result of a call to [`LargeReply::write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteProgress {
    /// The frame is full, or the task should yield.
    Paused,
    /// The response is complete.
    Finished,
}

impl LargeReply {
    pub(super) fn new(
        responses: EventResponses,
        events: Box<EventCursor>,
        fragment_bytes_max: Option<usize>,
    ) -> Self {
        Self {
            state: EncodeState::Starting,
            responses,
            events,
            fragment_bytes_max,
        }
    }

    /// See [`EventCursor::park`].
    pub(super) fn park(&mut self) {
        self.events.park();
    }

    /// Continues the response until `frame` has about `frame_bytes`. `note_events` receives the watch ID, and the
    /// number and size of the events of each message.
    ///
    /// # Errors
    /// The stream must end, perhaps in the middle of a message.
    pub(super) fn write(
        &mut self,
        frame: &mut Vec<u8>,
        frame_bytes: usize,
        note_events: impl Fn(i64, u64, usize),
    ) -> Result<WriteProgress, Status> {
        while frame.len() < frame_bytes {
            match self.state {
                EncodeState::Starting if self.events.is_finished() => return Ok(WriteProgress::Finished),
                EncodeState::Starting => {
                    if !self.start(frame, frame_bytes, &note_events)? {
                        return Ok(WriteProgress::Paused);
                    }
                }
                EncodeState::Measuring { from, bytes, count } => match self.measure(from, bytes, count)? {
                    None => return Ok(WriteProgress::Paused),
                    // The history no longer has the event with which the message began.
                    Some((_, 0)) => return Err(interrupted(Refusal::Corrupt)),
                    Some((bytes, count)) => {
                        note_events(self.responses.head.watch_id, count, bytes);
                        self.responses.head.put_prefix_and_head(bytes, frame)?;
                        self.state = EncodeState::Writing {
                            left: bytes,
                            offset: 0,
                        };
                    }
                },
                EncodeState::Writing { left: 0, .. } if self.is_last_message() => {
                    return Ok(WriteProgress::Finished);
                }
                EncodeState::Writing { left: 0, .. } => self.state = EncodeState::Starting,
                EncodeState::Writing { left, offset } => {
                    let room = frame_bytes - frame.len();
                    frame.reserve_exact(room.min(left));
                    let Some(event) = self.events.current().map_err(interrupted)? else {
                        return match self.events.is_finished() {
                            true => Err(interrupted(Refusal::Corrupt)),
                            false => Ok(WriteProgress::Paused),
                        };
                    };
                    let rest = reply::event_field_len(event.size(self.responses.head.with_prev)) - offset;
                    // A snapshot that repairs a diverged member may have changed the history since it was measured.
                    let left = left
                        .checked_sub(rest.min(room))
                        .ok_or_else(|| interrupted(Refusal::Corrupt))?;
                    reply::put_event_part(
                        event,
                        self.responses.head.with_prev,
                        offset..offset + rest.min(room),
                        frame,
                    );
                    let offset = if rest <= room {
                        self.events.advance();
                        0
                    } else {
                        offset + room
                    };
                    self.state = EncodeState::Writing { left, offset };
                }
            }
        }
        Ok(WriteProgress::Paused)
    }

    /// Writes the responses that fit into the frame, or else begins to measure the next one. Returns false if a slice
    /// of the history had no events.
    fn start(
        &mut self,
        frame: &mut Vec<u8>,
        frame_bytes: usize,
        note_events: impl Fn(i64, u64, usize),
    ) -> Result<bool, Status> {
        let Some(first) = self.events.current().map_err(interrupted)? else {
            return Ok(false);
        };
        self.responses.head.header.revision = self.responses.revision_of(first).get();
        let (buffered, complete) = self.events.buffered();
        let fitting = self
            .responses
            .fitting(buffered, complete, frame_bytes - frame.len());
        if fitting.is_empty() {
            self.state = EncodeState::Measuring {
                from: self.events.position(),
                bytes: 0,
                count: 0,
            };
        } else {
            note_events(
                self.responses.head.watch_id,
                fitting.len() as u64,
                fitting.iter().map(Event::bytes).sum(),
            );
            if fitting.len() < buffered.len() {
                frame.reserve_exact(frame_bytes - frame.len());
            }
            self.responses.put(fitting, frame);
            self.events.advance_by(fitting.len());
        }
        Ok(true)
    }

    fn is_last_message(&self) -> bool {
        let head = &self.responses.head;
        !head.fragment && Revision(head.header.revision) >= self.events.last_revision()
    }

    /// Measures the next slice of events. Returns the next message's event size and count once they are known.
    fn measure(
        &mut self,
        from: Position,
        mut bytes: usize,
        mut count: u64,
    ) -> Result<Option<(usize, u64)>, Status> {
        self.responses.head.fragment = true;
        let bytes_max = self.fragment_bytes_max.map_or(usize::MAX, |max| {
            max.saturating_sub(self.responses.head.head_len())
        });
        let mut is_full = false;
        let last = Revision(self.responses.head.header.revision);
        let next = self.events.measure_until(from, last, |size| {
            let len = reply::event_field_len(size);
            is_full = count > 0 && bytes + len >= bytes_max;
            if !is_full {
                (bytes, count) = (bytes + len, count + 1);
            }
            !is_full
        });
        if let Some(from) = next.map_err(interrupted)?.filter(|_| !is_full) {
            self.state = EncodeState::Measuring { from, bytes, count };
            return Ok(None);
        }
        self.responses.head.fragment = is_full;
        Ok(Some((bytes, count)))
    }
}

/// Returns `Unavailable`, so that the client resumes the watch and either receives the events or a compaction error.
fn interrupted(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Compacted => Status::unavailable(
            "almadia: the history was compacted while a large watch response was being sent; resume the watch",
        ),
        _ => ApiError::Stopped.into(),
    }
}
