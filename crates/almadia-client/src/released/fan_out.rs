//! Adapts the responses of members to the released type, whose errors are plain messages.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Code, Response, Status};

use crate::broadcast;
use crate::error::CommandError;
use crate::global::Address;
use crate::login::{Connection, Login};
use crate::request_failure::RequestFailure;

#[doc(hidden)]
pub use {self::EndpointResponse as Asked, crate::fan_out::FanOutArguments as EachArguments};

/// The response from one endpoint.
#[derive(Debug)]
pub struct EndpointResponse<T> {
    /// The member's address.
    pub address: Address,
    /// The response, or an error message.
    pub answer: Result<T, String>,
    /// The code of the error, if the member was reached and rejected the request.
    pub refusal: Option<Code>,
    /// The duration of the request.
    pub took: Duration,
}

impl<T> EndpointResponse<T> {
    /// Returns the endpoint as the user specified it and its response, for etcdctl's output formats.
    pub fn shown(&self) -> Option<(String, T)>
    where
        T: Clone,
    {
        let answer = self.answer.as_ref().ok()?;
        Some((self.address.given.clone(), answer.clone()))
    }

    /// etcdctl's message for an endpoint without a response.
    pub fn complaint(&self, wanted: &str) -> Option<String> {
        current(self).complaint(wanted)
    }
}

/// Sends the request to all addresses concurrently, and returns the responses in the same order.
pub async fn ask<T, F, Done>(
    addresses: Vec<Address>,
    timeout: Duration,
    login: Option<Arc<Login>>,
    question: F,
) -> Vec<EndpointResponse<T>>
where
    T: Send + 'static,
    F: Fn(Connection) -> Done + Clone + Send + 'static,
    Done: Future<Output = Result<Response<T>, Status>> + Send + 'static,
{
    released(broadcast::ask(addresses, timeout, login, question).await)
}

/// Returns an error when no member responded.
pub fn somebody<T>(asked: &[EndpointResponse<T>]) -> Result<(), CommandError> {
    broadcast::somebody(&Vec::from_iter(asked.iter().map(current)))
}

fn current<T>(asked: &EndpointResponse<T>) -> broadcast::EndpointResponse<&T> {
    let failure = |message: &String| RequestFailure {
        refusal: asked.refusal,
        awaits_peer: message.contains(" (waiting for "),
        ..RequestFailure::other(message)
    };
    broadcast::EndpointResponse {
        address: asked.address.clone(),
        answer: asked.answer.as_ref().map_err(failure),
        took: asked.took,
    }
}

fn released<T>(asked: Vec<broadcast::EndpointResponse<T>>) -> Vec<EndpointResponse<T>> {
    Vec::from_iter(asked.into_iter().map(|asked| EndpointResponse {
        address: asked.address,
        refusal: asked.answer.as_ref().err().and_then(|failure| failure.refusal),
        answer: asked.answer.map_err(|failure| failure.message),
        took: asked.took,
    }))
}

pub mod status {
    use super::{Address, Arc, Duration, EndpointResponse, Login, broadcast, released};
    use almadia_proto::etcdserverpb::StatusResponse;

    /// The status response from one endpoint.
    pub type MemberStatus = EndpointResponse<StatusResponse>;

    /// Requests the status of all addresses concurrently, and returns the responses in the same order.
    pub async fn ask(addresses: Vec<Address>, timeout: Duration) -> Vec<MemberStatus> {
        ask_as(addresses, timeout, None).await
    }

    /// Requests the status of all addresses concurrently, with credentials.
    pub async fn ask_as(
        addresses: Vec<Address>,
        timeout: Duration,
        login: Option<Arc<Login>>,
    ) -> Vec<MemberStatus> {
        released(broadcast::statuses(addresses, timeout, login).await)
    }
}

pub mod fault {
    use super::{Address, EndpointResponse};
    use crate::cluster::Cluster;
    use crate::fault::FaultInjection;
    use crate::fault::request::{UNSUPPORTED, send};
    use almadia_proto::almadia_v1::FaultsResponse;

    /// Sends the request to the given members concurrently.
    pub async fn ask(
        addresses: Vec<Address>,
        exercise: FaultInjection,
        cluster: &Cluster,
    ) -> Vec<EndpointResponse<FaultsResponse>> {
        let send = move |connection| send(connection, exercise.clone());
        super::ask(addresses, cluster.timeout(), cluster.login(), send).await
    }

    /// Explains the error from a server that lacks this RPC, and is therefore not an Almadia member.
    pub fn explained(reason: &str) -> String {
        if reason.contains("unknown service") || reason.contains("unknown method") {
            return UNSUPPORTED.to_owned();
        }
        reason.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_responses_keep_messages_and_their_precedence() {
        let statuses = [
            Status::unavailable("etcdserver: server stopped"),
            Status::unavailable("no leader (waiting for b)"),
            Status::unimplemented("unknown service"),
        ];
        let asked = released::<()>(Vec::from_iter(statuses.iter().map(|status| {
            broadcast::EndpointResponse {
                address: crate::global::address("h:1", &Default::default()).unwrap(),
                answer: Err(status.into()),
                took: Duration::ZERO,
            }
        })));
        let error = |count| somebody(&asked[..count]).unwrap_err();
        assert_eq!(error(1).into_cause(), "server stopped");
        assert_eq!(error(2).into_cause(), "no leader (waiting for b)");
        assert!(error(3).is_refused(Code::Unimplemented));
        assert!(fault::explained(&error(3).into_cause()).contains("not Almadia"));
        assert_eq!(
            asked[0].complaint("hash").unwrap(),
            "Failed to get the hash of endpoint h:1 (server stopped)"
        );
    }
}
