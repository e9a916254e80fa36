//! Builds the next response of a History stream from a view and a cursor.
//!
//! Reading does not move the cursor and keeps no view, so a response can be discarded and built again later.

use super::encode::{self, EncodedResponse, RevisionPart};
use super::selection::{KeySelection, ReadAccess};
use crate::error::ApiError;
use crate::proto::almadia_v1 as pb;
use almadia_command::{Actor, ClusterId, Revision};
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::with_cause;
use almadia_proto::message;
use almadia_store::internal::ChangeFilter;
use almadia_store::watch::Retention;
use almadia_store::{Change, ChangePage, ChangeQuery, JournalEvent, Position, Provenance, View};
use std::sync::Arc;
use tonic::Status;

/// Size limit for the changes in a response, which the last change may exceed.
const CHANGES_BYTES_MAX: u64 = 192 * 1024;

/// Size limit for the event payloads in a response. Descriptions and authors take about as much again.
const EVENTS_BYTES_MAX: usize = 16 * 1024;

/// The parameters and the caller of a stream.
pub(super) struct ChangeReader {
    request: pb::ChangesRequest,
    selection: KeySelection,
    filter: ChangeFilter,
    actor: Option<Actor>,
    cluster: ClusterId,
    /// The last revision of the stream.
    end: Revision,
    /// Sequence number of the first required event. The stream fails rather than skip it or a later event.
    required_sequence: u64,
    /// The last revision that may come from the retained history.
    retained_until: Revision,
    /// Views retained from before recent compactions, for a stream in follow mode.
    pub(super) retention: Option<Arc<Retention>>,
}

/// The position of a stream.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    /// Position of the next change to send.
    next: Position,
    /// Sequence number of the last event sent.
    sequence: u64,
    /// All changes up to and including this time have been sent.
    time_ms: u64,
    /// The revision whose last part is still to be sent.
    split: Option<SplitRevision>,
}

#[derive(Clone, Debug)]
struct SplitRevision {
    revision: Revision,
    provenance: Provenance,
    sent_changes: u32,
}

/// A response, and the state of the stream after it.
pub(super) struct HistoryBatch {
    pub(super) response: EncodedResponse,
    pub(super) cursor: Cursor,
    pub(super) is_empty: bool,
    /// Whether the stream has reached the end of the view.
    pub(super) is_caught_up: bool,
    pub(super) is_last: bool,
}

impl ChangeReader {
    /// Validates a request against a view obtained after a read barrier.
    pub(super) fn new(
        request: pb::ChangesRequest,
        actor: Option<Actor>,
        cluster: ClusterId,
        view: &View,
    ) -> Result<Self, Status> {
        if request.start_revision < 0 || request.end_revision < 0 {
            return Err(Status::invalid_argument(
                "almadia: a revision must not be negative",
            ));
        }
        if request.max_previous_revision > 0 && !request.previous {
            return Err(Status::invalid_argument(
                "almadia: max_previous_revision requires previous",
            ));
        }
        let requested_end = Some(request.end_revision).filter(|end| *end > 0);
        let limit = if request.follow {
            i64::MAX
        } else {
            view.revision().get()
        };
        let next_sequence = view.journal().last_sequence() + 1;
        let selection = KeySelection::of(&request);
        let is_retained = || {
            view.retention_policy()
                .prefixes
                .iter()
                .any(|prefix| selection.is_under(prefix))
        };
        let reader = Self {
            // A compaction that overtakes the stream must not silently drop the keys outside the policy's prefixes.
            retained_until: match request.retained {
                true if is_retained() => Revision(i64::MAX),
                true => view.compacted(),
                false => Revision(0),
            },
            selection,
            filter: filter_of(&request),
            actor,
            cluster,
            end: Revision(requested_end.map_or(limit, |end| end.min(limit))),
            required_sequence: match request.start_sequence {
                0 if request.follow => next_sequence,
                0 => u64::MAX,
                sequence => sequence,
            },
            retention: None,
            request,
        };
        reader.access(view)?;
        if reader.request.start_revision > view.revision().get().saturating_add(1) {
            return Err(ApiError::FutureRevision.into());
        }
        if reader.request.events && reader.request.start_sequence > next_sequence {
            return Err(Status::out_of_range(format!(
                "almadia: journal event {} does not exist yet; the next one is {next_sequence}",
                reader.request.start_sequence
            )));
        }
        Ok(reader)
    }

