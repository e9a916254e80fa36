//! Streams the events of one large response in bounded memory.
//!
//! A cursor covers a range of the history. It buffers at most one slice of events, which it can drop and reload.

use super::WatchHub;
use super::event::{Event, EventBatch, EventSize, load_previous};
use super::history::{self, WatchSelector};
use super::parking::ParkedBatchHandle;
use crate::outcome::Refusal;
use crate::record::{Position, end_of};
use crate::view::View;
use almadia_command::Revision;
use std::sync::Arc;

/// A cursor over one watcher's events in one or more complete revisions. It may be empty.
///
/// The caller first measures what it will send ([`EventCursor::measure`]), then consumes the events one by one. Both
/// passes see the same events, or the cursor fails.
#[derive(Debug)]
pub struct EventCursor {
    hub: WatchHub,
    selection: WatchSelector,
    /// Every event before this position has been consumed.
    next: Position,
    /// The last revision that the cursor covers.
    last: Revision,
    /// The compacted revision at the time of the first previous-version lookup, if known.
    compacted: Option<Revision>,
    buffer: EventBuffer,
    /// Index of the first unconsumed event in the buffer.
    at: usize,
    /// The buffer has every event from `next` up to this position.
    buffer_end: Position,
    /// Whether the store has dropped this cursor's parked buffer, which indicates memory pressure.
    has_lost_buffer: bool,
}

#[derive(Debug)]
enum EventBuffer {
    Empty,
    Held(Arc<EventBatch>),
    Parked(ParkedBatchHandle),
}

impl EventCursor {
    /// Creates a cursor over the revisions `first..=last`, with an empty buffer.
    pub(super) fn new(hub: WatchHub, selection: WatchSelector, first: Revision, last: Revision) -> Self {
        Self {
            hub,
            selection,
            next: (first, 0),
            last,
            compacted: None,
            buffer: EventBuffer::Empty,
            at: 0,
            buffer_end: (first, 0),
            has_lost_buffer: false,
        }
    }

    /// Records that the cursor's first events have exactly the previous versions that outlast this compaction.
    pub(super) fn compacted_at(mut self, compacted: Option<Revision>) -> Self {
        self.compacted = compacted;
        self
    }

    /// Preloads the buffer with `event_batch`, which must contain all events before `end`, fully loaded.
    pub(super) fn buffering(mut self, event_batch: Arc<EventBatch>, end: Position) -> Self {
        self.fill(event_batch, end);
        self
    }

    /// Returns a position at or before the next event, with no other event in between.
    pub fn position(&self) -> Position {
        self.next
    }

    /// Returns the last revision that the cursor covers.
    pub fn last_revision(&self) -> Revision {
        self.last
    }

    /// Whether every event has been consumed.
    pub fn is_finished(&self) -> bool {
        self.next >= end_of(self.last)
    }

    /// Passes event sizes starting at `from` to `accept`, for one slice or until it returns false. Does not load
    /// previous versions or consume events. Returns the position to resume at, or `None` after the last event.
    ///
    /// # Errors
    /// See [`EventCursor::current`].
    pub fn measure(
        &mut self,
        from: Position,
        accept: impl FnMut(EventSize) -> bool,
    ) -> Result<Option<Position>, Refusal> {
        self.measure_until(from, self.last, accept)
    }

    /// Like [`EventCursor::measure`], for the events up to revision `last`.
    ///
    /// # Errors
    /// See [`EventCursor::current`].
    pub fn measure_until(
        &mut self,
        from: Position,
        last: Revision,
        mut accept: impl FnMut(EventSize) -> bool,
    ) -> Result<Option<Position>, Refusal> {
        let last = last.min(self.last);
        self.unpark();
        let slice;
        let (events, end) = match &self.buffer {
            EventBuffer::Held(event_batch) if from < self.buffer_end => {
                let start = event_batch
                    .events
                    .partition_point(|event| event.record.position() < from);
                (&event_batch.events[start..], self.buffer_end)
            }
            _ => {
                let view = self.view_from(from)?;
                slice = history::read_part(&view, &self.selection, from, last, false)?;
                (&slice.events[..], slice.end)
            }
        };
        let has_prev = self.selection.filter.prev;
        let rejected = events
            .iter()
            .find(|event| event.record.mod_revision() > last || !accept(event.size(has_prev)));
        let next = rejected.map_or(end, |event| event.record.position());
        Ok((next < end_of(last)).then_some(next))
    }

