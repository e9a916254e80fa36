//! Handles vote, heartbeat and leadership transfer requests from a peer.

use crate::elections::RestartVoteDelay;
use crate::error::to_text;
use crate::leader_state::LastContact;
use crate::liveness::{LeaderLossCause, Liveness};
use crate::network::Pipe;
use crate::raft::{RaftLogId, RaftVote, TypeConfig, from_position, to_position};
use crate::saved_term::SavedTerm;
use crate::settings::VOTE_TIMEOUT;
use crate::state_machine::Raft;
use crate::wire::control::{
    self, ControlRequest, ControlResponse, RequestKind, ResponseKind, WireHeartbeat, WireHeartbeatResponse,
    WireTransfer, WireVoteRequest, WireVoteResponse,
};
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, MemberId, Term};
use almadia_wal::Wal;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::type_config::TypeConfigExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Classifies a control connection by the requests received on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlTraffic {
    OnlyReads,
    Others,
}

/// Handles requests on the control lane. Cheap to clone.
#[derive(Clone)]
pub struct ControlService {
    pub(crate) raft: Raft,
    pub(crate) wal: Wal,
    pub(crate) synced: watch::Receiver<Option<RaftLogId>>,
    pub(crate) vote_delay: RestartVoteDelay,
    pub(crate) last_contact: LastContact,
    pub(crate) saved_term: SavedTerm,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) version_max: ClusterVersion,
}

impl ControlService {
    /// Serves requests until the peer disconnects, or until a removed peer requests a vote. Its next handshake then
    /// reports the removal.
    pub async fn serve(&self, is_removed: impl Fn() -> bool, from: MemberId, pipe: Pipe) -> ControlTraffic {
        let Pipe { send, mut receive } = pipe;
        let mut traffic = ControlTraffic::OnlyReads;
        while let Some(frame) = receive.recv().await {
            let Ok(ControlRequest {
                number,
                kind: Some(request),
            }) = control::decode::<ControlRequest>(frame)
            else {
                tracing::warn!(peer = %from, "failed to decode a Raft request from a peer; closing the connection");
                break;
            };
            let read_query = match request {
                RequestKind::Heartbeat(request) if request.is_for_read => Some(request),
                _ => {
                    traffic = ControlTraffic::Others;
                    None
                }
            };
            if matches!(request, RequestKind::Vote(_) | RequestKind::PreVote(_)) && is_removed() {
                tracing::info!(peer = %from, "rejected vote request from removed member; closing its connection");
                break;
            }
            if let Some(query) = read_query.filter(|query| Term(query.vote.term) == self.saved_term.get()) {
                let synced_index = || to_position(self.synced.borrow().as_ref()).0.0;
                let kind = Some(ResponseKind::Heartbeat(WireHeartbeatResponse {
                    synced_index: query.wants_synced_index.then(synced_index),
                    ..WireHeartbeatResponse::default()
                }));
                let _ = send
                    .send(control::encode(&ControlResponse { number, kind }))
                    .await;
                continue;
            }
            let (service, send) = (self.clone(), send.clone());
            // Each request has a task of its own: a vote waits for the disk, a heartbeat must not.
            tokio::spawn(async move {
                // A full or hung disk may never sync, and by then the peer has stopped waiting.
                if let Ok(response) = tokio::time::timeout(VOTE_TIMEOUT, service.respond(request)).await {
                    let kind = Some(response);
                    let _ = send
                        .send(control::encode(&ControlResponse { number, kind }))
                        .await;
                }
            });
        }
        traffic
    }

    async fn respond(&self, request: RequestKind) -> ResponseKind {
        let response = match request {
            RequestKind::Vote(request) => self.vote(request).await,
            RequestKind::PreVote(request) => self.pre_vote(request).await,
            RequestKind::Heartbeat(request) => self.heartbeat(request).await,
            RequestKind::Transfer(request) => self.transfer(request).await,
        };
        response.unwrap_or_else(ResponseKind::Unable)
    }

    /// Handles a vote request after the restart delay, which is skipped for a leadership transfer.
    async fn vote(&self, wire: WireVoteRequest) -> Result<ResponseKind, String> {
        if !wire.leadership_transfer {
            self.vote_delay.wait().await;
        }
        self.liveness.rollbacks.check_candidate(wire.last.into())?;
        let mut request = VoteRequest::new(wire.vote.into(), wire.last.into());
        if wire.leadership_transfer {
            // The request does not name the transferring leader, but that can only be the leader of the previous term.
            let own = self.raft.with_raft_state(|state| *state.vote_ref());
            let own = own.await.map_err(to_text)?;
            request.leadership_transfer_from =
                (own.leader_id.term.checked_add(1) == Some(wire.vote.term)).then_some(own);
        }
        let requested = request.vote;
        let mut response = self.raft.vote(request).await.map_err(to_text)?;
        if Mutant::VoteAlwaysGranted.is_planted() {
            // The candidate counts only a response that repeats its vote.
            response.vote = requested;
        }
        Ok(vote_response(&response))
    }

