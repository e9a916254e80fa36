//! Sends the same request to several members concurrently.
//!
//! Requests never fail over, so each response comes from the member that was addressed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{StatusRequest, StatusResponse};
use tokio::task::JoinSet;
use tonic::{Response, Status};

use super::cluster::Cluster;
use super::dial::when_serving;
use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::global::Address;
use super::login::{self, Connection, Login};
use super::request_failure::RequestFailure;

/// The response from one endpoint.
#[derive(Debug)]
pub struct EndpointResponse<T> {
    /// The member's address.
    pub address: Address,
    /// The response, or why there is none.
    pub answer: Result<T, RequestFailure>,
    /// The duration of the request.
    pub took: Duration,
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
    let mut asking = JoinSet::new();
    for (at, address) in addresses.into_iter().enumerate() {
        let (question, login) = (question.clone(), login.clone());
        asking.spawn(async move {
            let began = Instant::now();
            let answer = ask_one(&address, timeout, login, question).await;
            let took = began.elapsed();
            (
                at,
                EndpointResponse {
                    address,
                    answer,
                    took,
                },
            )
        });
    }
    let mut asked = asking.join_all().await;
    asked.sort_by_key(|(at, _)| *at);
    asked.into_iter().map(|(_, asked)| asked).collect()
}

/// Like [`ask`], with this client's timeout and credentials.
pub(crate) async fn ask_as<T, F, Done>(
    cluster: &Cluster,
    addresses: Vec<Address>,
    question: F,
) -> Vec<EndpointResponse<T>>
where
    T: Send + 'static,
    F: Fn(Connection) -> Done + Clone + Send + 'static,
    Done: Future<Output = Result<Response<T>, Status>> + Send + 'static,
{
    ask(addresses, cluster.timeout(), cluster.login(), question).await
}

/// Requests the status of all addresses concurrently, with credentials.
pub async fn statuses(
    addresses: Vec<Address>,
    timeout: Duration,
    login: Option<Arc<Login>>,
) -> Vec<EndpointResponse<StatusResponse>> {
    ask(addresses, timeout, login, |channel| async move {
        MaintenanceClient::new(channel).status(StatusRequest {}).await
    })
    .await
}

async fn ask_one<T, F, Done>(
    address: &Address,
    timeout: Duration,
    login: Option<Arc<Login>>,
    question: F,
) -> Result<T, RequestFailure>
where
    F: Fn(Connection) -> Done,
    Done: Future<Output = Result<Response<T>, Status>>,
{
    let began = Instant::now();
    let channel = when_serving(address, timeout).await?;
    let asking = async move {
        let connection = login::connection(login.as_deref(), &channel).await?;
        question(connection).await
    };
    match tokio::time::timeout(timeout.saturating_sub(began.elapsed()), asking).await {
        Ok(response) => response
            .map(Response::into_inner)
            .map_err(|status| (&status).into()),
        Err(_) => Err(RequestFailure::no_response()),
    }
}

impl<T> EndpointResponse<T> {
    /// Returns the error message, if the request has failed.
    pub(crate) fn error(&self) -> Option<&str> {
        Some(&self.answer.as_ref().err()?.message)
    }

    /// Returns the endpoint as the user specified it and its response, for etcdctl's output formats.
    pub fn shown(&self) -> Option<(String, T)>
    where
        T: Clone,
    {
        let answer = self.answer.as_ref().ok()?;
        Some((self.address.given.clone(), answer.clone()))
    }

    /// Returns the final error line that etcdctl prints if this endpoint failed.
    pub(crate) fn error_as_etcdctl(&self) -> Option<String> {
        let failure = self.answer.as_ref().err()?;
        let error = failure
            .as_rejection()
            .unwrap_or_else(|| CommandError::failed(failure));
        Some(error.as_etcdctl().0)
    }

    /// etcdctl's message for an endpoint without a response.
    pub fn complaint(&self, wanted: &str) -> Option<String> {
        let reason = self.answer.as_ref().err()?;
        let endpoint = &self.address.given;
        Some(format!(
            "Failed to get the {wanted} of endpoint {endpoint} ({reason})"
        ))
    }
}

/// Returns the addresses that have responded, in order.
pub(crate) fn responders<T>(asked: &[EndpointResponse<T>]) -> Vec<Address> {
    let responded = asked.iter().filter(|asked| asked.answer.is_ok());
    responded.map(|asked| asked.address.clone()).collect()
}

/// Like [`somebody`], but never fails when invoked as `etcdctl`, which reports each endpoint even if none responded.
pub(crate) fn somebody_unless_etcdctl<T>(asked: &[EndpointResponse<T>]) -> Result<(), CommandError> {
    if is_called_etcdctl() {
        Ok(())
    } else {
        somebody(asked)
    }
}

/// Returns an error when no member responded.
pub fn somebody<T>(asked: &[EndpointResponse<T>]) -> Result<(), CommandError> {
    if asked.iter().any(|asked| asked.answer.is_ok()) {
        return Ok(());
    }
    let failure = main_failure(asked);
    if let Some(rejection) = failure.and_then(RequestFailure::as_rejection) {
        return Err(rejection);
    }
    let endpoints: Vec<&str> = asked
        .iter()
        .map(|asked| asked.address.authority.as_str())
        .collect();
    Err(CommandError::Unreachable {
        endpoints: endpoints.join(", "),
        reason: failure.map(ToString::to_string).unwrap_or_default(),
    })
}

/// Returns the most informative failure: a rejection, else a wait for a peer, else the first.
pub(crate) fn main_failure<T>(asked: &[EndpointResponse<T>]) -> Option<&RequestFailure> {
    let failures = asked.iter().filter_map(|asked| asked.answer.as_ref().err());
    failures.min_by_key(|failure| (failure.refusal.is_none(), !failure.awaits_peer))
}
