//! Sends openraft's requests to peers.
//!
//! Each peer has a control link for votes and heartbeats, another for reads, an append stream and, on demand, a
//! snapshot stream. An unreachable peer is reported as an error, never as a vote response.

mod append;
mod client;
mod commit_delay;
mod control;
mod delivered;
mod encoder;
mod error;
mod heartbeat;
mod snapshot;

pub use client::PeerClient;
pub use control::ControlLinks;
pub use snapshot::{OutboundSnapshotSource, send as send_snapshot};

use self::append::AppendStream;
use self::client::ControlClient;
use self::encoder::BatchEncoder;
use self::error::{RpcError, network_error};
use crate::leader_lease::SentLeaderState;
use crate::liveness::{LeaderLossCause, Liveness};
use crate::metrics::RaftMetrics;
use crate::network::{Lane, PeerAddress, PeerNetwork};
use crate::raft::{RaftNode, RaftVote, TypeConfig, to_position};
use crate::settings::VOTE_TIMEOUT;
use crate::state_machine::SnapshotData;
use crate::wire::control::{RequestKind, ResponseKind, WireTransfer, WireVoteRequest};
use almadia_command::membership::MemberInfo;
use almadia_command::planted::Mutant;
use almadia_command::{MemberId, Term};
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RPCTypes,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Creates openraft's network clients. Clients for the same peer share a control link.
pub struct PeerClientFactory {
    own: MemberId,
    network: Arc<dyn PeerNetwork>,
    state: OutboundSnapshotSource,
    announced: SentLeaderState,
    metrics: Arc<RaftMetrics>,
    liveness: Arc<Liveness>,
    links: ControlLinks,
    read_links: ControlLinks,
    encoder: BatchEncoder,
}

impl PeerClientFactory {
    /// Creates a client factory that connects through `network`.
    pub fn new(
        own: MemberId,
        network: Arc<dyn PeerNetwork>,
        state: OutboundSnapshotSource,
        announced: SentLeaderState,
        metrics: Arc<RaftMetrics>,
        liveness: Arc<Liveness>,
    ) -> Self {
        Self {
            own,
            network,
            state,
            announced,
            metrics,
            liveness,
            links: ControlLinks::default(),
            read_links: ControlLinks::default(),
            encoder: BatchEncoder::default(),
        }
    }

    /// Returns the control links that are dedicated to confirming reads.
    pub fn read_links(&self) -> ControlLinks {
        self.read_links.clone()
    }

    fn client(&self, target: u64, info: &MemberInfo, heartbeats: bool) -> PeerClient {
        assert_ne!(target, self.own.0, "a member never connects to itself");
        let address = PeerAddress {
            member: MemberId(target),
            name: info.name.clone(),
            urls: info.peer_urls.clone(),
        };
        let control = self.links.update(&address, &self.network);
        self.read_links.update(&address, &self.network);
        PeerClient {
            requests: ControlClient {
                own: self.own,
                target,
                control,
                peer_metrics: self.metrics.peer(MemberId(target)),
                liveness: self.liveness.clone(),
            },
            address,
            network: self.network.clone(),
            state: self.state.clone(),
            announced: self.announced.clone(),
            metrics: self.metrics.clone(),
            encoder: self.encoder.clone(),
            append: None,
            heartbeats,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerClientFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &RaftNode) -> PeerClient {
        self.client(target, &node.info, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &RaftNode) -> PeerClient {
        self.client(target, &node.info, true)
    }
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        // Start short, because a restarted peer returns quickly, and cap the delay so that recovery stays fast.
        let mut backoff = almadia_pacing::Backoff::new(Duration::from_millis(10), Duration::from_millis(200));
        Some(Backoff::new(std::iter::repeat_with(move || backoff.advance())))
    }
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> Pin<Box<dyn Future<Output = Result<AppendStream<'s>, RpcError>> + Send + 's>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.heartbeats {
                let (client, interval) = (&*self, option.hard_ttl());
                return Ok(input
                    .then(move |batch| heartbeat::send(client, batch, interval))
                    .boxed());
            }
            append::stream(self, input).await
        })
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.requests
            .liveness
            .rollbacks
            .check_candidate(request.last_log_id)
            .map_err(network_error)?;
        // A vote counts however late it is, as long as the candidate is still in its term.
        let limit = if Mutant::LateVotesIgnored.is_planted() {
            option.hard_ttl()
        } else {
            VOTE_TIMEOUT
        };
        let wire = to_wire(&request);
        let response = self.requests.request_vote(RequestKind::Vote(wire), limit);
        let pacing = &self.requests.liveness.pacing;
        pacing.await_vote(Term(wire.vote.term), response).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let liveness = &self.requests.liveness;
        liveness
            .rollbacks
            .check_candidate(request.last_log_id)
            .map_err(network_error)?;
        if !liveness.pacing.may_campaign() {
            return Err(network_error("an election is in progress"));
        }
        // A pre-vote waits for no disk, and an old one would not prove that there still is no leader.
        let limit = 2 * (liveness.lease + liveness.round_trip());
        let wire = to_wire(&request);
        let response = self.requests.request_vote(RequestKind::PreVote(wire), limit);
        let response = liveness
            .pacing
            .unless_crossed(MemberId(wire.vote.member), response);
        response
            .await
            .ok_or_else(|| network_error("another member is campaigning"))?
    }
}

fn to_wire(request: &VoteRequest<TypeConfig>) -> WireVoteRequest {
    WireVoteRequest {
        vote: (&request.vote).into(),
        last: request.last_log_id.as_ref().into(),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let term = Term(request.from_leader().leader_id.term);
        self.announced.record_transfer(term);
        self.requests
            .liveness
            .suspect_leader(term, LeaderLossCause::Transfer);
        let wire = RequestKind::Transfer(WireTransfer {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().into(),
        });
        match self
            .requests
            .send(wire, RPCTypes::TransferLeader, option.hard_ttl())
            .await?
        {
            ResponseKind::Transfer(reason) if reason.is_empty() => Ok(Ok(())),
            ResponseKind::Transfer(_) => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().cloned(),
                actual: None,
            })),
            other => Err(network_error(&format!(
                "unexpected response to a leadership transfer: {other:?}"
            ))),
        }
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (peer, liveness) = (self.requests.target, &self.requests.liveness);
        let heartbeat = liveness.contacts.heartbeat(peer, liveness.lease);
        let health = heartbeat.and_then(|response| response.health);
        // The peer could not install a snapshot, and each attempt costs the leader a checkpoint.
        if health.is_some_and(|health| health.is_stalled && health.is_syncing) {
            return Err(network_error("the peer's disk is stalled or full").into());
        }
        // The snapshot that is sent may be newer, but openraft resumes replication after this index.
        let index = to_position(snapshot.meta.last_log_id.as_ref()).0;
        let hold = || self.state.purge_guards.hold(index);
        // An unresponsive peer must not pin the log while the dial times out.
        let guard = heartbeat.map(|_| hold());
        let pipe = self.dial(Lane::Snapshot).await?;
        let guard = guard.unwrap_or_else(hold);
        let started_at = Instant::now();
        let sent = tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(MemberId(peer), pipe, vote, &self.state, &self.metrics) => sent,
        };
        if sent.is_ok() {
            guard.keep_for_catch_up();
            self.metrics.snapshots_sent.note(started_at.elapsed());
        }
        sent
    }
}
