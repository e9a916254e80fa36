//! Admits new members with empty data directories to the cluster.
//!
//! The new member permanently claims the ID that was reserved for its address. If there is no such ID, the request is
//! forwarded to the leader.

use super::request::{Change, ChangeOutcome, ChangeRequest, IdClaim, JoinRequest};
use super::rules::may_claim;
use crate::bootstrap::{Admission, AdmissionFuture, AdmissionResult, MembershipQuery};
use crate::leader::{LeaderRequest, LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use almadia_command::MemberId;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of the leader's response, which must fit into a bootstrap exchange.
const LEADER_MAX: Duration = Duration::from_secs(2);

impl Admission for Member {
    fn admit(&self, ask: MembershipQuery) -> AdmissionFuture<'_> {
        Box::pin(async move {
            let claim = self.claim_of(&ask);
            // Most requests match no reserved ID and are retried constantly, so don't forward them to the leader.
            let meant = self
                .members()
                .into_iter()
                .find(|one| may_claim(&one.info, &claim));
            let answered = if let Some(meant) = meant {
                let claimed = timeout(LEADER_MAX, self.claim(claim)).await;
                let is_given = matches!(claimed, Ok(AdmissionResult::Given(_)));
                if !is_given && !self.has_leader() && self.awaits(meant.id) {
                    return AdmissionResult::Leaderless(meant.id);
                }
                claimed
            } else if self.is_unattended() {
                timeout(LEADER_MAX, self.seek(ask)).await
            } else {
                self.log_lost_data(&ask);
                let (name, urls) = (&ask.name, ask.peer_urls.join(","));
                return AdmissionResult::Waits(format!(
                    "if it has lost its data, first run 'almadia member remove {name}'; to add it, run 'almadia member \
                     add {name} --peer-urls {urls}'"
                ));
            };
            answered
                .unwrap_or_else(|_| AdmissionResult::Waits("the cluster has no reachable leader".to_owned()))
        })
    }
}

impl Member {
    /// Logs once that a listed member asks to join, which otherwise looks like a network fault.
    fn log_lost_data(&self, ask: &MembershipQuery) {
        let mut members = self.members().into_iter();
        if let Some(listed) = members.find(|one| one.info.name == ask.name && one.id != ask.member)
            && self.inner.overview.note_lost_data(listed.id)
        {
            tracing::warn!(
                peer = listed.info.name,
                peer_id = %listed.id,
                "peer has started with an empty data directory; run 'almadia status --cluster' for the remedy"
            );
        }
    }

    /// Returns true if the cluster was bootstrapped without this member and no log entry, committed or not, has claimed
    /// its ID. Such a member is a voter from the start.
    fn awaits(&self, id: MemberId) -> bool {
        let newest = self.consensus().members();
        let one = newest.iter().find(|one| one.id == id);
        one.is_some_and(|one| {
            let info = &one.info;
            one.votes && info.voter_to_be && info.instance == 0 && info.client_urls.is_empty()
        })
    }

    /// Builds the ID claim for a request. A member that missed the bootstrap is identified by its name in the initial
    /// member list, and any other member by its peer URLs.
    fn claim_of(&self, ask: &MembershipQuery) -> IdClaim {
        let mut members = self.members().into_iter();
        let listed = members.find(|one| {
            let info = &one.info;
            let is_free = info.instance == 0 && info.client_urls.is_empty();
            info.voter_to_be && info.name == ask.name && (is_free || info.instance == ask.member.0)
        });
        IdClaim {
            instance: ask.member.0,
            peer_urls: listed.map_or_else(|| ask.peer_urls.clone(), |listed| listed.info.peer_urls),
        }
    }

    async fn claim(&self, claim: IdClaim) -> AdmissionResult {
        match self.change(Change::IdClaim(claim)).await {
            Ok(changed) => AdmissionResult::Given(changed.member),
            Err(error) => AdmissionResult::Waits(error.to_string()),
        }
    }

    async fn seek(&self, ask: MembershipQuery) -> AdmissionResult {
        let seek = JoinRequest {
            instance: ask.member.0,
            name: ask.name,
            peer_urls: ask.peer_urls,
        };
        let question = ChangeRequest::new(Change::JoinRequest(seek), self.change_rules());
        let question = LeaderRequest::from(LeaderRequestKind::Membership(question));
        AdmissionResult::Waits(match self.ask_leader(question).await {
            Ok(answer) => match answer.kind {
                Some(LeaderResponseKind::Membership(answer)) => match answer.outcome {
                    Some(ChangeOutcome::Waits(reason)) => reason,
                    _ => "the leader does not add members automatically; run 'member add'".to_owned(),
                },
                _ => {
                    "unexpected response from the leader, which may be running a different release".to_owned()
                }
            },
            Err(error) => error.to_string(),
        })
    }
}
