//! Sends unary requests that only the leader can handle.
//!
//! The requests use the forward lane. Their types are defined here, and the modules that own the state handle them.
//! Every request is self-contained and idempotent.

use crate::access::leader_check::{
    AuthVersion, EncodedAuthTable, RenewalCheck, RenewalCondition, confirmed_view,
};
use crate::corruption_check::{self, HashChecker};
use crate::forward::client;
use crate::leases::{Lessor, TtlLookup};
use crate::maintenance::RepairRecords;
use crate::membership::change_service::ChangeService;
use crate::membership::reconcile::ClusterStatus;
use crate::membership::request::{ChangeRequest, ChangeResponse};
use crate::overview::{Report, ReportOptions};
use crate::settings::{SettingChange, SettingResponse, SettingService};
use almadia_command::{LeaseId, MemberId};
use almadia_consensus::Consensus;
use almadia_store::disk::{HistoryChunk, HistoryChunkRequest};
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Delay before a retry, which gives a new leader time to become ready.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A request to the leader.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderRequest {
    #[prost(
        oneof = "LeaderRequestKind",
        tags = "2, 3, 4, 5, 10, 11, 20, 21, 30, 31, 32, 33, 34, 35, 40, 41, 42, 50, 60"
    )]
    pub kind: Option<LeaderRequestKind>,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum LeaderRequestKind {
    /// Renew these leases.
    #[prost(message, tag = "2")]
    KeepAlive(LeaseIds),
    /// Get the remaining TTL of a lease.
    #[prost(int64, tag = "3")]
    LeaseTimeLeft(i64),
    /// List up to [`LEASES_MAX`] leases in order of expiry, starting at the given offset.
    #[prost(uint64, tag = "4")]
    LeasesByExpiry(u64),
    /// Renew these leases, each only if its condition holds. Requires cluster version 8.
    #[prost(message, tag = "5")]
    KeepAliveIf(Renewals),
    /// Change the membership.
    #[prost(message, tag = "10")]
    Membership(ChangeRequest),
    /// Get the cluster status.
    #[prost(bool, tag = "11")]
    ClusterStatus(bool),
    /// Compare the member's state with the leader's.
    #[prost(message, tag = "20")]
    CompareState(StateHash),
    /// Send a snapshot of the leader's state to the member with this ID.
    #[prost(uint64, tag = "21")]
    SendState(u64),
    /// Get the recipient's own status. Any member can handle this request.
    #[prost(message, tag = "30")]
    StatusQuery(ReportOptions),
    /// Read the records at these positions to repair a segment. Any member can respond, except on older releases.
    #[prost(message, tag = "31")]
    ReadRecords(RepairRecords),
    /// Get the recipient's [`almadia_command::COMMANDS_VERSION`]. Releases with version 1 send an empty response.
    #[prost(bool, tag = "32")]
    CommandsVersion(bool),
    /// Read a part of the retained history. Any member can respond.
    #[prost(message, tag = "33")]
    ReadHistory(HistoryChunkRequest),
    /// Pass a diagnostic query to the recipient's API layer. Older releases send an empty response.
    #[prost(bytes = "bytes", tag = "34")]
    Inspect(Bytes),
    /// Get the part of the retained history that the recipient has yet to copy. Older releases send an empty response.
    #[prost(bool, tag = "35")]
    HistoryGap(bool),
    /// Get the version of the leader's users and roles. Older releases send an empty response.
    #[prost(bool, tag = "40")]
    AuthVersion(bool),
    /// Get the leader's users and roles. Older releases send an empty response.
    #[prost(bool, tag = "41")]
    AuthTable(bool),
    /// Check whether a user may renew a lease. Older releases send an empty response.
    #[prost(message, tag = "42")]
    MayRenew(RenewalCheck),
    /// List the members that cannot write checkpoints or their WAL. Older releases send an empty response.
    #[prost(bool, tag = "50")]
    UnableToWrite(bool),
    /// Change a quota or the retention policy. Older releases respond with the cluster status.
    #[prost(message, tag = "60")]
    ChangeSetting(Box<SettingChange>),
}

/// The hash of a member's state at a compaction.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StateHash {
    /// The ID of the reporting member.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The index of the compaction's entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The state hash.
    #[prost(fixed64, tag = "3")]
    pub hash: u64,
}

