//! Proposes a caller's commands, and waits until a read is linearizable.

use super::{Caller, ServiceContext};
use crate::backend::{ApiBackend, AppliedCommand, ReadError};
use crate::error::ApiError;
use crate::messages::position::Position;
use crate::proto::etcdserverpb as pb;
use crate::slow::request_trace;
use crate::transport::client_connection::Principal;
use almadia_command::{Actor, ClusterVersion, Command, Control, ControlKind, Entry, Kind};
use almadia_member::ClientId;
use almadia_member::access::Freshness;
use almadia_member::internal::{ExpectedSetting, RequestError, SettingChange};
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::with_cause;
use almadia_store::{AuthRefusal, CommandResponse, Refusal};
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// Overhead of etcd's log entry encoding: a request header with an ID, plus the tags and lengths of the header and the
/// request. As in etcd, a value of 1,572,000 bytes fits within the default limit.
const ENTRY_OVERHEAD_BYTES: usize = 18;

/// Maximum number of attempts to propose a command while the auth revision keeps changing.
const TRIES_MAX: usize = 4;

/// Maximum time for which [`ServiceContext::write_until_decided`] waits. The outcome is then unknown.
const OUTCOME_WAIT_MAX: Duration = Duration::from_secs(3600);

/// The fair queuing cost of rejecting a write, as an equivalent number of bytes sent.
const REJECTION_TURN_BYTES: u64 = 64 * 1024;

/// Number of times a control command polls for the version that a new cluster sets after its first election.
const NEW_CLUSTER_CHECKS: u32 = 40;
const NEW_CLUSTER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns whether a command was rejected because of an outdated auth revision.
fn is_outdated(applied: &AppliedCommand) -> bool {
    use AuthRefusal::{OldRevision, UserEmpty};
    matches!(
        applied.outcome.result,
        Err(Refusal::Auth(OldRevision | UserEmpty))
    )
}

/// Returns whether the store rejects the command if its auth revision is outdated. For other commands, a lagging member
/// must catch up first, or it would accept a token issued before a password change.
fn checks_auth_revision(command: &Command) -> bool {
    matches!(
        command.kind,
        Some(Kind::Put(_) | Kind::DeleteRange(_) | Kind::Txn(_))
    )
}

/// A successfully applied command.
pub(crate) struct WriteResult {
    pub(crate) answer: CommandResponse,
    pub(crate) header: pb::ResponseHeader,
    pub(crate) position: Position,
}

/// Why a write has failed.
#[derive(Debug)]
pub(crate) struct WriteError {
    /// The closest matching etcd error.
    error: ApiError,
    /// Overrides the error message if a prefix quota caused the failure.
    cause: Option<Box<str>>,
    is_rate_limited: bool,
}

impl WriteError {
    fn of_prefix(error: ApiError, cause: impl std::fmt::Display) -> Self {
        let cause = Some(format!("almadia: {cause}").into());
        Self {
            error,
            cause,
            is_rate_limited: false,
        }
    }

    pub(crate) fn api_error(&self) -> ApiError {
        self.error
    }

    pub(crate) fn text(&self) -> &str {
        self.cause.as_deref().unwrap_or(self.error.code_and_text().1)
    }
}

impl From<ApiError> for WriteError {
    fn from(error: ApiError) -> Self {
        Self {
            error,
            cause: None,
            is_rate_limited: false,
        }
    }
}

impl From<RequestError> for WriteError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::RateLimited { .. } => Self {
                is_rate_limited: true,
                ..Self::of_prefix(error.clone().into(), error)
            },
            RequestError::LowPriority { .. }
            | RequestError::CopiesTooMuch { .. }
            | RequestError::DeletesTooMuch { .. } => Self::of_prefix(error.clone().into(), error),
            // etcd's clients recognize the other errors by their texts.
            error => ApiError::from(error).into(),
        }
    }
}

impl From<WriteError> for Status {
    fn from(error: WriteError) -> Self {
        let status = Self::new(error.error.code_and_text().0, error.text());
        match error.cause {
            Some(_) if error.is_rate_limited => with_cause(status, FailureCause::RateLimited),
            // The message quotes a prefix, which may look like another error.
            Some(_) => with_cause(status, FailureCause::Other),
            None => status,
        }
    }
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Proposes a command that is exempt from quotas and returns its outcome.
    pub(crate) async fn write(
        &self,
        caller: &Caller,
        kind: Kind,
        request_bytes: usize,
    ) -> Result<WriteResult, ApiError> {
        let written = self.write_keys(caller, kind, request_bytes).await;
        written.map_err(|failure| failure.error)
    }

    /// Proposes a command that writes keys. A quota error names the prefix that caused it.
    pub(crate) fn write_keys(
        &self,
        caller: &Caller,
        kind: Kind,
        request_bytes: usize,
    ) -> impl Future<Output = Result<WriteResult, WriteError>> {
        self.write_entry(caller, Command::from(kind).into(), request_bytes, false)
    }

