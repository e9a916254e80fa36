//! Divides a watch's events into responses, one for each revision.
//!
//! Some client libraries read only the first event of a response. The responses still share a frame and a system call.
//! Only the history from before the watch's creation is batched, as etcd does for a watcher that is catching up.

use super::reply::{WATCH_ID, WatchReply, event_field_len, push_field, put_event};
use crate::transport::wire::PREFIX_BYTES;
use almadia_command::Revision;
use almadia_store::watch::Event;
use prost::encoding::WireType::Varint;

/// The gRPC prefix, and the tag and length of the header. Both lengths are filled in later.
const MESSAGE_START: [u8; PREFIX_BYTES + 2] = [0, 0, 0, 0, 0, 0x0a, 0];

/// Field numbers of `etcdserverpb.ResponseHeader`.
const CLUSTER_ID: u32 = 1;
const MEMBER_ID: u32 = 2;
const REVISION: u32 = 3;
const RAFT_TERM: u32 = 4;

/// Upper bound on the size of a message without its events: five numbers, each of at most 11 bytes.
const HEAD_BYTES_MAX: usize = MESSAGE_START.len() + 5 * 11;

/// Encodes the responses with the events of one watch.
pub(super) struct EventResponses {
    pub(super) head: WatchReply,
    /// The store's revision when the watch was created.
    pub(super) created_at: Revision,
}

impl EventResponses {
    /// Returns the header revision of the response that contains `event`.
    pub(super) fn revision_of(&self, event: &Event) -> Revision {
        event.record.mod_revision().max(self.created_at)
    }

    /// Returns the first events that make whole responses, up to revision `complete` and within `bytes_max`.
    pub(super) fn fitting<'a>(
        &self,
        events: &'a [Event],
        complete: Revision,
        bytes_max: usize,
    ) -> &'a [Event] {
        let (mut bytes, mut start, mut current) = (0, 0, None);
        for (index, event) in events.iter().enumerate() {
            let revision = self.revision_of(event);
            if current.replace(revision) != Some(revision) {
                start = index;
            }
            bytes += self.len_max(event);
            if bytes > bytes_max || revision > complete {
                return &events[..start];
            }
        }
        events
    }

    /// Writes the responses for `events`, which end with a complete revision and are far smaller than a fragment.
    pub(super) fn put(&self, events: &[Event], into: &mut Vec<u8>) {
        into.reserve(events.iter().map(|event| self.len_max(event)).sum());
        let (header, mut start) = (&self.head.header, into.len());
        // The two IDs are most of a header, so they are encoded once and then copied.
        into.extend_from_slice(&MESSAGE_START);
        push_field(CLUSTER_ID, Varint, header.cluster_id, into);
        push_field(MEMBER_ID, Varint, header.member_id, into);
        let common = start..into.len();
        for response in events.chunk_by(|one, next| self.revision_of(one) == self.revision_of(next)) {
            if start != common.start {
                into.extend_from_within(common.clone());
            }
            push_field(
                REVISION,
                Varint,
                self.revision_of(&response[0]).get() as u64,
                into,
            );
            push_field(RAFT_TERM, Varint, header.raft_term, into);
            let header_start = start + MESSAGE_START.len();
            into[header_start - 1] = (into.len() - header_start) as u8;
            push_field(WATCH_ID, Varint, self.head.watch_id as u64, into);
            for event in response {
                put_event(event, self.head.with_prev, into);
            }
            let len = u32::try_from(into.len() - start - PREFIX_BYTES).expect("large responses are streamed");
            into[start + 1..start + PREFIX_BYTES].copy_from_slice(&len.to_be_bytes());
            start = into.len();
        }
    }

    fn len_max(&self, event: &Event) -> usize {
        HEAD_BYTES_MAX + event_field_len(event.size(self.head.with_prev))
    }
}