/// Maximum number of leases per response. At eight bytes each, they easily fit into a frame.
pub const LEASES_MAX: usize = 500_000;

/// A list of member IDs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberIds {
    #[prost(fixed64, repeated, tag = "1")]
    pub members: Vec<u64>,
}

/// A list of lease IDs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseIds {
    #[prost(sfixed64, repeated, tag = "1")]
    pub leases: Vec<i64>,
}

impl LeaseIds {
    /// Returns renewals that the sender has authorized.
    fn renewals(self) -> Vec<Renewal> {
        Vec::from_iter(self.leases.into_iter().map(|lease| Renewal {
            lease,
            condition: None,
        }))
    }
}

/// A batch of lease renewals.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Renewals {
    #[prost(message, repeated, tag = "1")]
    pub renewals: Vec<Renewal>,
}

/// A lease to renew, and what the leader must check first, unless the sender has authorized the renewal.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Renewal {
    #[prost(sfixed64, tag = "1")]
    pub lease: i64,
    #[prost(message, optional, tag = "2")]
    pub condition: Option<RenewalCondition>,
}

/// In [`KeepAliveResults`]: the leader must apply an entry first, so the caller must retry.
pub const RENEWAL_PENDING: i64 = -1;

/// In [`KeepAliveResults`]: the renewal's condition does not hold.
pub const RENEWAL_DECLINED: i64 = -2;

/// The results of a batch of lease renewals, in request order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeepAliveResults {
    /// The granted TTLs in seconds. 0 means that the lease does not exist.
    #[prost(int64, repeated, tag = "1")]
    pub ttls: Vec<i64>,
}

/// The granted and remaining TTL of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseTtl {
    /// The granted TTL in seconds.
    #[prost(int64, tag = "1")]
    pub granted: i64,
    /// The remaining TTL in milliseconds, or 0 if the lease has expired or does not exist.
    #[prost(int64, tag = "2")]
    pub remaining_ms: i64,
}

/// The leader's response.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderResponse {
    #[prost(
        oneof = "LeaderResponseKind",
        tags = "2, 3, 4, 10, 11, 20, 21, 30, 31, 32, 33, 34, 35, 40, 41, 42, 50, 60"
    )]
    pub kind: Option<LeaderResponseKind>,
}

/// The kinds of responses, one for each request.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum LeaderResponseKind {
    /// See [`LeaderRequestKind::Membership`].
    #[prost(message, tag = "10")]
    Membership(ChangeResponse),
    /// See [`LeaderRequestKind::ClusterStatus`].
    #[prost(message, tag = "11")]
    ClusterStatus(ClusterStatus),
    /// See [`LeaderRequestKind::KeepAlive`].
    #[prost(message, tag = "2")]
    KeptAlive(KeepAliveResults),
    /// See [`LeaderRequestKind::LeaseTimeLeft`].
    #[prost(message, tag = "3")]
    LeaseTimeLeft(LeaseTtl),
    /// See [`LeaderRequestKind::LeasesByExpiry`].
    #[prost(message, tag = "4")]
    Leases(LeaseIds),
    /// The encoded result of a [`LeaderRequestKind::CompareState`].
    #[prost(uint32, tag = "20")]
    StateCompared(u32),
    /// Confirms that the transfer requested by [`LeaderRequestKind::SendState`] has started.
    #[prost(bool, tag = "21")]
    StateComes(bool),
    /// See [`LeaderRequestKind::StatusQuery`].
    #[prost(message, tag = "30")]
    StatusReport(Box<Report>),
    /// The response to [`LeaderRequestKind::ReadRecords`]: the first requested records that the member has.
    #[prost(message, tag = "31")]
    Records(RepairRecords),
    /// See [`LeaderRequestKind::CommandsVersion`].
    #[prost(uint32, tag = "32")]
    CommandsVersion(u32),
    /// See [`LeaderRequestKind::ReadHistory`].
    #[prost(message, tag = "33")]
    History(HistoryChunk),
    /// See [`LeaderRequestKind::Inspect`].
    #[prost(bytes = "bytes", tag = "34")]
    Inspection(Bytes),
    /// See [`LeaderRequestKind::HistoryGap`].
    #[prost(message, tag = "35")]
    HistoryGap(HistoryChunkRequest),
    /// See [`LeaderRequestKind::AuthVersion`].
    #[prost(message, tag = "40")]
    AuthVersion(AuthVersion),
    /// See [`LeaderRequestKind::AuthTable`].
    #[prost(message, tag = "41")]
    AuthTable(EncodedAuthTable),
    /// See [`LeaderRequestKind::MayRenew`].
    #[prost(bool, tag = "42")]
    MayRenew(bool),
    /// See [`LeaderRequestKind::UnableToWrite`].
    #[prost(message, tag = "50")]
    UnableToWrite(MemberIds),
    /// See [`LeaderRequestKind::ChangeSetting`].
    #[prost(message, tag = "60")]
    SettingChanged(SettingResponse),
}

