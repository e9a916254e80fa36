//! Sends openraft's requests to peers.
//!
//! Each peer has one control link for votes and heartbeats, one for reads, one append stream, and one snapshot stream when it is needed.
//! A peer that cannot be reached is an error, never a vote.

mod append;
mod commit_delay;
mod control;
mod snapshot;

pub use control::{ControlLink, ControlLinks};
pub use snapshot::{StateSource, send as send_snapshot};

use crate::leader_lease::Said;
use crate::membership::MemberInfo;
use crate::metrics::{PeerMetrics, RaftMetrics};
use crate::network::{DialError, Lane, PeerAddress, PeerNetwork, Pipe};
use crate::raft::{MetricsReceiver, RaftVote, Types, to_position};
use crate::state_machine::SnapshotData;
use crate::wire::control::{RequestKind, ResponseKind, WireHeartbeat, WireTransfer, WireVoteRequest};
use almadia_command::{MemberId, Term};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RPCTypes,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, StreamAppendResult, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) type RpcError = RPCError<Types>;
type AppendStream<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RpcError>>;

/// Makes clients for openraft; those of one peer share their control link.
pub struct Outbound {
    own: MemberId,
    network: Arc<dyn PeerNetwork>,
    state: StateSource,
    running: Arc<OnceLock<MetricsReceiver>>,
    said: Said,
    metrics: Arc<RaftMetrics>,
    postdating_max: Duration,
    links: ControlLinks,
    read_links: ControlLinks,
}

impl Outbound {
    /// A factory over the world's network.
    pub fn new(
        own: MemberId,
        network: Arc<dyn PeerNetwork>,
        state: StateSource,
        running: Arc<OnceLock<MetricsReceiver>>,
        said: Said,
        metrics: Arc<RaftMetrics>,
        postdating_max: Duration,
    ) -> Self {
        Self {
            own,
            network,
            state,
            running,
            said,
            metrics,
            postdating_max,
            links: ControlLinks::default(),
            read_links: ControlLinks::default(),
        }
    }

    /// A second control link to each peer, which only confirms reads.
    pub fn read_links(&self) -> ControlLinks {
        self.read_links.clone()
    }

    fn client(&self, target: u64, info: &MemberInfo, heartbeats: bool) -> PeerClient {
        assert_ne!(
            target, self.own.0,
            "a member never talks to itself over the network"
        );
        let address = PeerAddress {
            member: MemberId(target),
            name: info.name.clone(),
            urls: info.peer_urls.clone(),
        };
        let peer_address = CurrentPeerAddress {
            known: address,
            running: self.running.clone(),
        };
        let new_link = || ControlLink::new(peer_address.clone(), self.network.clone());
        let control = self.links.get_or_insert(target, new_link);
        self.read_links.get_or_insert(target, new_link);
        PeerClient {
            own: self.own,
            target,
            peer_address,
            network: self.network.clone(),
            control,
            state: self.state.clone(),
            said: self.said.clone(),
            counted: self.metrics.peer(MemberId(target)),
            metrics: self.metrics.clone(),
            postdating_max: self.postdating_max,
            append: None,
            heartbeats,
        }
    }
}

impl RaftNetworkFactory<Types> for Outbound {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &MemberInfo) -> PeerClient {
        self.client(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberInfo) -> PeerClient {
        self.client(target, node, true)
    }
}

/// Looks up a peer's address at each connection, in the newest membership entry. openraft keeps its streams when a member's
/// address changes, so without this the member would be dialled at its old address until the leader changes.
#[derive(Clone)]
pub struct CurrentPeerAddress {
    known: PeerAddress,
    /// Set as soon as openraft runs.
    running: Arc<OnceLock<MetricsReceiver>>,
}

impl CurrentPeerAddress {
    /// The address now; of a removed member, the last one known.
    pub fn now(&self) -> PeerAddress {
        let mut address = self.known.clone();
        if let Some(metrics) = self.running.get()
            && let Some(info) = metrics
                .borrow_watched()
                .membership_config
                .get_node(&address.member.0)
        {
            address.name.clone_from(&info.name);
            address.urls.clone_from(&info.peer_urls);
        }
        address
    }
}

/// openraft's way to one peer.
pub struct PeerClient {
    own: MemberId,
    target: u64,
    peer_address: CurrentPeerAddress,
    network: Arc<dyn PeerNetwork>,
    control: Arc<ControlLink>,
    state: StateSource,
    said: Said,
    counted: Arc<PeerMetrics>,
    metrics: Arc<RaftMetrics>,
    postdating_max: Duration,
    /// The append pipe between two streams that ended cleanly.
    append: Option<Pipe>,
    /// Heartbeats go over the control link, so that entries never delay them.
    heartbeats: bool,
}

impl PeerClient {
    async fn dial(&self, lane: Lane) -> Result<Pipe, RpcError> {
        self.network
            .dial(self.peer_address.now(), lane)
            .await
            .map_err(|error| {
                self.counted.failures.inc();
                unreachable_peer(&error)
            })
    }

