//! Checks the client's classification of errors against the errors of the API layer.

use almadia_client::error_class::{ErrorClass, classify};
use almadia_etcd::ApiError;
use tonic::Status;

/// This covers all of etcd's errors.
#[test]
fn rejections_are_never_classified_as_unknown() {
    for fault in ApiError::ALL {
        let is_undecided = matches!(fault, ApiError::TimedOut | ApiError::Stopped);
        for status in [fault.into(), fault.without_code()] {
            assert_eq!(
                classify(&status) == ErrorClass::Unknown,
                is_undecided,
                "{status:?}"
            );
        }
    }
    // etcd's errors without a specific code.
    for message in [
        "bcrypt: password length exceeds 72 bytes",
        "auth: user not found",
        "mutex: Locked by another session",
        "lock: session expired",
    ] {
        assert_eq!(
            classify(&Status::unknown(message)),
            ErrorClass::Refused,
            "{message}"
        );
    }
}
