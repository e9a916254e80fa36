//! Sends the same request to several members concurrently.
//!
//! Requests never fail over, so each response comes from the member that was addressed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tonic::{Code, Response, Status};

use super::cluster::Cluster;
use super::dial::{NO_RESPONSE, when_serving};
use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::error_class::{is_refusal, without_origin};
use super::global::Address;
use super::login::{self, Connection, Login};
use super::members;

#[doc(hidden)]
pub use self::{EndpointResponse as Asked, FanOutArguments as EachArguments};

/// The members to ask.
#[derive(Clone, Debug, clap::Args)]
pub struct FanOutArguments {
    /// Use the endpoints of all cluster members instead of only those in --endpoints.
    #[arg(long)]
    pub cluster: bool,
}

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

/// The addresses from the command line, or those of all started members.
pub async fn addresses(arguments: &FanOutArguments, cluster: &Cluster) -> Result<Vec<Address>, CommandError> {
    if !arguments.cluster {
        return Ok(cluster.addresses().to_vec());
    }
    Ok(members::client_addresses(
        &members::list(cluster, false).await?,
        cluster.security(),
    ))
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
            let asked = ask_one(&address, timeout, login, question).await;
            let asked = EndpointResponse {
                address,
                refusal: asked.as_ref().err().and_then(|(code, _)| *code),
                answer: asked.map_err(|(_, reason)| reason),
                took: began.elapsed(),
            };
            (at, asked)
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

async fn ask_one<T, F, Done>(
    address: &Address,
    timeout: Duration,
    login: Option<Arc<Login>>,
    question: F,
) -> Result<T, (Option<Code>, String)>
where
    F: Fn(Connection) -> Done,
    Done: Future<Output = Result<Response<T>, Status>>,
{
    let refused = |status: Status| {
        let is_refusal = is_refusal(&status).then_some(status.code());
        (is_refusal, without_origin(status.message()).to_owned())
    };
    let began = Instant::now();
    let channel = when_serving(address, timeout)
        .await
        .map_err(|reason| (None, reason))?;
    let asking = async move {
        let connection = login::connection(login.as_deref(), &channel).await?;
        question(connection).await
    };
    match tokio::time::timeout(timeout.saturating_sub(began.elapsed()), asking).await {
        Ok(response) => response.map(Response::into_inner).map_err(refused),
        Err(_) => Err((None, NO_RESPONSE.to_owned())),
    }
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

    /// Returns the final error line that etcdctl prints if this endpoint failed.
    pub(crate) fn error_as_etcdctl(&self) -> Option<String> {
        let message = self.answer.as_ref().err()?.clone();
        let error = match self.refusal {
            Some(code) => CommandError::Refused { code, message },
            None => CommandError::Failed(message),
        };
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
    let refusal = asked
        .iter()
        .find_map(|asked| Some((asked.refusal?, asked.answer.as_ref().err()?)));
    if let Some((code, message)) = refusal {
        return Err(CommandError::Refused {
            code,
            message: message.clone(),
        });
    }
    let endpoints: Vec<&str> = asked
        .iter()
        .map(|asked| asked.address.authority.as_str())
        .collect();
    let mut reasons = asked.iter().filter_map(|asked| asked.answer.as_ref().err());
    let reason = reasons
        .clone()
        .find(|reason| crate::witness_probe::is_explained(reason))
        .or(reasons.next());
    Err(CommandError::Unreachable {
        endpoints: endpoints.join(", "),
        reason: reason.cloned().unwrap_or_default(),
    })
}
