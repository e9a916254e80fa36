//! Generates calls of a single type, or a random mix of types.

use std::time::Instant;

use super::kind::WorkloadKind;
use super::values::SplitMix64;
use super::{KEY_PREFIX, KEY_PREFIX_END, PAGE_KEYS, SWAP_PREFIX, WorkloadSpec, WriteTrackingWorkload, key};
use crate::engine::load::{ResponseClass, Workload};
use crate::engine::method::Method;
use crate::message::{self, Range};
use crate::revision_digest::RevisionDigest;

/// A client's outstanding call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingCall {
    Put,
    /// A put that watchers receive.
    WatchedPut,
    /// Learns the revision of the client's own key.
    Prepare,
    Swap,
    Read {
        pairs_min: u64,
    },
    Count,
}

/// A workload of one type, shared by all clients on a thread.
pub struct SimpleWorkload {
    pub(super) spec: WorkloadSpec,
    pub(super) random: SplitMix64,
    /// The index of this thread's first client, which keeps compare-and-swap keys distinct between threads.
    first_client: usize,
    /// The current call of each client, and the revision of its own key (0: unknown).
    clients: Vec<(PendingCall, u64)>,
    pub(super) key: Vec<u8>,
    end: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// A digest of the acknowledged watched puts.
    written: RevisionDigest,
}

impl SimpleWorkload {
    /// Creates the workload for `clients` clients, numbered from `first_client`.
    pub fn new(spec: WorkloadSpec, first_client: usize, clients: usize, seed: u64) -> Self {
        assert!(spec.keys > 0, "there is at least one key");
        let value = vec![0; spec.value_bytes];
        Self {
            spec,
            random: SplitMix64(seed ^ (first_client as u64) << 32),
            first_client,
            clients: vec![(PendingCall::Put, 0); clients],
            key: Vec::new(),
            end: Vec::new(),
            value,
            written: RevisionDigest::default(),
        }
    }

    fn random_key(&mut self) {
        let number = self.random.below(self.spec.keys);
        self.key.clear();
        key(&mut self.key, KEY_PREFIX, number);
    }

    fn put(&mut self, message: &mut Vec<u8>) -> PendingCall {
        self.random_key();
        self.spec.values.fill(&mut self.random, &mut self.value);
        message::put(message, &self.key, &self.value);
        PendingCall::Put
    }

    /// Encodes a put whose value contains its scheduled time.
    fn watched_put(&mut self, began: Instant, message: &mut Vec<u8>) -> PendingCall {
        self.random_key();
        self.spec.stamped_value(&mut self.random, began, &mut self.value);
        message::put(message, &self.key, &self.value);
        PendingCall::WatchedPut
    }

    pub(super) fn get(&mut self, serializable: bool, message: &mut Vec<u8>) -> PendingCall {
        self.random_key();
        message::range(
            message,
            &Range {
                key: &self.key,
                serializable,
                ..Range::default()
            },
        );
        PendingCall::Read { pairs_min: 1 }
    }

    /// Encodes a page read starting at a random key. With `limit`, the range extends to the end of the prefix.
    pub(super) fn page(&mut self, limit: bool, message: &mut Vec<u8>) -> PendingCall {
        let keys = PAGE_KEYS.min(self.spec.keys);
        let first = self.random.below(self.spec.keys - keys + 1);
        self.key.clear();
        self.end.clear();
        key(&mut self.key, KEY_PREFIX, first);
        if limit {
            self.end.extend_from_slice(KEY_PREFIX_END);
        } else {
            key(&mut self.end, KEY_PREFIX, first + keys);
        }
        let limit = if limit { PAGE_KEYS } else { 0 };
        message::range(
            message,
            &Range {
                key: &self.key,
                end: &self.end,
                limit,
                ..Range::default()
            },
        );
        PendingCall::Read { pairs_min: keys }
    }

    fn count(message: &mut Vec<u8>) -> PendingCall {
        let range = Range {
            key: KEY_PREFIX,
            end: KEY_PREFIX_END,
            count_only: true,
            ..Range::default()
        };
        message::range(message, &range);
        PendingCall::Count
    }

    /// Encodes a compare-and-swap on the client's key, or a put if the key's revision is not yet known.
    fn swap(&mut self, client: usize, message: &mut Vec<u8>) -> PendingCall {
        self.key.clear();
        key(&mut self.key, SWAP_PREFIX, (self.first_client + client) as u64);
        let revision = self.clients[client].1;
        self.spec.values.fill(&mut self.random, &mut self.value);
        if revision == 0 {
            message::put(message, &self.key, &self.value);
            return PendingCall::Prepare;
        }
        message::guarded_put(message, &self.key, revision, &self.value, 0);
        PendingCall::Swap
    }
}

