//! Renews leases continuously, or applies one action to many leases.

use std::time::Instant;

use super::{WriteTrackingWorkload, key};
use crate::engine::load::{ResponseClass, Workload};
use crate::engine::method::Method;
use crate::message;

/// The prefix of keys with leases.
pub const LEASED_PREFIX: &[u8] = b"almadia-bench-lease/";
/// The exclusive end of the prefix range.
pub const LEASED_PREFIX_END: &[u8] = b"almadia-bench-lease0";
/// TTL of the continuously renewed leases, slightly longer than the measurement.
const RENEWED_TTL_SECONDS: u64 = 60;
/// Maximum size of a lease request.
const MESSAGE_BYTES_MAX: usize = 64;

/// A workload in which each client renews its own lease on its own stream.
pub struct KeepAliveWorkload {
    /// Each client's lease ID, or 0 if none has been granted yet.
    leases: Vec<u64>,
    is_granting: Vec<bool>,
}

impl KeepAliveWorkload {
    /// Creates the workload for `clients` clients.
    pub fn new(clients: usize) -> Self {
        Self {
            leases: vec![0; clients],
            is_granting: vec![false; clients],
        }
    }
}

impl Workload for KeepAliveWorkload {
    fn request(&mut self, client: usize, _began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        let lease = self.leases[client];
        self.is_granting[client] = lease == 0;
        if lease == 0 {
            message::lease_grant(message, 0, RENEWED_TTL_SECONDS);
            return Some(message::LEASE_GRANT);
        }
        message::lease_id(message, lease);
        Some(message::LEASE_KEEP_ALIVE)
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        let (lease, ttl) = (message::find_number(answer, 2), message::find_number(answer, 3));
        if self.is_granting[client] {
            self.leases[client] = lease;
            return match lease {
                0 => ResponseClass::Wrong("a lease was not granted"),
                _ => ResponseClass::Prepared,
            };
        }
        if lease == self.leases[client] && ttl > 0 {
            return ResponseClass::Counted;
        }
        self.leases[client] = 0;
        ResponseClass::Wrong("a lease expired unexpectedly")
    }

    fn message_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

impl WriteTrackingWorkload for KeepAliveWorkload {}

/// The action that a pass applies to each lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// Grants the lease.
    Grant {
        /// The lease's TTL.
        ttl_seconds: u64,
    },
    /// Attaches a key to the lease.
    Attach,
    /// Renews the lease.
    Renew,
    /// Revokes the lease.
    Revoke,
}

/// Applies an action once to each of many leases.
pub struct BulkLeaseWorkload {
    action: LeaseAction,
    next: u64,
    end: u64,
    key: Vec<u8>,
    /// The lease in each client's current call.
    asked: Vec<u64>,
    /// The largest TTL in the responses.
    pub ttl_seconds: u64,
}

impl BulkLeaseWorkload {
    /// Creates a pass over `count` leases, numbered from `first`.
    pub fn new(action: LeaseAction, first: u64, count: u64, clients: usize) -> Self {
        Self {
            action,
            next: first,
            end: first + count,
            key: Vec::new(),
            asked: vec![0; clients],
            ttl_seconds: 0,
        }
    }
}

impl Workload for BulkLeaseWorkload {
    fn request(&mut self, client: usize, _began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        if self.next == self.end {
            return None;
        }
        let lease = self.next;
        self.next += 1;
        self.asked[client] = lease;
        Some(match self.action {
            LeaseAction::Grant { ttl_seconds } => {
                message::lease_grant(message, lease, ttl_seconds);
                message::LEASE_GRANT
            }
            LeaseAction::Attach => {
                self.key.clear();
                key(&mut self.key, LEASED_PREFIX, lease % 10_000_000_000);
                message::put_with_lease(message, &self.key, b"", lease);
                message::PUT
            }
            LeaseAction::Renew => {
                message::lease_id(message, lease);
                message::LEASE_KEEP_ALIVE
            }
            LeaseAction::Revoke => {
                message::lease_id(message, lease);
                message::LEASE_REVOKE
            }
        })
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        if matches!(self.action, LeaseAction::Attach | LeaseAction::Revoke) {
            return ResponseClass::Counted;
        }
        let (lease, ttl) = (message::find_number(answer, 2), message::find_number(answer, 3));
        if lease != self.asked[client] || ttl == 0 {
            return ResponseClass::Wrong("a lease expired unexpectedly");
        }
        self.ttl_seconds = self.ttl_seconds.max(ttl);
        ResponseClass::Counted
    }

    fn message_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::etcdserverpb::{
        LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest,
    };
    use prost::Message;

    fn answer(id: i64, ttl: i64) -> Vec<u8> {
        let header = None;
        LeaseKeepAliveResponse { header, id, ttl }.encode_to_vec()
    }

    #[test]
    fn expired_lease_is_reported_and_replaced() {
        let mut calls = KeepAliveWorkload::new(1);
        let ask = |calls: &mut KeepAliveWorkload| {
            let mut message = Vec::new();
            let method = calls.request(0, Instant::now(), &mut message);
            (method.expect("endless"), message)
        };
        assert_eq!(ask(&mut calls).0, message::LEASE_GRANT);
        assert_eq!(calls.answer(0, &answer(5, 60)), ResponseClass::Prepared);
        for (ttl, verdict) in [
            (60, ResponseClass::Counted),
            (0, ResponseClass::Wrong("a lease expired unexpectedly")),
        ] {
            let (method, message) = ask(&mut calls);
            assert_eq!(method, message::LEASE_KEEP_ALIVE);
            assert_eq!(LeaseKeepAliveRequest::decode(&message[..]).expect("valid").id, 5);
            assert_eq!(calls.answer(0, &answer(5, ttl)), verdict);
        }
        assert_eq!(ask(&mut calls).0, message::LEASE_GRANT);
    }

    #[test]
    fn pass_visits_each_lease_once() {
        let mut pass = BulkLeaseWorkload::new(LeaseAction::Grant { ttl_seconds: 9 }, 100, 3, 2);
        let mut seen = Vec::new();
        let mut message = Vec::new();
        while pass.request(1, Instant::now(), &mut message).is_some() {
            let read = LeaseGrantRequest::decode(&message[..]).expect("valid");
            assert_eq!(
                (read.ttl, pass.answer(1, &answer(read.id, 11))),
                (9, ResponseClass::Counted)
            );
            seen.push(read.id);
            message.clear();
        }
        assert_eq!((seen, pass.ttl_seconds), (vec![100, 101, 102], 11));
        let mut renewal = BulkLeaseWorkload::new(LeaseAction::Renew, 100, 3, 1);
        renewal.request(0, Instant::now(), &mut message);
        assert!(matches!(
            renewal.answer(0, &answer(100, 0)),
            ResponseClass::Wrong(_)
        ));
        message.clear();
        BulkLeaseWorkload::new(LeaseAction::Attach, u64::from(u32::MAX) << 20, 1, 1).request(
            0,
            Instant::now(),
            &mut message,
        );
        let put = PutRequest::decode(&message[..]).expect("valid");
        assert_eq!(put.lease, i64::from(u32::MAX) << 20);
        assert!(put.key.starts_with(LEASED_PREFIX) && &put.key[..] < LEASED_PREFIX_END);
        assert!(message.len() <= MESSAGE_BYTES_MAX);
    }
}
