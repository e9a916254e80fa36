//! Holds the connections and the shared state for one peer.

use super::control::ControlLink;
use super::encoder::BatchEncoder;
use super::error::{RpcError, network_error, unreachable_peer};
use super::snapshot::OutboundSnapshotSource;
use crate::leader_lease::SentLeaderState;
use crate::liveness::Liveness;
use crate::metrics::{PeerMetrics, RaftMetrics};
use crate::network::{Lane, PeerAddress, PeerNetwork, Pipe};
use crate::raft::TypeConfig;
use crate::wire::control::{RequestKind, ResponseKind};
use almadia_command::MemberId;
use openraft::errors::{RPCError, Timeout};
use openraft::network::RPCTypes;
use openraft::raft::VoteResponse;
use std::sync::Arc;
use std::time::Duration;

/// Sends requests to one peer over its control link. Cheap to clone.
#[derive(Clone)]
pub(super) struct ControlClient {
    pub(super) own: MemberId,
    pub(super) target: u64,
    pub(super) control: Arc<ControlLink>,
    pub(super) peer_metrics: Arc<PeerMetrics>,
    pub(super) liveness: Arc<Liveness>,
}

impl ControlClient {
    pub(super) async fn send(
        &self,
        request: RequestKind,
        kind: RPCTypes,
        limit: Duration,
    ) -> Result<ResponseKind, RpcError> {
        self.liveness.contacts.record_request(self.target);
        let response = tokio::time::timeout(limit, self.control.send(request)).await;
        if let Ok(Ok(_)) = response {
            self.liveness.contacts.record_reachable(self.target);
        }
        let response = match response {
            Ok(Ok(ResponseKind::Unable(reason))) => return Err(network_error(&reason)),
            Ok(response) => response,
            Err(_) => Err(RPCError::Timeout(Timeout {
                action: kind,
                id: self.own.0,
                target: self.target,
                timeout: limit,
            })),
        };
        response.inspect_err(|_| self.peer_metrics.failures.inc())
    }

    pub(super) async fn request_vote(
        &self,
        request: RequestKind,
        limit: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.send(request, RPCTypes::Vote, limit).await? {
            ResponseKind::Vote(response) => Ok(VoteResponse {
                vote: response.vote.into(),
                vote_granted: response.granted,
                last_log_id: response.last.into(),
            }),
            other => Err(network_error(&format!(
                "unexpected response to a vote request: {other:?}"
            ))),
        }
    }
}

/// openraft's client for one peer.
pub struct PeerClient {
    pub(super) requests: ControlClient,
    pub(super) address: PeerAddress,
    pub(super) network: Arc<dyn PeerNetwork>,
    pub(super) state: OutboundSnapshotSource,
    pub(super) announced: SentLeaderState,
    pub(super) metrics: Arc<RaftMetrics>,
    pub(super) encoder: BatchEncoder,
    /// An idle append connection, kept for reuse after a stream ended cleanly.
    pub(super) append: Option<Pipe>,
    /// Whether this client sends heartbeats, which use the control link so that entries never delay them.
    pub(super) heartbeats: bool,
}

impl PeerClient {
    pub(super) async fn dial(&self, lane: Lane) -> Result<Pipe, RpcError> {
        self.network
            .dial(self.address.clone(), lane)
            .await
            .map_err(|error| {
                self.requests.peer_metrics.failures.inc();
                unreachable_peer(&error)
            })
    }
}
