//! Changes a quota or the retention policy only if it still has the expected value.
//!
//! The log entries are unconditional, so that every release applies them alike. Instead, the leader takes the changes of
//! a setting one at a time: it reads the setting and appends the entry in the same term. Under a leader of an earlier
//! release, each member does that for its own clients.

use crate::access::leader_check::confirmed_view;
use crate::admission::WriteClass;
use crate::fair_queue::ClientId;
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::{AppliedCommand, Member};
use crate::propose::{propose, wait_for_deletion};
use crate::proposer::ProposalQueue;
use crate::request_error::RequestError;
use almadia_command::{ControlKind, Entry, LogIndex, Quota, RetentionPolicy, Term};
use almadia_consensus::Consensus;
use almadia_store::{AuthRefusal, CommandResponse, Outcome, Refusal, View};
use prost::Message;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum number of settings that change at once. Those with the same hash wait for each other.
const CONCURRENT_MAX: usize = 256;

/// Maximum time that a change waits for its turn on the leader. The member then repeats it, if its client still waits.
const TURN_WAIT_MAX: Duration = Duration::from_secs(2);

/// The value from which a change was derived.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ExpectedSetting {
    /// A quota. One without limits also matches a missing quota.
    #[prost(message, tag = "2")]
    Quota(Quota),
    /// The retention policy.
    #[prost(message, tag = "3")]
    Retention(RetentionPolicy),
}

/// A control command with its precondition.
#[derive(Clone, PartialEq, Message)]
pub struct SettingChange {
    /// The entry of the command.
    #[prost(message, required, tag = "1")]
    pub entry: Entry,
    /// `None` for an unconditional change.
    #[prost(oneof = "ExpectedSetting", tags = "2, 3")]
    pub expected: Option<ExpectedSetting>,
}

/// The leader's response to a [`SettingChange`].
#[derive(Clone, Copy, PartialEq, Message)]
pub struct SettingResponse {
    #[prost(enumeration = "SettingOutcome", tag = "1")]
    outcome: i32,
    /// The position of the change, or of the state that the leader has read.
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
enum SettingOutcome {
    Unknown = 0,
    Applied = 1,
    Conflict = 2,
    PermissionDenied = 3,
    NoSpace = 4,
    Corrupt = 5,
}

/// Orders the changes of each setting. Cheap to clone.
#[derive(Clone)]
pub struct SettingService {
    consensus: Consensus,
    proposals: ProposalQueue,
    turns: Arc<[Arc<Semaphore>]>,
}

/// Proposes a change, or returns `None` if the setting has another value than expected. The member's view then includes
/// the change or that value.
///
/// # Errors
/// [`RequestError`].
pub async fn change_setting(
    member: &Member,
    change: SettingChange,
) -> Result<Option<AppliedCommand>, RequestError> {
    if member.inner.quarantine.is_active() {
        return Err(RequestError::Corrupt);
    }
    wait_for_deletion(member, &change.entry).await;
    let request = LeaderRequestKind::ChangeSetting(Box::new(change.clone()));
    let response = member.ask_leader(request.into()).await?;
    let finish = async {
        if let Some(LeaderResponseKind::SettingChanged(response)) = response.kind {
            return response.wait_until_applied(member).await;
        }
        let _turn = member
            .inner
            .leases
            .leader_client()
            .leader_service
            .settings
            .turn(&change)
            .await;
        member.read_barrier().await?;
        if change.conflicts_with(&member.view()) {
            return Ok(None);
        }
        propose(member, change.entry, ClientId::CLUSTER, None)
            .await
            .map(Some)
    };
    timeout(member.request_limit(), finish)
        .await
        .unwrap_or(Err(RequestError::TimedOut))
}

impl SettingChange {
    /// Returns whether the setting has another value than expected.
    pub fn conflicts_with(&self, view: &View) -> bool {
        match &self.expected {
            Some(ExpectedSetting::Quota(expected)) => {
                let mut unlimited = Quota::default();
                unlimited.prefix = expected.prefix.clone();
                view.quotas()
                    .get(&expected.prefix)
                    .map_or(&unlimited, |status| status.quota)
                    != expected
            }
            Some(ExpectedSetting::Retention(expected)) => view.retention_policy() != *expected,
            None => false,
        }
    }