impl From<LeaderRequestKind> for LeaderRequest {
    fn from(kind: LeaderRequestKind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl LeaderRequest {
    /// Encodes the request.
    pub fn encode_bytes(&self) -> Bytes {
        let mut bytes = Vec::new();
        // A decoder keeps the last kind that it knows. An empty response would not tell an older leader from a follower.
        if matches!(self.kind, Some(LeaderRequestKind::ChangeSetting(_))) {
            LeaderRequestKind::ClusterStatus(true).encode(&mut bytes);
        }
        self.encode(&mut bytes).expect("a vector grows as needed");
        bytes.into()
    }
}

impl LeaderResponse {
    /// Decodes a response. Returns `None` if the responder is not the leader or does not support the request.
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::decode(bytes).ok().filter(|answer| answer.kind.is_some())
    }
}

/// An error from a request to the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderRequestError {
    /// No leader was found before the timeout. The request was not sent.
    #[error("there is no leader")]
    NoLeader,
    /// The request timed out, but the leader may have executed it.
    #[error("timed out waiting for a response from the leader")]
    TimedOut,
    /// The member is stopping. The request was not sent.
    #[error("the member is stopping")]
    Stopped,
}

/// Handles requests on the leader. Cheap to clone.
#[derive(Clone)]
pub struct LeaderService {
    consensus: Consensus,
    lessor: Lessor,
    hash_checker: HashChecker,
    change_service: ChangeService,
    pub(crate) settings: SettingService,
}

impl LeaderService {
    /// Creates the service for this member.
    pub fn new(
        consensus: Consensus,
        lessor: Lessor,
        hash_checker: HashChecker,
        change_service: ChangeService,
        settings: SettingService,
    ) -> Self {
        Self {
            consensus,
            lessor,
            hash_checker,
            change_service,
            settings,
        }
    }

    /// Renews a lease without waiting, if this member's leadership is confirmed.
    pub fn renew_at_once(&self, lease: LeaseId) -> Option<i64> {
        self.lessor.renew_at_once(lease)
    }