    /// Peeks at the next event, reading at most one slice. Returns `None` if the slice is empty or the cursor is done.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] when events that were not in memory have been compacted since the cursor was made, [`Refusal::Corrupt`]
    /// when a record cannot be read.
    pub fn current(&mut self) -> Result<Option<&Event>, Refusal> {
        self.unpark();
        if matches!(self.buffer, EventBuffer::Empty) && !self.is_finished() {
            let view = self.view_from(self.next)?;
            let mut slice =
                history::read_part(&view, &self.selection, self.next, self.last, self.has_lost_buffer)?;
            load_previous(&view, &mut slice.events)?;
            self.fill(EventBatch::new(slice.events), slice.end);
        }
        Ok(match &self.buffer {
            EventBuffer::Held(event_batch) => Some(&event_batch.events[self.at]),
            EventBuffer::Empty | EventBuffer::Parked(_) => None,
        })
    }

    /// Consumes the event that [`EventCursor::current`] returned.
    pub fn advance(&mut self) {
        self.advance_by(1);
    }

    /// Returns the unconsumed events that [`EventCursor::current`] has loaded, and the revision up to which they are
    /// complete.
    pub fn buffered(&self) -> (&[Event], Revision) {
        let (events, (incomplete, _)) = match &self.buffer {
            EventBuffer::Held(event_batch) => (&event_batch.events[self.at..], self.buffer_end),
            EventBuffer::Empty | EventBuffer::Parked(_) => (&[][..], self.next),
        };
        (events, Revision(incomplete.0 - 1))
    }

    /// Consumes the first `count` events that [`EventCursor::buffered`] returned.
    pub fn advance_by(&mut self, count: usize) {
        self.at += count;
        self.settle();
    }

    /// Allows the store to drop the buffered events under memory pressure. Call it before waiting for the client.
    pub fn park(&mut self) {
        self.buffer = match std::mem::replace(&mut self.buffer, EventBuffer::Empty) {
            EventBuffer::Held(event_batch) => EventBuffer::Parked(self.hub.park(event_batch)),
            other => other,
        };
    }

    /// Collects all remaining events.
    pub(super) fn collect(mut self) -> Result<Vec<Event>, Refusal> {
        let mut events = Vec::new();
        while !self.is_finished() {
            if let Some(event) = self.current()? {
                events.push(event.clone());
                self.advance();
            }
        }
        Ok(events)
    }

    fn unpark(&mut self) {
        if matches!(self.buffer, EventBuffer::Parked(_))
            && let EventBuffer::Parked(ticket) = std::mem::replace(&mut self.buffer, EventBuffer::Empty)
        {
            self.buffer = ticket.redeem().map_or(EventBuffer::Empty, EventBuffer::Held);
            self.has_lost_buffer |= matches!(self.buffer, EventBuffer::Empty);
        }
    }

    fn fill(&mut self, event_batch: Arc<EventBatch>, end: Position) {
        (self.buffer, self.at, self.buffer_end) = (EventBuffer::Held(event_batch), 0, end);
        self.settle();
    }

    /// Moves `next` to the event at `at`; drops the buffer when it has none left.
    fn settle(&mut self) {
        let EventBuffer::Held(event_batch) = &self.buffer else {
            unreachable!("only an event that is in memory is taken");
        };
        match event_batch.events.get(self.at) {
            Some(event) => self.next = event.record.position(),
            None => (self.next, self.buffer) = (self.buffer_end, EventBuffer::Empty),
        }
    }

    /// Returns a view in which the events at or after this position are as they were first read. Compaction retains the
    /// changes at the compacted revision, but not their previous versions.
    fn view_from(&self, (revision, _): Position) -> Result<Arc<View>, Refusal> {
        let is_complete = !self.selection.filter.prev || self.compacted.is_some_and(|at| at < revision);
        let view = if is_complete {
            self.hub.view_with(revision)
        } else {
            self.hub.view()
        };
        let compacted = view.compacted();
        let keeps_previous = !self.selection.filter.prev || self.compacted == Some(compacted);
        if compacted < revision || compacted == revision && keeps_previous {
            Ok(view)
        } else {
            Err(Refusal::Compacted)
        }
    }
}