    /// Returns the position before the first response.
    pub(super) fn start(&self, view: &View) -> Cursor {
        let retained = self.request.retained.then(|| view.oldest_retained_revision());
        let revision = match self.request.start_revision {
            0 => retained
                .flatten()
                .unwrap_or(view.compacted())
                .get()
                .saturating_add(1),
            revision => revision,
        };
        let first_sequence = if self.request.events {
            self.request.start_sequence
        } else {
            0
        };
        Cursor {
            next: (Revision(revision), 0),
            sequence: first_sequence.saturating_sub(1),
            time_ms: 0,
            split: None,
        }
    }

    /// Returns the caller's permissions in the current view.
    pub(super) fn access<'a>(&self, view: &'a View) -> Result<ReadAccess<'a>, ApiError> {
        ReadAccess::check(view, self.actor.clone(), &self.selection, self.request.events)
    }

    /// Builds the response that follows `cursor`. `view` is the member's current view. May block on disk I/O.
    pub(super) fn read(&mut self, view: &View, cursor: &Cursor) -> Result<HistoryBatch, Status> {
        let access = self.access(view)?;
        let (mut events, last) = self.next_events(view, cursor)?;
        let page = self.next_changes(view, cursor, last, &access)?;
        let complete = Revision(page.next.0.get() - 1);
        events.retain(|event| event.revision <= complete);
        let sequence = events.last().map_or(cursor.sequence, |event| event.sequence);
        let unsent = self.events_after(view, sequence).next();
        let parts = parts_of(&page, cursor.split.as_ref(), access.is_root());
        let is_caught_up = unsent.is_none() && complete >= self.end.min(view.revision());

        // Times never decrease, but the next change may have the same time as the last one.
        let sent = parts.iter().map(|part| part.provenance);
        let sent = sent.chain(events.iter().map(|event| &event.provenance));
        let reached_ms = match is_caught_up && complete >= view.revision() {
            true => view.time_ms(),
            false => sent.map(|provenance| provenance.time_ms).max().unwrap_or(0),
        };
        let reached_ms = reached_ms.min(unsent.map_or(u64::MAX, |event| event.provenance.time_ms));
        let next = Cursor {
            next: page.next,
            sequence,
            time_ms: cursor.time_ms.max(reached_ms.saturating_sub(1)),
            split: split_after(&parts, page.next, cursor.split.as_ref()),
        };
        let other_fields = self.other_fields(view, &next, &events);
        Ok(HistoryBatch {
            response: EncodedResponse::new(&parts, !self.request.values, &other_fields),
            cursor: next,
            is_empty: parts.is_empty() && events.is_empty(),
            is_caught_up,
            is_last: is_caught_up && complete >= self.end,
        })
    }

    fn events_after(&self, view: &View, sequence: u64) -> impl Iterator<Item = JournalEvent> {
        let events = self
            .request
            .events
            .then(|| view.journal().events_from(sequence + 1));
        (events.into_iter().flatten()).take_while(|event| event.revision <= self.end)
    }

    /// Returns the events that fit into one response, and the last revision that may be sent before the remaining ones.
    fn next_events(&self, view: &View, cursor: &Cursor) -> Result<(Vec<JournalEvent>, Revision), Status> {
        let required = self.required_sequence.max(cursor.sequence + 1);
        let complete_from = view.journal().complete_from();
        if self.request.events && required < complete_from {
            let status = Status::out_of_range(format!(
                "almadia: the journal no longer has all events from {required} on; it is complete from {complete_from}"
            ));
            return Err(with_cause(status, FailureCause::EventsDropped));
        }
        let (mut events, mut bytes) = (Vec::new(), 0);
        for event in self.events_after(view, cursor.sequence) {
            if bytes >= EVENTS_BYTES_MAX {
                // The revocation of a lease is sent together with the revision that deleted its keys.
                let last = event.revision.get() - i64::from(event.made_revision);
                return Ok((events, Revision(last)));
            }
            bytes += event.payload.len();
            events.push(event);
        }
        Ok((events, self.end))
    }

    fn next_changes(
        &mut self,
        view: &View,
        cursor: &Cursor,
        last: Revision,
        access: &ReadAccess<'_>,
    ) -> Result<ChangePage, Status> {
        let request = &self.request;
        let mut query = ChangeQuery::new(request.key.clone(), request.range_end.clone(), cursor.next);
        (query.last, query.previous, query.bytes_max) = (last, request.previous, CHANGES_BYTES_MAX);
        let first = cursor.next.0;
        let retention = self.retention.as_ref().filter(|_| first <= view.compacted());
        let retained = retention.and_then(|retention| retention.view_with(first));
        let source = retained.as_deref().unwrap_or(view);
        let is_wanted = |key: &[u8]| self.selection.contains(key) && access.may_read(key);
        if first <= source.compacted().min(self.retained_until) {
            query.last = last.min(self.retained_until);
            self.filter
                .read_retained(view, &query, is_wanted)
                .map_err(super::retained_status)
        } else if request.previous && first <= source.compacted() {
            // The compacted revision has lost its previous versions, and a client would take its keys for new ones.
            Err(ApiError::Compacted.into())
        } else {
            Ok(self
                .filter
                .read(source, &query, is_wanted)
                .map_err(ApiError::from)?)
        }
    }

    fn other_fields(&self, view: &View, cursor: &Cursor, events: &[JournalEvent]) -> pb::ChangesResponse {
        let events = events
            .iter()
            .map(|event| encode::event(event, self.request.event_payloads));
        let position = message!(pb::HistoryPosition {
            revision: cursor.next.0.get() - 1,
            sequence: cursor.sequence,
            time_ms: cursor.time_ms,
        });
        message!(pb::ChangesResponse {
            cluster_id: self.cluster.get(),
            events: events.collect(),
            position: Some(position),
            current_revision: view.revision().get(),
            compact_revision: view.compacted().get(),
            cluster_version: view.cluster_version().0,
        })
    }
}

