//! Builds the requests of an amplifying history.

use super::plan::RecordShape;
use crate::history::request_op::Request::RequestPut;
use crate::history::{DeleteRangeRequest, PutRequest, Request, TxnRequest, operation};
use crate::rng::SeededRng;
use bytes::Bytes;

/// Approximate maximum size of a request: half of a simulated WAL file.
pub(super) const REQUEST_BYTES: usize = 128 << 10;

/// The default of `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;

const DELETION_PARTS: u64 = 32;

/// Builds requests, and remembers the keys that probably exist. No check relies on that.
pub(super) struct RequestBuilder {
    shape: RecordShape,
    rng: SeededRng,
    /// Ascending keys with their leases.
    keys: Vec<(Bytes, i64)>,
    created_count: u64,
}

impl RequestBuilder {
    pub(super) fn new(shape: RecordShape, seed: u64) -> Self {
        Self {
            shape,
            rng: SeededRng::new(seed, "amplifying requests"),
            keys: Vec::new(),
            created_count: 0,
        }
    }

    /// Returns a transaction that creates keys. Two of three transactions use the lease.
    pub(super) fn create(&mut self, lease: i64) -> Request {
        let (shape, lease) = (self.shape, *self.rng.pick(&[0, lease, lease]));
        transaction((0..self.operations_max(shape.value_bytes)).map(|_| {
            self.created_count += 1;
            let mut key = self.key_prefix(self.created_count);
            key.extend(self.random_bytes(shape.random_key_bytes));
            let key = Bytes::from(key);
            self.keys.push((key.clone(), lease));
            let value = match shape.is_compressible {
                true => vec![0; shape.value_bytes].into(),
                false => self.random_bytes(shape.value_bytes),
            };
            PutRequest {
                key,
                value,
                lease,
                ..PutRequest::default()
            }
        }))
    }

    /// Returns a transaction that copies the values of up to `count` keys.
    pub(super) fn copy(&self, count: usize, prev_kv: bool) -> Request {
        let keys = self.keys.iter().take(count.min(self.operations_max(0)));
        transaction(keys.map(|(key, _)| PutRequest {
            key: key.clone(),
            ignore_value: true,
            ignore_lease: true,
            prev_kv,
            ..PutRequest::default()
        }))
    }

    pub(super) fn overwrite(&mut self) -> Request {
        Request::Put(PutRequest {
            key: "churn".into(),
            value: self.random_bytes(REQUEST_BYTES),
            ..PutRequest::default()
        })
    }

    /// Returns a deletion of the newest keys.
    pub(super) fn delete_some(&mut self, prev_kv: bool) -> Request {
        let kept_count = self.rng.below(self.keys.len() as u64 * 4 / 5) as usize;
        let first = self.keys.drain(kept_count..).next();
        delete_from(first.map_or("k".into(), |(key, _)| key), prev_kv)
    }

    /// Returns deletions that together cover all created keys, the newest first.
    pub(super) fn delete_in_parts(&self) -> Vec<Request> {
        let firsts = (0..DELETION_PARTS)
            .rev()
            .map(|part| self.created_count * part / DELETION_PARTS);
        Vec::from_iter(firsts.map(|first| delete_from(self.key_prefix(first).into(), false)))
    }

    /// Forgets the keys of the oldest lease, and returns that lease.
    pub(super) fn take_lease(&mut self) -> Option<i64> {
        let oldest = self
            .keys
            .iter()
            .map(|(_, lease)| *lease)
            .find(|lease| *lease != 0)?;
        self.keys.retain(|(_, lease)| *lease != oldest);
        Some(oldest)
    }

    fn key_prefix(&self, number: u64) -> Vec<u8> {
        format!("{}k{number:07}", "p".repeat(self.shape.shared_key_bytes)).into_bytes()
    }

    fn operations_max(&self, value_bytes: usize) -> usize {
        let put_bytes = self.shape.shared_key_bytes + self.shape.random_key_bytes + value_bytes;
        OPERATIONS_MAX.min(REQUEST_BYTES / put_bytes)
    }

    fn random_bytes(&mut self, len: usize) -> Bytes {
        let words = (0..len.div_ceil(8)).map(|_| self.rng.draw().to_le_bytes());
        Bytes::from(Vec::from_iter(words).into_flattened()).slice(..len)
    }
}

pub(super) fn delete_from(key: Bytes, prev_kv: bool) -> Request {
    let range_end = "\0".into();
    DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    }
    .into()
}

fn transaction(puts: impl Iterator<Item = PutRequest>) -> Request {
    Request::Txn(TxnRequest {
        success: puts.map(|put| operation(RequestPut(put))).collect(),
        ..TxnRequest::default()
    })
}
