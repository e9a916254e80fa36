//! Adapts the released methods and errors of proposals to [`propose`] and [`RequestError`].

use crate::internal::{RequestError, Shortage, propose};
use crate::{AppliedCommand, COMMAND_BYTES_MAX, ClientId, Member};
use almadia_command::{Command, Entry};
use bytes::Bytes;
use std::time::Duration;

/// An error from proposing a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Too many commands are queued. The command was not applied.
    #[error("too many pending requests; retry later")]
    Busy,
    /// The proposal timed out. The command may or may not be applied.
    #[error("request timed out; it may still be applied")]
    TimedOut,
    /// The member is stopping. The command was not proposed or applied.
    #[error("the member is stopping")]
    Stopped,
    /// The disk is nearly full; the command was not applied.
    #[error(
        "request rejected: disk space, memory or the storage quota is exhausted; the member's log names which"
    )]
    NoSpace,
    /// This member's state has diverged from its peers. The command was not applied.
    #[error("this member is corrupt and is being repaired")]
    Corrupt,
    /// The command does not fit into a peer frame, and was not applied.
    #[error("the request is larger than the maximum of {COMMAND_BYTES_MAX} bytes")]
    TooLarge,
    /// The command is nested too deeply to be decoded from the log, and was not applied.
    #[error("the transaction exceeds the maximum nesting depth")]
    Malformed,
}

/// An error from submitting a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The proposal failed for a reason unrelated to the command's keys.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A prefix's write rate limit was exceeded. The command was not applied.
    #[error("{}", RequestError::from(self.clone()))]
    RateLimited {
        /// The prefix of the quota.
        prefix: Bytes,
        /// The quota's rate limit.
        writes_per_second: u64,
    },
    /// Disk space or memory is low, and the command has low priority. It was not applied.
    #[error("{}", RequestError::from(self.clone()))]
    LowPriority {
        /// The prefix of the quota that sets the priority.
        prefix: Bytes,
    },
    /// The values that the command copies with `ignore_value` do not fit into the memory budget. It was not applied.
    #[error("{}", RequestError::from(self.clone()))]
    CopiesTooMuch {
        /// The limit for one request.
        bytes_max: u64,
    },
    /// The volume has no space for the tombstones of the keys that the command deletes. It was not applied.
    #[error("{}", RequestError::from(self.clone()))]
    DeletesTooMuch {
        /// The estimated size of the tombstones.
        bytes: u64,
        /// The space that is available for them.
        bytes_max: u64,
    },
}

impl From<SubmitError> for ProposeError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Propose(error) => error,
            SubmitError::RateLimited { .. } => Self::Busy,
            SubmitError::LowPriority { .. }
            | SubmitError::CopiesTooMuch { .. }
            | SubmitError::DeletesTooMuch { .. } => Self::NoSpace,
        }
    }
}

impl From<RequestError> for SubmitError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Busy => ProposeError::Busy.into(),
            RequestError::Stopped => ProposeError::Stopped.into(),
            RequestError::Corrupt => ProposeError::Corrupt.into(),
            RequestError::TooLarge => ProposeError::TooLarge.into(),
            RequestError::Malformed => ProposeError::Malformed.into(),
            RequestError::NoSpace(_) => ProposeError::NoSpace.into(),
            RequestError::RateLimited {
                prefix,
                writes_per_second,
            } => Self::RateLimited {
                prefix,
                writes_per_second,
            },
            RequestError::LowPriority { prefix } => Self::LowPriority { prefix },
            RequestError::CopiesTooMuch { bytes_max } => Self::CopiesTooMuch { bytes_max },
            RequestError::DeletesTooMuch { bytes, bytes_max } => Self::DeletesTooMuch { bytes, bytes_max },
            // An unknown outcome is a true statement about any failure.
            _ => ProposeError::TimedOut.into(),
        }
    }
}

impl From<SubmitError> for RequestError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Propose(ProposeError::Busy) => Self::Busy,
            SubmitError::Propose(ProposeError::TimedOut) => Self::TimedOut,
            SubmitError::Propose(ProposeError::Stopped) => Self::Stopped,
            SubmitError::Propose(ProposeError::Corrupt) => Self::Corrupt,
            SubmitError::Propose(ProposeError::TooLarge) => Self::TooLarge,
            SubmitError::Propose(ProposeError::Malformed) => Self::Malformed,
            SubmitError::Propose(ProposeError::NoSpace) => Self::NoSpace(Shortage::Unknown),
            SubmitError::RateLimited {
                prefix,
                writes_per_second,
            } => Self::RateLimited {
                prefix,
                writes_per_second,
            },
            SubmitError::LowPriority { prefix } => Self::LowPriority { prefix },
            SubmitError::CopiesTooMuch { bytes_max } => Self::CopiesTooMuch { bytes_max },
            SubmitError::DeletesTooMuch { bytes, bytes_max } => Self::DeletesTooMuch { bytes, bytes_max },
        }
    }
}

impl Member {
    /// Proposes a command through the leader and waits for its outcome. Leader changes are transparent: the command is
    /// applied at most once, and only a timeout leaves the outcome unknown.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn propose(&self, command: Command) -> Result<AppliedCommand, ProposeError> {
        Ok(self.submit(command.into(), ClientId::default()).await?)
    }

    /// Like [`Member::propose`], for an entry with an author or a control command. Under overload, `client` gets its
    /// fair share. The member sets the entry's time.
    ///
    /// # Errors
    /// [`SubmitError`].
    pub async fn submit(&self, entry: Entry, client: ClientId) -> Result<AppliedCommand, SubmitError> {
        self.submit_within(entry, client, self.request_limit()).await
    }

    /// Like [`Member::submit`], with `timeout` in place of the request timeout.
    ///
    /// # Errors
    /// [`SubmitError`].
    pub async fn submit_within(
        &self,
        entry: Entry,
        client: ClientId,
        timeout: Duration,
    ) -> Result<AppliedCommand, SubmitError> {
        Ok(propose(self, entry, client, Some(timeout)).await?)
    }
}