    /// Like [`Self::write_keys`], but waits beyond the request timeout, for a caller that must learn the outcome.
    pub(crate) async fn write_until_decided(
        &self,
        caller: &Caller,
        kind: Kind,
        request_bytes: usize,
    ) -> Result<WriteResult, WriteError> {
        self.write_entry(caller, Command::from(kind).into(), request_bytes, true)
            .await
    }

    /// Proposes a command without a permission check. It may only remove what this member created for `principal`.
    pub(crate) async fn clean_up(&self, principal: &Principal, kind: Kind) -> Result<(), WriteError> {
        let mut entry = Entry::from(Command::from(kind)).with_author(principal.author.clone());
        entry.command.actor = Some(Actor::internal());
        let applied = self.decided(entry, principal.client, false).await?;
        Ok(applied.outcome.result.map(drop).map_err(ApiError::from)?)
    }

    /// Proposes a control command, which requires the `root` role. Returns `None` if the setting has another value
    /// than `expected`.
    pub(crate) async fn control(
        &self,
        caller: &Caller,
        kind: ControlKind,
        expected: Option<ExpectedSetting>,
    ) -> Result<Option<Position>, Status> {
        self.root_permit(caller, Freshness::Local).await?;
        // A member of an earlier release would stop at the entry, so it must not enter the log.
        let required = match kind {
            ControlKind::Retention(_) => ClusterVersion::RETENTION,
            _ => ClusterVersion::HISTORY,
        };
        let version = self.confirmed_version(required).await?;
        if version < required {
            return Err(Status::failed_precondition(format!(
                "almadia: this request requires cluster version {required}, but the cluster is at version {version}; upgrade all members and remove --max-cluster-version"
            )));
        }
        let actor = self.confirmed_actor(caller).await?;
        let mut entry =
            Entry::from(Control::from(kind)).with_author(caller.principal(actor.as_ref()).author.clone());
        entry.command.actor = actor;
        let changed = pin!(
            self.backend
                .unchecked
                .change_setting(SettingChange { entry, expected })
        );
        let changed = self.within_timeout(changed, RequestError::TimedOut).await;
        let Some(AppliedCommand { outcome, index, term }) = changed.map_err(ApiError::from)? else {
            return Ok(None);
        };
        request_trace::decided(index);
        outcome.result.map_err(ApiError::from)?;
        Ok(Some(Position { index, term }))
    }

    async fn confirmed_version(&self, required: ClusterVersion) -> Result<ClusterVersion, ApiError> {
        let is_raised = || self.backend.unchecked.view().cluster_version() >= required;
        if !is_raised() {
            self.read_barrier().await?;
            let is_new = self.backend.unchecked.view().revision().get() <= 1
                && self.backend.unchecked.cluster_version_status().is_some();
            for _ in 0..NEW_CLUSTER_CHECKS {
                if !is_new || is_raised() {
                    break;
                }
                tokio::time::sleep(NEW_CLUSTER_CHECK_INTERVAL).await;
            }
        }
        Ok(self.backend.unchecked.view().cluster_version())
    }

    async fn write_entry(
        &self,
        caller: &Caller,
        mut entry: Entry,
        request_bytes: usize,
        outlasts_timeout: bool,
    ) -> Result<WriteResult, WriteError> {
        let (actor, has_quotas) = {
            let view = self.backend.unchecked.view();
            (self.actor(caller, &view), !view.quotas().is_empty())
        };
        entry.command.actor = match actor {
            Ok(Some(_)) if !checks_auth_revision(&entry.command) => self.confirmed_actor(caller).await?,
            Ok(actor) => actor,
            Err(_) => self.known_actor(caller).await?,
        };
        if request_bytes.saturating_add(ENTRY_OVERHEAD_BYTES) > self.config.request_bytes_max {
            return Err(ApiError::RequestTooLarge.into());
        }
        if has_quotas
            && self
                .backend
                .unchecked
                .view()
                .quota_exceeded_by(&entry.command)
                .is_some()
        {
            // Boxed, so that the future of every write does not contain this rare one.
            Box::pin(self.confirm_over_quota(caller, &entry.command, request_bytes)).await?;
        }
        let mut tries = if caller.has_name() { TRIES_MAX } else { 1 };
        let AppliedCommand { outcome, index, term } = loop {
            tries -= 1;
            // The command is kept for another try, or to find the quota that has rejected it.
            let attempt = match tries > 0 || has_quotas {
                true => entry.clone(),
                false => std::mem::take(&mut entry),
            };
            let principal = caller.principal(attempt.command.actor.as_ref());
            self.pacer.note_request(|| principal.client);
            let attempt = attempt.with_author(principal.author.clone());
            let applied = self.decided(attempt, principal.client, outlasts_timeout).await?;
            if tries == 0 || !is_outdated(&applied) {
                break applied;
            }
            // Users and roles have changed in between, and the command was not applied: a caller that is still
            // permitted must not notice.
            let newer = self.known_actor(caller).await?;
            if newer == entry.command.actor {
                break applied;
            }
            entry.command.actor = newer;
        };
        request_trace::decided(index);
        if matches!(outcome.result, Err(Refusal::NoSpace))
            && let Some(exceeded) = self
                .backend
                .unchecked
                .view()
                .exceeded_quota(Some(index), entry.command.kind.as_ref())
        {
            return Err(WriteError::of_prefix(ApiError::NoSpace, exceeded));
        }
        Ok(WriteResult {
            answer: outcome.result.map_err(ApiError::from)?,
            header: self.header(outcome.revision, term),
            position: Position { index, term },
        })
    }

