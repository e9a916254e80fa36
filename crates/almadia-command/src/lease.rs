//! Defines the lease commands, as log entries.
//!
//! The leader tracks expiry and records the remaining TTLs in these commands, so applying them needs no clock.

use prost::Message;

/// Grant a lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseGrant {
    /// Lease ID, which is never 0. If the client omits it, the server chooses one before proposing.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// TTL in seconds, already raised to the minimum.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
}

/// Revoke a lease and delete its keys, in one revision.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseRevoke {
    /// Lease ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The term in which the leader expired the lease, or 0 for a client request. The command is rejected in any other
    /// term, because only that term's leader knows which leases were renewed.
    #[prost(uint64, tag = "2")]
    pub expired_in_term: u64,
    /// Log index of the expired lease's grant, or 0 to match any. A client may since have revoked the lease and reused
    /// its ID.
    #[prost(uint64, tag = "3")]
    pub granted: u64,
}

/// Persist the remaining TTLs of leases, so that a new leader does not reset them.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseCheckpoint {
    /// The leases; unknown ones are skipped.
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<LeaseRemaining>,
    /// Term of the leader that measured the times. The command has no effect in any other term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

/// The remaining time of one lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseRemaining {
    /// Lease ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Remaining time in milliseconds, or 0 for the full TTL.
    #[prost(int64, tag = "2")]
    pub remaining_ms: i64,
    /// Log index of the lease's grant, or 0 to match any.
    #[prost(uint64, tag = "3")]
    pub granted: u64,
}