    fn quota_prefix(&self) -> Option<&[u8]> {
        match self.entry.control.as_ref()?.kind.as_ref()? {
            ControlKind::SetQuota(Quota { prefix, .. }) | ControlKind::DeleteQuota(prefix) => Some(prefix),
            _ => None,
        }
    }
}

impl SettingService {
    pub(crate) fn new(consensus: Consensus, proposals: ProposalQueue) -> Self {
        let turns = (0..CONCURRENT_MAX).map(|_| Arc::new(Semaphore::new(1))).collect();
        Self {
            consensus,
            proposals,
            turns,
        }
    }

    /// Handles a change on the leader. Returns `None` if the request must be repeated.
    pub(crate) async fn answer(&self, change: SettingChange) -> Option<SettingResponse> {
        // In the log, a command that this release does not know would stop the members.
        change.entry.control.as_ref()?.kind.as_ref()?;
        let turn = timeout(TURN_WAIT_MAX, self.turn(&change)).await.ok()?;
        let term = self.consensus.standing().borrow().term;
        let view = confirmed_view(&self.consensus).await?;
        if change.conflicts_with(&view) {
            return Some(SettingResponse::new(SettingOutcome::Conflict, view.applied()));
        }
        let Ok(class) = self.proposals.admission().admit(&change.entry.command, &view) else {
            return Some(SettingResponse::new(SettingOutcome::NoSpace, view.applied()));
        };
        drop(view);
        let class = WriteClass {
            term: Some(term),
            ..class
        };
        let (proposals, bytes) = (self.proposals.clone(), change.entry.encode_bytes());
        // The turn lasts until the entry is decided, even if the client gives up or the disk is slow.
        let proposed = tokio::spawn(async move {
            let _turn = turn;
            proposals
                .try_propose(&bytes, ClientId::CLUSTER, class, Duration::MAX)
                .await
        });
        let applied = proposed.await.ok()?.ok()?;
        let outcome = match applied.outcome.result {
            // A deletion is repeated if its response is lost.
            Ok(_) | Err(Refusal::KeyNotFound) => SettingOutcome::Applied,
            Err(Refusal::Auth(_)) => SettingOutcome::PermissionDenied,
            Err(Refusal::NoSpace) => SettingOutcome::NoSpace,
            Err(Refusal::Corrupt) => SettingOutcome::Corrupt,
            Err(_) => SettingOutcome::Unknown,
        };
        Some(SettingResponse::new(outcome, (applied.index, applied.term)))
    }

    async fn turn(&self, change: &SettingChange) -> OwnedSemaphorePermit {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(change.quota_prefix());
        let turn = self.turns[hash as usize % CONCURRENT_MAX].clone();
        turn.acquire_owned().await.expect("the semaphore is never closed")
    }
}

impl SettingResponse {
    fn new(outcome: SettingOutcome, (index, term): (LogIndex, Term)) -> Self {
        Self {
            outcome: outcome.into(),
            index: index.0,
            term: term.0,
        }
    }

    async fn wait_until_applied(self, member: &Member) -> Result<Option<AppliedCommand>, RequestError> {
        let (index, term) = (LogIndex(self.index), Term(self.term));
        if !member.inner.reads.applied(index).await {
            return Err(RequestError::TimedOut);
        }
        let result = match self.outcome() {
            SettingOutcome::Unknown => return Err(RequestError::TimedOut),
            SettingOutcome::Conflict => return Ok(None),
            SettingOutcome::Applied => Ok(CommandResponse::LeaseCheckpoint),
            SettingOutcome::PermissionDenied => Err(AuthRefusal::PermissionDenied.into()),
            SettingOutcome::NoSpace => Err(Refusal::NoSpace),
            SettingOutcome::Corrupt => Err(Refusal::Corrupt),
        };
        let outcome = Outcome {
            revision: member.view().revision(),
            result,
        };
        Ok(Some(AppliedCommand { outcome, index, term }))
    }
}
