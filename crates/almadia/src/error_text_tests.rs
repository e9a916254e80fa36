//! Checks that clients recognize the errors of a member. Released clients match the same phrases.

use almadia_command::ClusterId;
use almadia_etcd::error::ApiError;
use almadia_identity::NOT_YET;
use almadia_member::bootstrap::WaitReason;
use almadia_member::handshake::HelloRefusal;
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::{ServerError, failure_cause, link_failure_cause};
use tonic::Status;

#[test]
fn startup_messages_have_their_cause() {
    let cause = |reason: WaitReason| failure_cause(&format!("{NOT_YET}{reason}"));
    let peers = vec![("b".to_owned(), "the TLS handshake timed out".to_owned())];
    assert_eq!(cause(WaitReason::Silent { peers }), FailureCause::Starting);
    let admission = WaitReason::Admission {
        cluster: ClusterId(1),
        peer: "b".to_owned(),
        says: "there is no leader".to_owned(),
    };
    assert_eq!(cause(admission), FailureCause::AwaitsAdmission);
}

#[test]
fn handshake_error_names_the_unexpected_member() {
    let refusal = HelloRefusal::Member {
        wanted: "member 1 a".to_owned(),
        found: "member 2 b".to_owned(),
    };
    assert_eq!(
        ["a", "b"].map(|peer| link_failure_cause(&refusal.to_string(), peer)),
        [FailureCause::Other, FailureCause::Replaced]
    );
}

#[test]
fn api_errors_are_recognized() {
    for error in [ApiError::MessageLate, ApiError::TooMuchUnfinished] {
        assert_eq!(
            failure_cause(Status::from(error).message()),
            FailureCause::RequestIncomplete
        );
    }
    for (error, expected) in [
        (ApiError::Compacted, ServerError::Compacted),
        (ApiError::Corrupt, ServerError::Corrupt),
        (ApiError::InvalidToken, ServerError::InvalidToken),
        (ApiError::LeaseNotFound, ServerError::LeaseNotFound),
        (ApiError::NoSpace, ServerError::NoSpace),
        (ApiError::TooManyOperations, ServerError::TooManyOperations),
        (ApiError::AuthenticationFailed, ServerError::AuthFailed),
        (ApiError::ElectionNoLeader, ServerError::ElectionVacant),
        (ApiError::RequestTooLarge, ServerError::TooLarge),
        (ApiError::NoLeader, ServerError::Transient),
        (ApiError::TimedOut, ServerError::Undecided),
    ] {
        let status = Status::from(error);
        assert!(expected.matches(status.message()), "{status}");
    }
}