    /// Handles a request. Returns `None` if this member is not the leader or does not support the request.
    pub async fn answer(&self, request: LeaderRequest) -> Option<LeaderResponse> {
        if !self.consensus.standing().borrow().leading {
            return None;
        }
        let kind = match request.kind? {
            LeaderRequestKind::AuthVersion(_) => {
                let view = confirmed_view(&self.consensus).await?;
                LeaderResponseKind::AuthVersion(AuthVersion::of(view.auth()))
            }
            LeaderRequestKind::AuthTable(_) => {
                LeaderResponseKind::AuthTable(EncodedAuthTable::of(&*confirmed_view(&self.consensus).await?))
            }
            LeaderRequestKind::MayRenew(check) => {
                LeaderResponseKind::MayRenew(check.passes(&*confirmed_view(&self.consensus).await?))
            }
            LeaderRequestKind::UnableToWrite(_) => {
                let members = self.consensus.members_unable_to_write();
                let members = members.into_iter().map(|member| member.0).collect();
                LeaderResponseKind::UnableToWrite(MemberIds { members })
            }
            LeaderRequestKind::CompareState(reported) => LeaderResponseKind::StateCompared(
                corruption_check::number_of(self.hash_checker.hash_checker(reported).await),
            ),
            LeaderRequestKind::SendState(member) => {
                self.hash_checker.send_state(MemberId(member));
                LeaderResponseKind::StateComes(true)
            }
            LeaderRequestKind::ClusterStatus(_) => {
                LeaderResponseKind::ClusterStatus(self.change_service.reconciler().cluster_status())
            }
            // The member handles these requests before they reach this service.
            LeaderRequestKind::StatusQuery(_)
            | LeaderRequestKind::ReadRecords(_)
            | LeaderRequestKind::ReadHistory(_)
            | LeaderRequestKind::HistoryGap(_)
            | LeaderRequestKind::Inspect(_)
            | LeaderRequestKind::CommandsVersion(_) => return None,
            LeaderRequestKind::Membership(request) => {
                LeaderResponseKind::Membership(self.change_service.answer(&request).await?)
            }
            LeaderRequestKind::ChangeSetting(change) => {
                LeaderResponseKind::SettingChanged(self.settings.answer(*change).await?)
            }
            LeaderRequestKind::KeepAlive(leases) => {
                LeaderResponseKind::KeptAlive(self.lessor.keep_alive(&leases.renewals()).await?)
            }
            LeaderRequestKind::KeepAliveIf(Renewals { renewals }) => {
                LeaderResponseKind::KeptAlive(self.lessor.keep_alive(&renewals).await?)
            }
            LeaderRequestKind::LeaseTimeLeft(lease) => {
                LeaderResponseKind::LeaseTimeLeft(self.time_left(LeaseId(lease)).await?)
            }
            LeaderRequestKind::LeasesByExpiry(without) => {
                let leases = self.lessor.by_expiry().await?;
                let without = usize::try_from(without).unwrap_or(usize::MAX);
                let leases = leases.into_iter().skip(without).take(LEASES_MAX);
                let leases = leases.map(|lease| lease.0).collect();
                LeaderResponseKind::Leases(LeaseIds { leases })
            }
        };
        Some(LeaderResponse { kind: Some(kind) })
    }

    async fn time_left(&self, lease: LeaseId) -> Option<LeaseTtl> {
        let (granted, left) = match self.lessor.time_left(lease).await {
            TtlLookup::Found { granted_s, remaining } => (granted_s, remaining),
            TtlLookup::NotFound => (0, Duration::ZERO),
            TtlLookup::NotLeader => return None,
        };
        let remaining_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
        Some(LeaseTtl {
            granted,
            remaining_ms,
        })
    }
}

/// Sends requests to the leader. Cheap to clone.
#[derive(Clone)]
pub struct LeaderClient {
    /// Provides the current leader.
    pub consensus: Consensus,
    /// Forwards requests to a remote leader.
    pub forward: mpsc::Sender<client::ForwardMessage>,
    /// Handles requests while this member is the leader.
    pub leader_service: LeaderService,
    /// How long to wait for a response.
    pub timeout: Duration,
}

impl LeaderClient {
    /// Sends an idempotent request to the leader, which may be this member, and retries until it responds.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if there is no response before the timeout.
    pub async fn ask(&self, request: LeaderRequest) -> Result<LeaderResponse, LeaderRequestError> {
        let mut is_sent = false;
        let sending = self.send_until_answered(request, &mut is_sent);
        match tokio::time::timeout(self.timeout, sending).await {
            Ok(Some(answer)) => Ok(answer),
            // The leader may have done the work, and its response was lost.
            _ if is_sent => Err(LeaderRequestError::TimedOut),
            Ok(None) => Err(LeaderRequestError::Stopped),
            Err(_) if self.consensus.standing().borrow().leader.is_none() => {
                Err(LeaderRequestError::NoLeader)
            }
            Err(_) => Err(LeaderRequestError::TimedOut),
        }
    }

    /// Retries until the leader responds or the member stops (`None`). Sets `is_sent` once delivery is possible.
    async fn send_until_answered(
        &self,
        request: LeaderRequest,
        is_sent: &mut bool,
    ) -> Option<LeaderResponse> {
        let mut standing = self.consensus.standing();
        let bytes = request.encode_bytes();
        loop {
            let leads = standing
                .wait_for(|standing| standing.leader.is_some())
                .await
                .ok()?
                .leading;
            let answer = if leads {
                *is_sent = true;
                self.leader_service.answer(request.clone()).await
            } else {
                let (tx, rx) = oneshot::channel();
                let sending = self.forward.send(client::ForwardMessage::Ask(bytes.clone(), tx));
                sending.await.ok()?;
                *is_sent = true;
                rx.await.ok().and_then(LeaderResponse::from_bytes)
            };
            if answer.is_some() {
                return answer;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
