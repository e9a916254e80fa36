//! Sends requests that only the leader ca response: one request, one response.
//!
//! They use the forward lane. The kinds of requests are defined here; the modules with the knowledge answer them. A request carries
//! everything that it needs, and a repeated one does no harm.

use crate::access::leader_check::{AuthVersion, confirmed_view};
use crate::corruption_check::{self, HashChecker};
use crate::forward::client;
use crate::leases::{Lessor, TtlLookup};
use crate::maintenance::Records;
use crate::membership::change_service::ChangeService;
use crate::membership::reconcile::ClusterStatus;
use crate::membership::request::{ChangeRequest, ChangeResponse};
use crate::overview::{Report, ReportOptions};
use almadia_command::{LeaseId, MemberId};
use almadia_consensus::Consensus;
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The pause before a request is repeated: a new leader needs a moment before it answers.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A request to the leader.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderRequest {
    #[prost(oneof = "LeaderRequestKind", tags = "2, 3, 4, 10, 11, 20, 21, 30, 31, 32, 40")]
    pub kind: Option<LeaderRequestKind>,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum LeaderRequestKind {
    /// Renew these leases.
    #[prost(message, tag = "2")]
    KeepAlive(LeaseIds),
    /// The time that this lease has left.
    #[prost(int64, tag = "3")]
    LeaseTimeLeft(i64),
    /// Leases, soonest to end first, after skipping this many; [`LEASES_MAX`] at most.
    #[prost(uint64, tag = "4")]
    LeasesByExpiry(u64),
    /// A change of the membership.
    #[prost(message, tag = "10")]
    Membership(ChangeRequest),
    /// The cluster's status, for people.
    #[prost(bool, tag = "11")]
    ClusterStatus(bool),
    /// Compares the member's state with the leader's.
    #[prost(message, tag = "20")]
    CompareState(StateHash),
    /// Send the whole state to this member.
    #[prost(uint64, tag = "21")]
    SendState(u64),
    /// The status of the asked member: any member answers it for itself, not the leader for all.
    #[prost(message, tag = "30")]
    StatusQuery(ReportOptions),
    /// The records at these positions, to repair a segment. Any member answers; releases before this request answer nothing.
    #[prost(message, tag = "31")]
    ReadRecords(Records),
    /// The [`almadia_command::COMMANDS_VERSION`] of the asked member. Releases with version 1 answer nothing.
    #[prost(bool, tag = "32")]
    CommandsVersion(bool),
    /// The version of the leader's users and roles. Releases before this request answer nothing.
    #[prost(bool, tag = "40")]
    AuthVersion(bool),
}

/// The hash of a member's state at a compaction.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StateHash {
    /// The member.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The index of the compaction's entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The hash.
    #[prost(fixed64, tag = "3")]
    pub hash: u64,
}

/// Leases in one response at most: with eight bytes each, they fit easily into a frame.
pub const LEASES_MAX: usize = 500_000;

/// Several leases.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaseIds {
    #[prost(sfixed64, repeated, tag = "1")]
    pub leases: Vec<i64>,
}

/// The results of renewing several leases, in their order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeptAlive {
    /// Seconds granted; 0 for no such lease, -1 when the result is pending: retry.
    #[prost(int64, repeated, tag = "1")]
    pub ttls: Vec<i64>,
}

/// The time that a lease has left.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseLeft {
    /// Seconds.
    #[prost(int64, tag = "1")]
    pub granted: i64,
    /// Milliseconds; 0 when there is no such lease or it has reached its end.
    #[prost(int64, tag = "2")]
    pub remaining_ms: i64,
}

/// The leader's response.
#[derive(Clone, PartialEq, Message)]
pub struct LeaderResponse {
    #[prost(
        oneof = "LeaderResponseKind",
        tags = "2, 3, 4, 10, 11, 20, 21, 30, 31, 32, 40"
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
    KeptAlive(KeptAlive),
    /// See [`LeaderRequestKind::LeaseTimeLeft`].
    #[prost(message, tag = "3")]
    LeaseTimeLeft(LeaseLeft),
    /// See [`LeaderRequestKind::LeasesByExpiry`].
    #[prost(message, tag = "4")]
    Leases(LeaseIds),
    /// See [`LeaderRequestKind::CompareState`]: the result's number.
    #[prost(uint32, tag = "20")]
    StateCompared(u32),
    /// See [`LeaderRequestKind::SendState`]: it is on its way.
    #[prost(bool, tag = "21")]
    StateComes(bool),
    /// See [`LeaderRequestKind::StatusQuery`].
    #[prost(message, tag = "30")]
    StatusReport(Box<Report>),
    /// See [`LeaderRequestKind::ReadRecords`]: the first of those that the member has.
    #[prost(message, tag = "31")]
    Records(Records),
    /// See [`LeaderRequestKind::CommandsVersion`].
    #[prost(uint32, tag = "32")]
    CommandsVersion(u32),
    /// See [`LeaderRequestKind::AuthVersion`].
    #[prost(message, tag = "40")]
    AuthVersion(AuthVersion),
}