fn filter_of(request: &pb::ChangesRequest) -> ChangeFilter {
    let keys = ChangeQuery::new(
        request.key.clone(),
        request.range_end.clone(),
        Position::default(),
    );
    let ranges = (request.only_ranges.iter()).map(|range| range.start.clone()..range.end.clone());
    let mut filter = ChangeFilter::new(&keys, ranges.collect());
    filter.previous_max = Some(Revision(request.max_previous_revision)).filter(|max| max.get() > 0);
    filter.is_skipped = request
        .skip_routine
        .then_some(almadia_kube::internal::is_routine_write);
    filter
}

/// Groups the changes of a page by revision.
fn parts_of<'a>(
    page: &'a ChangePage,
    split: Option<&'a SplitRevision>,
    is_root: bool,
) -> Vec<RevisionPart<'a>> {
    let revision_of = |change: &Change| change.record.mod_revision();
    let part = |revision, provenance: &'a Provenance, changes: &'a [Change]| RevisionPart {
        revision,
        provenance,
        changes,
        renumbered_from: (!is_root).then(|| sent_changes(split, revision)),
        is_partial: revision == page.next.0,
    };
    // The rest of a split revision may have no change for this caller, which still waits for its last part.
    let first = page.changes.first().map_or(page.next.0, revision_of);
    let closing = split.filter(|split| split.revision < first);
    let closing = closing.map(|split| part(split.revision, &split.provenance, &[]));
    let revisions = page.changes.chunk_by(|a, b| revision_of(a) == revision_of(b));
    let revisions = revisions.map(|changes| part(revision_of(&changes[0]), &changes[0].provenance, changes));
    closing.into_iter().chain(revisions).collect()
}

fn sent_changes(split: Option<&SplitRevision>, revision: Revision) -> u32 {
    (split.filter(|split| split.revision == revision)).map_or(0, |split| split.sent_changes)
}

/// Returns the revision that is incomplete after these parts.
fn split_after(
    parts: &[RevisionPart<'_>],
    next: Position,
    before: Option<&SplitRevision>,
) -> Option<SplitRevision> {
    let Some(part) = parts.last().filter(|part| part.is_partial) else {
        return before.filter(|split| split.revision == next.0).cloned();
    };
    let changes = u32::try_from(part.changes.len()).expect("a page is small");
    Some(SplitRevision {
        revision: part.revision,
        provenance: part.provenance.clone(),
        sent_changes: sent_changes(before, part.revision) + changes,
    })
}
