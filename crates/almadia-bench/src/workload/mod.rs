//! Generates the calls that the benchmark's clients make.
//!
//! The calls are deterministic for a given seed. The engine sends them.

pub mod kind;
pub mod kube;
pub mod leases;
pub mod plain;
pub mod preload;
pub mod values;

use std::time::Instant;

use self::kind::WorkloadKind;
use self::values::{SplitMix64, ValueSource};
use super::engine::load::Workload;
use super::revision_digest::RevisionDigest;

/// The prefix of all keys that the benchmark reads.
pub const KEY_PREFIX: &[u8] = b"almadia-bench/";
/// The exclusive end of the key prefix range.
pub const KEY_PREFIX_END: &[u8] = b"almadia-bench0";
/// The prefix of the per-client compare-and-swap keys. It is separate so that the key count stays constant.
pub const SWAP_PREFIX: &[u8] = b"almadia-bench-swap/";
/// The exclusive end of the swap prefix range.
pub const SWAP_PREFIX_END: &[u8] = b"almadia-bench-swap0";
/// Number of keys per range request or list page.
pub const PAGE_KEYS: u64 = 500;
/// Size of the timestamp at the start of a value, which records when its put was due.
pub const STAMP_BYTES: usize = 8;

/// The parameters of a workload.
#[derive(Clone, Debug)]
pub struct WorkloadSpec {
    /// The workload type.
    pub kind: WorkloadKind,
    /// The number of keys.
    pub keys: u64,
    /// Size of written values.
    pub value_bytes: usize,
    /// The source of values.
    pub values: ValueSource,
    /// The epoch of the timestamps in values.
    pub stamps_from: Instant,
}

impl WorkloadSpec {
    /// Fills `value`, including its scheduled time if it is large enough.
    fn stamped_value(&self, random: &mut SplitMix64, began: Instant, value: &mut [u8]) {
        self.values.fill(random, value);
        if let Some(stamp) = value.first_chunk_mut::<STAMP_BYTES>() {
            let due_ns = began.saturating_duration_since(self.stamps_from).as_nanos() as u64;
            *stamp = due_ns.to_le_bytes();
        }
    }
}

/// A workload that tracks its acknowledged writes, shared by all clients on a thread.
pub trait WriteTrackingWorkload: Workload {
    /// The acknowledged writes to each watched range.
    fn written(&self) -> Vec<RevisionDigest> {
        Vec::new()
    }
}

/// Creates the workload for `clients` clients, numbered from `first_client`.
pub fn calls(
    spec: WorkloadSpec,
    first_client: usize,
    clients: usize,
    seed: u64,
) -> Box<dyn WriteTrackingWorkload> {
    match spec.kind {
        WorkloadKind::Kube => Box::new(kube::KubeWorkload::new(spec, first_client, clients, seed)),
        WorkloadKind::Keepalive => Box::new(leases::KeepAliveWorkload::new(clients)),
        _ => Box::new(plain::SimpleWorkload::new(spec, first_client, clients, seed)),
    }
}

/// Appends the key with this number.
pub fn key(out: &mut Vec<u8>, prefix: &[u8], number: u64) {
    out.extend_from_slice(prefix);
    let mut digits = [b'0'; 10];
    let mut rest = number;
    for digit in digits.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    out.extend_from_slice(&digits);
}

/// Returns a test specification with 256-byte values.
#[cfg(test)]
pub fn test_spec(kind: WorkloadKind, keys: u64) -> WorkloadSpec {
    WorkloadSpec {
        kind,
        keys,
        value_bytes: 256,
        values: ValueSource::Random,
        stamps_from: Instant::now(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message;
    use almadia_proto::etcdserverpb::{PutRequest, RangeRequest};
    use prost::Message;

    #[test]
    fn keys_sort_numerically() {
        let text = |number| {
            let mut out = Vec::new();
            key(&mut out, KEY_PREFIX, number);
            out
        };
        assert_eq!(text(42), b"almadia-bench/0000000042");
        assert!(text(9) < text(10) && text(99_999) < text(100_000));
        assert!(&text(9_999_999_999)[..] < KEY_PREFIX_END);
    }

    #[test]
    fn requests_respect_size_limit_and_key_prefix() {
        for kind in WorkloadKind::ALL {
            let mut calls = calls(test_spec(kind, 2_000), 3, 2, 1);
            for _ in 0..200 {
                let mut message = Vec::new();
                let method = calls
                    .request(1, Instant::now(), &mut message)
                    .expect("never exhausted");
                assert!(message.len() <= calls.message_bytes_max());
                if method == message::RANGE {
                    let range = RangeRequest::decode(&message[..]).expect("valid");
                    assert!(range.key.starts_with(KEY_PREFIX));
                } else if method == message::PUT {
                    assert_eq!(PutRequest::decode(&message[..]).expect("valid").value.len(), 256);
                }
            }
        }
    }
}
