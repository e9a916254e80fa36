//! Runs finite workloads: preloading the keys, or a fixed number of calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use super::values::SplitMix64;
use super::{KEY_PREFIX, WorkloadSpec, key};
use crate::engine::load::{ResponseClass, Workload};
use crate::engine::method::Method;
use crate::message;

/// Keys per preload transaction. etcd allows 128.
const PRELOAD_BATCH: u64 = 100;

/// Writes the keys that are read later.
pub struct PreloadWorkload {
    spec: WorkloadSpec,
    random: SplitMix64,
    next: u64,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl PreloadWorkload {
    /// Creates a workload that writes all keys of `spec`.
    pub fn new(spec: WorkloadSpec) -> Self {
        Self {
            random: SplitMix64(1),
            next: 0,
            key: Vec::new(),
            value: vec![0; spec.value_bytes],
            spec,
        }
    }

    fn batch(&self) -> u64 {
        // A transaction stays well below the size that every server accepts.
        PRELOAD_BATCH
            .min(32 * 1024 / (self.spec.value_bytes as u64 + 64))
            .max(1)
    }
}

impl Workload for PreloadWorkload {
    fn request(&mut self, _client: usize, _began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        if self.next >= self.spec.keys {
            return None;
        }
        let until = (self.next + self.batch()).min(self.spec.keys);
        for number in self.next..until {
            self.key.clear();
            key(&mut self.key, KEY_PREFIX, number);
            self.spec.values.fill(&mut self.random, &mut self.value);
            message::put_in_txn(message, &self.key, &self.value);
        }
        self.next = until;
        Some(message::TXN)
    }

    fn answer(&mut self, _client: usize, answer: &[u8]) -> ResponseClass {
        if message::find_number(answer, 2) == 1 {
            ResponseClass::Counted
        } else {
            ResponseClass::Wrong("the write was not applied")
        }
    }

    fn message_bytes_max(&self) -> usize {
        (self.batch() as usize) * (self.spec.value_bytes + 64)
    }
}

/// A workload that ends after a number of calls.
pub struct LimitedWorkload<W> {
    calls: W,
    left: u64,
}

impl<W> LimitedWorkload<W> {
    /// Limits a workload to `calls_max` calls.
    pub fn new(calls: W, calls_max: u64) -> Self {
        let left = calls_max;
        Self { calls, left }
    }
}

impl<W: Workload> Workload for LimitedWorkload<W> {
    fn request(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        self.left = self.left.checked_sub(1)?;
        self.calls.request(client, began, message)
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        self.calls.answer(client, answer)
    }

    fn message_bytes_max(&self) -> usize {
        self.calls.message_bytes_max()
    }
}

/// A workload that ends on request.
pub struct StoppableWorkload<'a, W> {
    calls: W,
    stop: &'a AtomicBool,
}

impl<'a, W> StoppableWorkload<'a, W> {
    /// Wraps a workload so that it ends when `stop` is set.
    pub fn new(calls: W, stop: &'a AtomicBool) -> Self {
        Self { calls, stop }
    }
}

impl<W: Workload> Workload for StoppableWorkload<'_, W> {
    fn request(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        if self.stop.load(Ordering::Relaxed) {
            return None;
        }
        self.calls.request(client, began, message)
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        self.calls.answer(client, answer)
    }

    fn message_bytes_max(&self) -> usize {
        self.calls.message_bytes_max()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{kind::WorkloadKind, plain::SimpleWorkload, test_spec};
    use super::*;
    use almadia_proto::etcdserverpb::TxnRequest;
    use almadia_proto::etcdserverpb::request_op::Request;
    use prost::Message;

    #[test]
    fn preload_writes_every_key_once() {
        let mut preload = PreloadWorkload::new(test_spec(WorkloadKind::Put, 250));
        let mut keys = Vec::new();
        let mut message = Vec::new();
        while preload.request(0, Instant::now(), &mut message).is_some() {
            assert!(message.len() <= preload.message_bytes_max());
            let txn = TxnRequest::decode(&message[..]).expect("valid");
            keys.extend(txn.success.into_iter().map(|operation| match operation.request {
                Some(Request::RequestPut(put)) => put.key,
                other => panic!("{other:?}"),
            }));
            message.clear();
        }
        assert_eq!(keys.len(), 250);
        assert!(keys.is_sorted());
    }

    #[test]
    fn bounded_workloads_terminate() {
        let calls = || SimpleWorkload::new(test_spec(WorkloadKind::Put, 10), 0, 1, 1);
        let count = |workload: &mut dyn Workload| {
            let is_call = |_: &usize| workload.request(0, Instant::now(), &mut Vec::new()).is_some();
            (0..100).take_while(is_call).count()
        };
        assert_eq!(count(&mut LimitedWorkload::new(calls(), 7)), 7);
        let stop = AtomicBool::new(false);
        let mut stoppable = StoppableWorkload::new(calls(), &stop);
        assert_eq!(count(&mut stoppable), 100);
        stop.store(true, Ordering::Relaxed);
        assert_eq!(count(&mut stoppable), 0);
    }
}