impl Workload for SimpleWorkload {
    fn request(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        let pending = match self.spec.kind {
            WorkloadKind::Put => self.put(message),
            WorkloadKind::Get => self.get(false, message),
            WorkloadKind::SerializableGet => self.get(true, message),
            WorkloadKind::Range => self.page(false, message),
            WorkloadKind::List => self.page(true, message),
            WorkloadKind::Count => Self::count(message),
            WorkloadKind::Txn => self.swap(client, message),
            WorkloadKind::Mix => match self.random.below(10) {
                0..5 => self.swap(client, message),
                5..9 => self.get(false, message),
                _ => self.page(true, message),
            },
            WorkloadKind::Watch => self.watched_put(began, message),
            WorkloadKind::Kube | WorkloadKind::Keepalive => unreachable!("they have calls of their own"),
        };
        self.clients[client].0 = pending;
        Some(match pending {
            PendingCall::Put | PendingCall::WatchedPut | PendingCall::Prepare => message::PUT,
            PendingCall::Swap => message::TXN,
            PendingCall::Read { .. } | PendingCall::Count => message::RANGE,
        })
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        let (pending, revision) = &mut self.clients[client];
        match *pending {
            PendingCall::Put | PendingCall::WatchedPut if answer.is_empty() => {
                ResponseClass::Wrong("empty response")
            }
            PendingCall::Put => ResponseClass::Counted,
            PendingCall::WatchedPut => {
                self.written.add(message::revision(answer));
                ResponseClass::Counted
            }
            PendingCall::Prepare => {
                *revision = message::revision(answer);
                ResponseClass::Prepared
            }
            PendingCall::Swap if message::find_number(answer, 2) == 1 => {
                *revision = message::revision(answer);
                ResponseClass::Counted
            }
            PendingCall::Swap => {
                *revision = 0;
                ResponseClass::Wrong("another client wrote this client's key")
            }
            PendingCall::Read { pairs_min } => judge_read(pairs_min, answer),
            PendingCall::Count if message::find_number(answer, 4) >= self.spec.keys => ResponseClass::Counted,
            PendingCall::Count => ResponseClass::Wrong("the key count is lower than expected"),
        }
    }

    fn message_bytes_max(&self) -> usize {
        self.spec.value_bytes + 256
    }
}

/// Checks the response to a read of at least `pairs_min` pairs.
pub(super) fn judge_read(pairs_min: u64, answer: &[u8]) -> ResponseClass {
    match message::count_of(answer, 2) as u64 >= pairs_min {
        true => ResponseClass::Counted,
        false => ResponseClass::Wrong("keys are missing from the response"),
    }
}

impl WriteTrackingWorkload for SimpleWorkload {
    fn written(&self) -> Vec<RevisionDigest> {
        vec![self.written]
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_spec;
    use super::*;
    use almadia_proto::etcdserverpb::{PutRequest, PutResponse, ResponseHeader, TxnResponse};
    use prost::Message;
    use std::time::Duration;

    /// A client learns its key's revision, uses it as the guard, and learns it again after a failed swap.
    #[test]
    fn compare_and_swap_tracks_key_revision() {
        let answer = |revision, succeeded| {
            let header = Some(ResponseHeader {
                revision,
                ..Default::default()
            });
            TxnResponse {
                header,
                succeeded,
                responses: Vec::new(),
            }
            .encode_to_vec()
        };
        let mut calls = SimpleWorkload::new(test_spec(WorkloadKind::Txn, 10), 0, 1, 1);
        let (mut message, now) = (Vec::new(), Instant::now());
        assert_eq!(calls.request(0, now, &mut message), Some(message::PUT));
        assert_eq!(calls.answer(0, &answer(7, false)), ResponseClass::Prepared);
        message.clear();
        assert_eq!(calls.request(0, now, &mut message), Some(message::TXN));
        assert_eq!(calls.answer(0, &answer(9, true)), ResponseClass::Counted);
        message.clear();
        assert_eq!(calls.request(0, now, &mut message), Some(message::TXN));
        assert!(matches!(
            calls.answer(0, &answer(9, false)),
            ResponseClass::Wrong(_)
        ));
        message.clear();
        assert_eq!(calls.request(0, now, &mut message), Some(message::PUT));
    }

    /// A watched put contains its scheduled time, and is recorded once it is acknowledged.
    #[test]
    fn watched_puts_are_timestamped_and_recorded() {
        let spec = test_spec(WorkloadKind::Watch, 10);
        let began = spec.stamps_from + Duration::from_nanos(12_345);
        let mut calls = SimpleWorkload::new(spec, 0, 1, 1);
        let mut message = Vec::new();
        assert_eq!(calls.request(0, began, &mut message), Some(message::PUT));
        let put = PutRequest::decode(&message[..]).expect("valid");
        assert_eq!(put.value[..8], 12_345_u64.to_le_bytes());
        let header = Some(ResponseHeader {
            revision: 9,
            ..ResponseHeader::default()
        });
        let answer = PutResponse {
            header,
            prev_kv: None,
        }
        .encode_to_vec();
        assert_eq!(calls.written()[0].count, 0);
        assert_eq!(calls.answer(0, &answer), ResponseClass::Counted);
        let mut expected = RevisionDigest::default();
        expected.add(9);
        assert_eq!(calls.written(), [expected]);
    }
}