    async fn pre_vote(&self, wire: WireVoteRequest) -> Result<ResponseKind, String> {
        self.vote_delay.wait().await;
        let is_blocked = self.liveness.syncs.is_blocking() && !Mutant::CampaignsNotPaced.is_planted();
        if is_blocked || !self.liveness.pacing.may_grant_pre_vote() {
            return Err("an election is in progress".to_owned());
        }
        self.liveness.rollbacks.check_candidate(wire.last.into())?;
        let request = VoteRequest::new(wire.vote.into(), wire.last.into());
        let response = self.raft.pre_vote(request).await.map_err(to_text)?;
        if response.vote_granted {
            self.liveness.pacing.granted_pre_vote(MemberId(wire.vote.member));
        }
        Ok(vote_response(&response))
    }

    async fn heartbeat(&self, heartbeat: WireHeartbeat) -> Result<ResponseKind, String> {
        let (liveness, term) = (&self.liveness, Term(heartbeat.vote.term));
        let is_current = term >= self.saved_term.get();
        if let Some(quorum) = heartbeat.quorum.filter(|_| is_current) {
            liveness.set_quorum(quorum.into());
        }
        if is_current && !heartbeat.is_for_read {
            liveness.clock.follow(term, heartbeat.time);
        }
        let mut response = if !liveness.syncs.is_blocking() {
            self.check_own_log(heartbeat).await?;
            self.process_heartbeat(heartbeat).await?
        } else if heartbeat.accepts_deferral && is_current {
            WireHeartbeatResponse {
                is_deferred: true,
                ..WireHeartbeatResponse::default()
            }
        } else {
            return Err("the member is waiting for its disk".to_owned());
        };
        if response.higher.is_none() {
            self.last_contact.note();
            liveness.clear_suspicion(term);
            response.health = Some(liveness.report().into());
            response.wall_clock_ms = liveness.clock.wall_ms();
            response.cluster_version_max = Some(self.version_max.0);
            response.witness = liveness.witness.own();
            if !heartbeat.is_for_read {
                liveness.witness.record(heartbeat.vote.member, heartbeat.witness);
            }
        }
        Ok(ResponseKind::Heartbeat(response))
    }

    /// Detects that the log ends before an entry that this member has acknowledged to the leader.
    async fn check_own_log(&self, heartbeat: WireHeartbeat) -> Result<(), String> {
        let acknowledged: Option<RaftLogId> = heartbeat.acknowledged.unwrap_or(heartbeat.matching).into();
        if acknowledged
            <= self
                .wal
                .last()
                .and_then(|last| from_position(last.index, last.term))
        {
            return Ok(());
        }
        // The WAL learns of a snapshot later than openraft does, and a later leader may have truncated the log.
        let is_lost = self.raft.with_raft_state(move |state| {
            state.vote_ref().leader_id.term <= heartbeat.vote.term
                && state.log_ids.last() < acknowledged.as_ref()
        });
        if is_lost.await.map_err(to_text)? {
            self.liveness.rollbacks.record_loss(acknowledged);
        }
        Ok(())
    }

    /// Passes a heartbeat to openraft, and returns as soon as openraft has renewed the leader's lease. openraft's own
    /// response also waits for a snapshot installation, which can take minutes.
    async fn process_heartbeat(&self, heartbeat: WireHeartbeat) -> Result<WireHeartbeatResponse, String> {
        let (vote, received_at): (RaftVote, _) = (heartbeat.vote.into(), TypeConfig::now());
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: heartbeat.matching.into(),
            entries: Vec::new(),
            leader_commit: heartbeat.committed.into(),
        };
        let lease_renewed = async {
            let is_renewed = self.raft.with_raft_state(move |state| {
                *state.vote_ref() == vote && state.vote_last_modified() >= Some(received_at)
            });
            // A term that is not synced yet would be forgotten in a crash, and with it the delay after the restart.
            is_renewed.await.is_ok_and(|is_renewed| is_renewed)
                && self.saved_term.get().0 >= heartbeat.vote.term
                && !self.liveness.syncs.is_blocking()
        };
        let response = tokio::select! {
            biased;
            response = self.raft.append_entries(request) => response.map_err(to_text)?,
            true = lease_renewed => Ok(None),
        };
        while Mutant::HeartbeatAwaitsSync.is_planted()
            && self.liveness.syncs.sample().0 > TypeConfig::now() - received_at
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(WireHeartbeatResponse {
            conflict: matches!(response, Err(AppendError::Conflict { .. })),
            higher: match response {
                Err(AppendError::HigherVote(vote)) => Some((&vote).into()),
                _ => None,
            },
            ..WireHeartbeatResponse::default()
        })
    }

    async fn transfer(&self, wire: WireTransfer) -> Result<ResponseKind, String> {
        self.liveness
            .suspect_leader(Term(wire.from.term), LeaderLossCause::Transfer);
        let request = TransferLeaderRequest::new(wire.from.into(), wire.to, wire.last.into());
        let result = self.raft.handle_transfer_leader(request).await.map_err(to_text)?;
        Ok(ResponseKind::Transfer(
            result.err().map(to_text).unwrap_or_default(),
        ))
    }
}

fn vote_response(response: &VoteResponse<TypeConfig>) -> ResponseKind {
    ResponseKind::Vote(WireVoteResponse {
        vote: (&response.vote).into(),
        granted: response.vote_granted || Mutant::VoteAlwaysGranted.is_planted(),
        last: response.last_log_id.as_ref().into(),
    })
}