impl From<LeaderRequestKind> for LeaderRequest {
    fn from(kind: LeaderRequestKind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl LeaderRequest {
    /// Encodes the request.
    pub fn encode_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

impl LeaderResponse {
    /// `None` when the bytes are no response: the asked member does not lead, or is of another release.
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::decode(bytes).ok().filter(|answer| answer.kind.is_some())
    }
}

/// Why there is no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderRequestError {
    /// There was no leader in time; the request was not sent.
    #[error("there is no leader")]
    NoLeader,
    /// No response in time; the leader may have done the work.
    #[error("timed out waiting for a response from the leader")]
    TimedOut,
    /// The member stops; the request was not sent.
    #[error("the member is stopping")]
    Stopped,
}

/// The leader's side. Cheap to clone.
#[derive(Clone)]
pub struct LeaderService {
    consensus: Consensus,
    lessor: Lessor,
    hash_checker: HashChecker,
    change_service: ChangeService,
}

impl LeaderService {
    /// For this member.
    pub fn new(
        consensus: Consensus,
        lessor: Lessor,
        hash_checker: HashChecker,
        change_service: ChangeService,
    ) -> Self {
        Self {
            consensus,
            lessor,
            hash_checker,
            change_service,
        }
    }

    /// Renews a lease without waiting, if this member certainly leads.
    pub fn renew_at_once(&self, lease: LeaseId) -> Option<i64> {
        self.lessor.renew_at_once(lease)
    }

    /// Answers, if this member leads and knows the request.
    pub async fn answer(&self, request: LeaderRequest) -> Option<LeaderResponse> {
        if !self.consensus.standing().borrow().leading {
            return None;
        }
        let kind = match request.kind? {
            LeaderRequestKind::AuthVersion(_) => {
                let view = confirmed_view(&self.consensus).await?;
                LeaderResponseKind::AuthVersion(AuthVersion::of(&view))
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
            // The member itself answers these, before the request gets here.
            LeaderRequestKind::StatusQuery(_)
            | LeaderRequestKind::ReadRecords(_)
            | LeaderRequestKind::CommandsVersion(_) => return None,
            LeaderRequestKind::Membership(request) => {
                LeaderResponseKind::Membership(self.change_service.answer(&request).await?)
            }
            LeaderRequestKind::KeepAlive(LeaseIds { leases }) => {
                let ttls = self.lessor.keep_alive(&leases).await?;
                LeaderResponseKind::KeptAlive(KeptAlive { ttls })
            }
            LeaderRequestKind::LeaseTimeLeft(lease) => {
                let (granted, left) = match self.lessor.time_left(LeaseId(lease)).await {
                    TtlLookup::Found { granted_s, remaining } => (granted_s, remaining),
                    TtlLookup::NotFound => (0, Duration::ZERO),
                    TtlLookup::NotLeader => return None,
                };
                let remaining_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
                LeaderResponseKind::LeaseTimeLeft(LeaseLeft {
                    granted,
                    remaining_ms,
                })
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
}

/// Sends requests to the leader. Cheap to clone.
#[derive(Clone)]
pub struct LeaderClient {
    /// Knows the leader.
    pub consensus: Consensus,
    /// Sends to another member that leads.
    pub forward: mpsc::Sender<client::ForwardMessage>,
    /// Answers while this member leads itself.
    pub leader_service: LeaderService,
    /// How long to wait for a response.
    pub timeout: Duration,
}

impl LeaderClient {
    /// Asks the leader, which may be this member, and retries when no response comes: a repeated request must do no harm.
    ///
    /// # Errors
    /// [`LeaderRequestError`] without a response in time.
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

    /// `None` when the member stops. `is_sent` becomes true when a leader may have received the request.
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
