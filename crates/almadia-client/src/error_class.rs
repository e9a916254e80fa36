//! Classifies a member's error: not executed, unknown outcome, rejected, or expired token.
//!
//! The classification uses the cause that a member states, and etcd's status codes and messages.

use std::error::Error;

use almadia_proto::almadia_v1::FailureCause::{AwaitsAdmission, RequestIncomplete, Starting};
use almadia_proto::internal::{ServerError, status_cause};
use tonic::{Code, ConnectError, Status};

use super::error::CommandError;
use super::login;

/// The HTTP/2 error for a call that the server had not started when it shut down gracefully (RFC 9113, 6.8). Only its
/// text is available.
const NOT_BEGUN: &str = "connection error received: not a result of an error";

/// The class of a member's error, which determines whether the call can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The token is no longer valid. The call was not executed.
    TokenOutdated,
    /// The call was not executed, and may be retried on another member or later.
    NotCarriedOut,
    /// The call may have been executed.
    Unknown,
    /// Every member would return the same error.
    Refused,
}

/// Converts a status into an error that carries the server's message.
pub fn refused(status: &Status) -> CommandError {
    CommandError::Refused {
        code: status.code(),
        message: without_origin(status.message()).to_owned(),
    }
}

/// Strips etcd's component prefix from a message, because it means nothing to users.
pub fn without_origin(message: &str) -> &str {
    message.strip_prefix("etcdserver: ").unwrap_or(message)
}

/// Classifies an error.
pub fn classify(status: &Status) -> ErrorClass {
    let message = status.message();
    if login::is_outdated(message) {
        return ErrorClass::TokenOutdated;
    }
    if was_never_begun(status) {
        return ErrorClass::NotCarriedOut;
    }
    if ServerError::ElectionVacant.matches(message) {
        return ErrorClass::Refused;
    }
    if matches!(
        status_cause(status),
        Starting | AwaitsAdmission | RequestIncomplete
    ) || ServerError::Transient.matches(message)
    {
        return ErrorClass::NotCarriedOut;
    }
    // When the connection is the source of a status, no member sent it.
    let is_answer = status.source().is_none() && !ServerError::Undecided.matches(message);
    match status.code() {
        Code::Unknown if is_answer => ErrorClass::Refused,
        Code::Unavailable
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::Cancelled
        | Code::Internal
        | Code::Aborted => ErrorClass::Unknown,
        _ => ErrorClass::Refused,
    }
}

/// Returns true if no member started the call: reconnecting failed, or the connection was shut down gracefully, as by a
/// stopping member.
fn was_never_begun(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let is_canceled = |error: &hyper::Error| error.is_canceled();
        if error.is::<ConnectError>()
            || error.downcast_ref().is_some_and(is_canceled)
            || error.to_string().starts_with(NOT_BEGUN)
        {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns true if the member rejects requests because its own data is damaged, so another member may serve them.
pub(crate) fn is_damaged_member(status: &Status) -> bool {
    ServerError::Corrupt.matches(status.message())
}

/// Returns true for a definitive rejection, which every member would return.
pub fn is_refusal(status: &Status) -> bool {
    matches!(classify(status), ErrorClass::Refused | ErrorClass::TokenOutdated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_identity::NOT_YET;
    use almadia_proto::etcdserverpb::PutRequest;
    use almadia_proto::etcdserverpb::kv_client::KvClient;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tonic::transport::Endpoint;

    /// A call is classified as not executed only if that is certain.
    #[test]
    fn classifies_errors() {
        let cases = [
            (
                Code::Unavailable,
                "etcdserver: no leader",
                ErrorClass::NotCarriedOut,
            ),
            (
                Code::ResourceExhausted,
                "etcdserver: too many requests",
                ErrorClass::NotCarriedOut,
            ),
            (
                Code::FailedPrecondition,
                "etcdserver: rpc not supported for learner",
                ErrorClass::NotCarriedOut,
            ),
            (
                Code::Unavailable,
                "etcdserver: leader changed",
                ErrorClass::Unknown,
            ),
            (
                Code::Unavailable,
                "etcdserver: request timed out",
                ErrorClass::Unknown,
            ),
            (Code::Unavailable, NOT_YET, ErrorClass::NotCarriedOut),
            (Code::Unknown, "transport error", ErrorClass::Unknown),
            (Code::Unknown, "election: no leader", ErrorClass::Refused),
            (
                Code::Unknown,
                "etcdserver: permission denied",
                ErrorClass::Refused,
            ),
            (
                Code::Unauthenticated,
                "etcdserver: invalid auth token",
                ErrorClass::TokenOutdated,
            ),
            (
                Code::InvalidArgument,
                "etcdserver: key is not provided",
                ErrorClass::Refused,
            ),
            (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
                ErrorClass::Refused,
            ),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
                ErrorClass::Refused,
            ),
        ];
        let typed = almadia_proto::internal::with_cause(Status::unavailable("any text"), RequestIncomplete);
        assert_eq!(classify(&typed), ErrorClass::NotCarriedOut);
        for (code, message, expected) in cases {
            assert_eq!(classify(&Status::new(code, message)), expected, "{message}");
        }
    }

    /// Makes two calls: one to a server that replies with the given frame and disconnects, and one after its port is
    /// closed.
    async fn call_twice(frame: [u8; 17]) -> [ErrorClass; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let member = tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            drop(listener);
            client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            client.read_exact(&mut [0; 24]).await.unwrap();
            loop {
                let mut head = [0; 9];
                client.read_exact(&mut head).await.unwrap();
                let bytes = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                client.read_exact(&mut vec![0; bytes as usize]).await.unwrap();
                let is_call = head[3] == 1;
                if is_call {
                    return client.write_all(&frame).await.unwrap();
                }
            }
        });
        let channel = Endpoint::from_shared(url).unwrap().connect().await.unwrap();
        let mut client = KvClient::new(channel);
        let first = client.put(PutRequest::default()).await.unwrap_err();
        member.await.unwrap();
        let second = client.put(PutRequest::default()).await.unwrap_err();
        [first, second].map(|status| classify(&status))
    }

    /// Covers connection failures and calls that a stopping member had not started. Started calls are excluded.
    #[tokio::test]
    async fn unstarted_call_is_classified_as_not_executed() {
        let goes_away = |last_call: u8| [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_call, 0, 0, 0, 0];
        let classes = call_twice(goes_away(0)).await;
        assert_eq!(classes, [ErrorClass::NotCarriedOut, ErrorClass::NotCarriedOut]);
        let classes = call_twice(goes_away(1)).await;
        assert_eq!(classes, [ErrorClass::Unknown, ErrorClass::NotCarriedOut]);
    }
}
