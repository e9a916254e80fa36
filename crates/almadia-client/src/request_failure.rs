//! Describes why a request to one member has failed.

use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::status_cause;
use tonic::{Code, Status};

use crate::error::CommandError;
use crate::error_class::{is_refusal, without_origin};

pub(crate) const NO_RESPONSE: &str = "timed out waiting for a response";

/// A failed request to one member.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestFailure {
    pub(crate) cause: FailureCause,
    /// The member's witness makes it wait for its peer.
    pub(crate) awaits_peer: bool,
    /// The status code, if the member was reached and rejected the request.
    pub refusal: Option<Code>,
    /// The description for the user.
    pub message: String,
}

impl RequestFailure {
    pub(crate) fn new(cause: FailureCause, message: impl Into<String>) -> Self {
        Self {
            cause,
            awaits_peer: false,
            refusal: None,
            message: message.into(),
        }
    }

    pub(crate) fn other(message: impl Into<String>) -> Self {
        Self::new(FailureCause::Other, message)
    }

    pub(crate) fn no_response() -> Self {
        Self::new(FailureCause::Timeout, NO_RESPONSE)
    }

    /// Whether the member is running, and has reported why it does not serve.
    pub(crate) fn is_from_running_member(&self) -> bool {
        use FailureCause::{AwaitsAdmission, NoLeader, Starting};
        self.awaits_peer || matches!(self.cause, Starting | AwaitsAdmission | NoLeader)
    }

    pub(crate) fn as_rejection(&self) -> Option<CommandError> {
        let (code, message) = (self.refusal?, self.message.clone());
        Some(CommandError::Refused { code, message })
    }
}

impl From<&Status> for RequestFailure {
    fn from(status: &Status) -> Self {
        let cause = match status.code() {
            Code::DeadlineExceeded => FailureCause::Timeout,
            _ => status_cause(status),
        };
        Self {
            refusal: is_refusal(status).then_some(status.code()),
            ..Self::new(cause, without_origin(status.message()))
        }
    }
}
