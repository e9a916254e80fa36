//! Requests a membership change from the leader, and waits until it is applied locally.

use super::request::{Add, Change, ChangeOutcome, ChangeRequest, CompletedChange, PERMISSION_DENIED, Update};
use super::{ChangeResult, MembershipRefusal};
use crate::leader::{LeaderRequest, LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use crate::request_error::RequestError;
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::ClusterMember;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of attempts to generate an unused member ID.
const DRAWS_MAX: usize = 16;

/// Maximum time to wait for a promoted member to apply its promotion.
const PROMOTED_MAX: Duration = Duration::from_secs(1);

/// A change that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of etcd's requests")]
pub enum MembershipChange {
    /// Adds a member with a new ID. It is listed immediately, but votes only after it has started and caught up.
    Add {
        peer_urls: Vec<String>,
        is_learner: bool,
    },
    /// Removes a member. Its ID is never reused.
    Remove(MemberId),
    /// Sets the peer URLs of a member.
    Update(MemberId, Vec<String>),
    /// Promotes a learner that has caught up.
    Promote(MemberId),
}

/// Changes the membership. The leader checks the encoded [`Author`](almadia_command::Author), and the journal records
/// it. An empty author is the cluster itself.
///
/// # Errors
/// [`RequestError`].
pub async fn change_membership(
    member: &Member,
    author: Bytes,
    change: MembershipChange,
) -> Result<ChangeResult, RequestError> {
    match change {
        MembershipChange::Add {
            peer_urls,
            is_learner,
        } => member.request_addition(author, peer_urls, is_learner).await,
        MembershipChange::Remove(id) => member.request_removal(author, id).await,
        MembershipChange::Update(id, peer_urls) => {
            let update = Update {
                member: id.0,
                peer_urls,
            };
            member.change_by(author, Change::Update(update)).await
        }
        MembershipChange::Promote(id) => member.request_promotion(author, id).await,
    }
}

impl Member {
    async fn request_addition(
        &self,
        author: Bytes,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<ChangeResult, RequestError> {
        for _ in 0..DRAWS_MAX {
            let add = Add {
                member: self.draw_new_id().0,
                peer_urls: peer_urls.clone(),
                is_learner,
            };
            match self.change_by(author.clone(), Change::Add(add)).await {
                Err(RequestError::Membership(MembershipRefusal::IdTaken)) => {}
                answer => return answer,
            }
        }
        Err(MembershipRefusal::IdTaken.into())
    }

    async fn request_removal(&self, author: Bytes, id: MemberId) -> Result<ChangeResult, RequestError> {
        let leaving = self.seen(id).await?;
        if self.change_rules().is_strict {
            crate::retained_history::removal::check(self, &leaving).await?;
        }
        if id != self.id() {
            return self.change_by(author, Change::Remove(id.0)).await;
        }
        // A removed member receives nothing any more, not even its removal.
        self.ask_for(author, Change::Remove(id.0)).await?;
        let members = self.members().into_iter().filter(|one| one.id != id).collect();
        self.note_removed();
        Ok(ChangeResult { member: id, members })
    }

    async fn request_promotion(&self, author: Bytes, id: MemberId) -> Result<ChangeResult, RequestError> {
        if !self.seen(id).await?.is_learner {
            return Err(MembershipRefusal::NotLearner.into());
        }
        let done = self.ask_for(author, Change::Promote(id.0)).await?;
        let changed = self.see(&done).await?;
        // Clients may use the member immediately, but it rejects them as a learner until it has applied this entry.
        let knows = self.has_applied(id, LogIndex(done.index));
        // The promotion has succeeded even if this wait times out.
        let _ = timeout(PROMOTED_MAX, knows).await;
        Ok(changed)
    }

    /// Looks up a member in a membership that is at least as recent as this call.
    async fn seen(&self, id: MemberId) -> Result<ClusterMember, RequestError> {
        self.read_barrier().await?;
        let seen = self.members().into_iter().find(|member| member.id == id);
        seen.ok_or(MembershipRefusal::MemberNotFound.into())
    }

    /// Requests a change from the leader, and waits until it is applied locally.
    pub(super) async fn change(&self, change: Change) -> Result<ChangeResult, RequestError> {
        self.change_by(Bytes::new(), change).await
    }

    async fn change_by(&self, author: Bytes, change: Change) -> Result<ChangeResult, RequestError> {
        let done = self.ask_for(author, change).await?;
        self.see(&done).await
    }

    /// Waits until a change is applied locally.
    async fn see(&self, done: &CompletedChange) -> Result<ChangeResult, RequestError> {
        let applied = timeout(
            self.request_limit(),
            self.inner.reads.applied(LogIndex(done.index)),
        )
        .await;
        match applied {
            Ok(true) => Ok(ChangeResult {
                member: MemberId(done.member),
                members: self.members(),
            }),
            // The leader has made the change; this member stops, or does not apply it in time.
            Ok(false) | Err(_) => Err(RequestError::TimedOut),
        }
    }

    /// Requests a change from the leader.
    pub(super) async fn ask_for(
        &self,
        author: Bytes,
        change: Change,
    ) -> Result<CompletedChange, RequestError> {
        let request = ChangeRequest {
            author,
            ..ChangeRequest::new(change, self.change_rules())
        };
        let question = LeaderRequest::from(LeaderRequestKind::Membership(request));
        let answer = self.ask_leader(question).await?;
        let outcome = match answer.kind {
            Some(LeaderResponseKind::Membership(answer)) => answer.outcome,
            _ => None,
        };
        match outcome {
            Some(ChangeOutcome::Done(done)) => Ok(done),
            // Only join and leave requests get this response.
            Some(ChangeOutcome::Waits(_)) => Err(RequestError::TimedOut),
            Some(ChangeOutcome::Refused(PERMISSION_DENIED)) => Err(RequestError::PermissionDenied),
            Some(ChangeOutcome::Refused(number)) => match MembershipRefusal::from_number(number) {
                Some(refusal) => Err(refusal.into()),
                // A newer release rejected the change for an unknown reason.
                None => Err(RequestError::TimedOut),
            },
            None => Err(RequestError::TimedOut),
        }
    }
}
