//! Merges retained journal events with revisions after the journal has dropped unarchived events.

use std::collections::VecDeque;

use almadia_archive::archive::{TimedPosition, placeholder};
use almadia_proto::almadia_v1::{ChangesResponse, EventKind, HistoryPosition, JournalEvent};
use almadia_proto::message;

/// Maximum number of events per part of a response, which bounds the memory used by placeholders.
const PART_EVENTS_MAX: usize = 4096;

/// The events after the end of the archive, with a placeholder for each dropped one.
///
/// A placeholder has the earliest possible revision and time of the dropped event, so it precedes every point that may
/// be missing that event.
pub(super) struct EventBacklog {
    kept: VecDeque<JournalEvent>,
    /// The placeholder for the next event, used unless the journal still has that event.
    next: JournalEvent,
}

impl EventBacklog {
    /// Returns `None` if events other than lease and compaction events may have been dropped. Those are dropped oldest
    /// first, so none is missing if the journal retains one at or before the next sequence number.
    pub(super) fn after(end: TimedPosition, mut journal: Vec<JournalEvent>) -> Option<Self> {
        let sequence = end.position.sequence + 1;
        let is_audited =
            |event: &&JournalEvent| !matches!(event.kind(), EventKind::Lease | EventKind::Compaction);
        journal
            .iter()
            .find(is_audited)
            .filter(|oldest| oldest.sequence <= sequence)?;
        journal.retain(|event| event.sequence >= sequence);
        let revision = end.position.last_started();
        Some(Self {
            kept: journal.into(),
            next: placeholder(sequence, revision, end.time_ms),
        })
    }

    /// Splits the next part off an event-free response and merges in its events. The flag is true for the last part.
    pub(super) fn take_part(&mut self, response: &mut ChangesResponse) -> (ChangesResponse, bool) {
        let complete = response.position.unwrap_or_default().revision;
        let events = Vec::from_iter(std::iter::from_fn(|| self.take_event(complete)).take(PART_EVENTS_MAX));
        let is_last = events.len() < PART_EVENTS_MAX;
        let revision = if is_last { complete } else { self.next.revision };
        let count = response
            .revisions
            .partition_point(|one| is_last || one.revision <= revision);
        // The time of the response's position does not account for events.
        let position = message!(HistoryPosition {
            revision,
            sequence: self.next.sequence - 1,
        });
        let part = message!(ChangesResponse {
            revisions: response.revisions.drain(..count).collect(),
            events,
            position: Some(position),
        });
        (part, is_last)
    }

    fn take_event(&mut self, revision_max: i64) -> Option<JournalEvent> {
        let event = if self.kept.front()?.sequence == self.next.sequence {
            self.kept.pop_front_if(|event| event.revision <= revision_max)?
        } else {
            (self.next.revision <= revision_max).then(|| self.next.clone())?
        };
        self.next = placeholder(
            event.sequence + 1,
            event.revision,
            event.time_ms.max(self.next.time_ms),
        );
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_archive::archive::{TimelinePosition, is_placeholder};
    use almadia_proto::almadia_v1::RevisionChanges;

    fn backlog(journal: &[(u64, i64, EventKind)]) -> Option<EventBacklog> {
        let event = |&(sequence, revision, kind)| {
            message!(JournalEvent {
                sequence,
                revision,
                kind: kind as i32,
                payload: "kept".into(),
            })
        };
        let end = TimedPosition {
            position: TimelinePosition::new(4, 2),
            time_ms: 40,
        };
        EventBacklog::after(end, journal.iter().map(event).collect())
    }

    /// Every revision and sequence number is stored exactly once, before the position of its part.
    #[test]
    fn dropped_events_become_placeholders() {
        let journal = [
            (1, 1, EventKind::Version),
            (5000, 6, EventKind::Auth),
            (9000, 9, EventKind::Lease),
        ];
        let (mut backlog, mut events, mut parts) = (backlog(&journal).unwrap(), Vec::new(), Vec::new());
        for (first, revision) in [(5, 7), (8, 9)] {
            let revisions = (first..=revision).map(|revision| message!(RevisionChanges { revision }));
            let mut response = message!(ChangesResponse {
                revisions: revisions.collect(),
                position: Some(message!(HistoryPosition { revision })),
            });
            loop {
                let (part, is_last) = backlog.take_part(&mut response);
                let position = part.position.unwrap();
                parts.push((part.revisions.len(), position.revision, position.sequence));
                events.extend(part.events);
                if is_last {
                    break;
                }
            }
        }
        assert_eq!(parts, [(0, 4, 4098), (2, 6, 8194), (1, 7, 8999), (2, 9, 9000)]);
        assert!(events.iter().map(|event| event.sequence).eq(3..=9000));
        events.retain(|event| !is_placeholder(event));
        assert!(events.iter().map(|event| event.sequence).eq([5000, 9000]));
    }

    #[test]
    fn dropped_auth_event_is_never_replaced_by_placeholder() {
        assert!(backlog(&[(3, 4, EventKind::Auth), (9, 4, EventKind::Lease)]).is_some());
        assert!(backlog(&[(2, 4, EventKind::Lease), (4, 4, EventKind::Auth)]).is_none());
    }
}