    /// Rejects a command that is certain to exceed a quota, without appending it to the log. Such a command changes
    /// nothing, so it can be evaluated like a linearizable read. All other commands are checked at apply time.
    async fn confirm_over_quota(
        &self,
        caller: &Caller,
        command: &Command,
        request_bytes: usize,
    ) -> Result<(), WriteError> {
        // Without a turn, a client that retries at once would take more processor time than before it was rejected.
        let client = caller.principal(command.actor.as_ref()).client;
        let turn = self
            .pacer
            .turn(client, REJECTION_TURN_BYTES + request_bytes as u64);
        request_trace::queued(pin!(turn)).await;
        self.read_barrier().await?;
        let Some(exceeded) = self.backend.unchecked.view().quota_exceeded_by(command) else {
            return Ok(());
        };
        self.backend.unchecked.count_quota_rejection();
        Err(WriteError::of_prefix(ApiError::NoSpace, exceeded))
    }

    async fn decided(
        &self,
        entry: Entry,
        client: ClientId,
        outlasts_timeout: bool,
    ) -> Result<AppliedCommand, RequestError> {
        let timeout = outlasts_timeout.then_some(OUTCOME_WAIT_MAX);
        let waits_for_space = matches!(&entry.command.kind, Some(Kind::Compact(compact)) if compact.physical);
        let proposed = pin!(self.backend.unchecked.propose(entry, client, timeout));
        if waits_for_space {
            request_trace::waits();
        }
        if waits_for_space || outlasts_timeout {
            return proposed.await;
        }
        self.within_timeout(proposed, RequestError::TimedOut).await
    }

    /// Applies the request timeout, unless the backend already enforces it.
    async fn within_timeout<T, E>(
        &self,
        answer: Pin<&mut impl Future<Output = Result<T, E>>>,
        late: E,
    ) -> Result<T, E> {
        let limit = self.config.request_timeout;
        if self
            .backend
            .unchecked
            .request_limit()
            .is_some_and(|own| own <= limit)
        {
            return answer.await;
        }
        tokio::time::timeout(limit, answer).await.unwrap_or(Err(late))
    }

    /// Waits until the member can serve a read. Used by health probes.
    pub(crate) async fn check_readable(&self, serializable: bool) -> Result<(), ApiError> {
        if serializable {
            request_trace::queued(pin!(self.backend.unchecked.recovered())).await?;
        } else {
            self.read_barrier().await?;
        }
        Ok(())
    }

    /// Waits at most `limit` for the member to catch up after its start. Returns whether the wait ended in time.
    pub(crate) async fn catches_up_within(&self, limit: Duration) -> bool {
        let recovered = pin!(tokio::time::timeout(limit, self.backend.unchecked.recovered()));
        request_trace::queued(recovered).await.is_ok()
    }

    /// Waits until the view contains every acknowledged write.
    pub(crate) async fn read_barrier(&self) -> Result<(), ApiError> {
        Ok(self.traced_read_barrier().await?)
    }

    pub(super) async fn traced_read_barrier(&self) -> Result<(), ReadError> {
        let begun = Instant::now();
        let barrier = pin!(self.backend.unchecked.read_barrier());
        let confirmed = self.within_timeout(barrier, ReadError::TimedOut).await;
        request_trace::confirmed(begun);
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::internal::CAUSE_HEADER;

    #[test]
    fn limits_state_their_cause() {
        let cause =
            |status: Status| FailureCause::from_str_name(status.metadata().get(CAUSE_HEADER)?.to_str().ok()?);
        let limited = RequestError::RateLimited {
            prefix: "a".into(),
            writes_per_second: 1,
        };
        assert_eq!(
            cause(WriteError::from(limited).into()),
            Some(FailureCause::RateLimited)
        );
        let low = RequestError::LowPriority {
            prefix: "rate limit exceeded".into(),
        };
        assert_eq!(cause(WriteError::from(low).into()), Some(FailureCause::Other));
        for error in [ApiError::MessageLate, ApiError::TooMuchUnfinished] {
            assert_eq!(cause(error.into()), Some(FailureCause::RequestIncomplete));
        }
    }
}