    async fn ask(&self, ask: RequestKind, kind: RPCTypes, limit: Duration) -> Result<ResponseKind, RpcError> {
        let is_heartbeat = matches!(ask, RequestKind::Heartbeat(_));
        let begun = Instant::now();
        let said = self.ask_uncounted(ask, kind, limit).await;
        match &said {
            Ok(_) if is_heartbeat => self.counted.round_trips.note(begun.elapsed()),
            Ok(_) => {}
            Err(_) => {
                self.counted.failures.inc();
                if is_heartbeat {
                    self.counted.heartbeats_failed.inc();
                }
            }
        }
        said
    }

    async fn ask_uncounted(
        &self,
        ask: RequestKind,
        kind: RPCTypes,
        limit: Duration,
    ) -> Result<ResponseKind, RpcError> {
        match tokio::time::timeout(limit, self.control.ask(ask)).await {
            Ok(Ok(ResponseKind::Unable(reason))) => Err(broken(&reason)),
            Ok(answer) => answer,
            Err(_) => Err(RPCError::Timeout(Timeout {
                action: kind,
                id: self.own.0,
                target: self.target,
                timeout: limit,
            })),
        }
    }

    async fn ask_vote(&self, ask: RequestKind, limit: Duration) -> Result<VoteResponse<Types>, RpcError> {
        match self.ask(ask, RPCTypes::Vote, limit).await? {
            ResponseKind::Vote(say) => Ok(VoteResponse {
                vote: say.vote.into(),
                vote_granted: say.granted,
                last_log_id: say.last.into(),
            }),
            other => Err(broken(&format!("an answer that is no vote: {other:?}"))),
        }
    }

    async fn heartbeat(
        &self,
        batch: AppendEntriesRequest<Types>,
        limit: Duration,
    ) -> Result<StreamAppendResult<Types>, RpcError> {
        assert!(batch.entries.is_empty(), "a heartbeat carries no entries");
        self.said.committed(to_position(batch.leader_commit.as_ref()).0);
        let ask = RequestKind::Heartbeat(WireHeartbeat {
            vote: (&batch.vote).into(),
            matching: batch.prev_log_id.as_ref().into(),
            committed: batch.leader_commit.as_ref().into(),
            is_for_read: false,
        });
        match self.ask(ask, RPCTypes::AppendEntries, limit).await? {
            ResponseKind::Heartbeat(say) => match (say.higher, say.conflict, batch.prev_log_id) {
                (Some(higher), _, _) => Ok(Err(StreamAppendError::HigherVote(higher.into()))),
                (None, true, Some(at)) => Ok(Err(StreamAppendError::Conflict(at))),
                (None, _, matching) => Ok(Ok(matching)),
            },
            other => Err(broken(&format!("an answer that is no heartbeat's: {other:?}"))),
        }
    }
}

/// The peer cannot be reached: openraft waits before it tries again.
fn unreachable_peer(error: &DialError) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(error))
}

/// The connection or the answer broke: openraft may try again at once.
fn broken(reason: &str) -> RpcError {
    RPCError::Network(NetworkError::from_string(reason))
}

impl NetBackoff<Types> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        // Short first (a restarted peer is back at once), bounded by what a recovering cluster can wait.
        let steps = [10, 20, 40, 80, 160].into_iter().chain(std::iter::repeat(200));
        Some(Backoff::new(steps.map(Duration::from_millis)))
    }
}

impl NetStreamAppend<Types> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> Pin<Box<dyn Future<Output = Result<AppendStream<'s>, RpcError>> + Send + 's>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.heartbeats {
                let limit = option.hard_ttl();
                let this = &*self;
                return Ok(input.then(move |batch| this.heartbeat(batch, limit)).boxed());
            }
            append::stream(self, input).await
        })
    }
}

impl NetVote<Types> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_vote(RequestKind::Vote(ask_vote(&request)), option.hard_ttl())
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_vote(RequestKind::PreVote(ask_vote(&request)), option.hard_ttl())
            .await
    }
}

fn ask_vote(request: &VoteRequest<Types>) -> WireVoteRequest {
    WireVoteRequest {
        vote: (&request.vote).into(),
        last: request.last_log_id.as_ref().into(),
        leadership_transfer: request.leadership_transfer,
    }
}

impl NetTransferLeader<Types> for PeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        self.said.hands_over(Term(request.from_leader().leader_id.term));
        let ask = RequestKind::Transfer(WireTransfer {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().into(),
        });
        match self.ask(ask, RPCTypes::TransferLeader, option.hard_ttl()).await? {
            ResponseKind::Transfer(reason) if reason.is_empty() => Ok(Ok(())),
            ResponseKind::Transfer(_) => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().cloned(),
                actual: None,
            })),
            other => Err(broken(&format!("an answer that is no transfer's: {other:?}"))),
        }
    }
}

impl NetSnapshot<Types> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: openraft::type_config::alias::SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // What is sent is newer, but this is where openraft goes on from.
        let hold = self
            .state
            .holds
            .hold(to_position(snapshot.meta.last_log_id.as_ref()).0);
        let pipe = self.dial(Lane::Snapshot).await?;
        let begun = Instant::now();
        let sent = tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(pipe, vote, &self.state) => sent,
        };
        match &sent {
            Ok(_) => {
                hold.has_arrived();
                self.metrics.note_sent(MemberId(self.target));
                self.metrics.snapshots_sent.note(begun.elapsed());
            }
            Err(_) => self.metrics.snapshots_failed.inc(),
        }
        sent
    }
}
