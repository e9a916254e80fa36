//! Sends calls to a cluster with failover, never retrying writes whose outcome is unknown.
//!
//! A call fails over to the next member if one is unreachable or has no leader. A write fails over only if it was
//! definitely not applied. This module neither prints nor interprets responses.

use std::error::Error;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use almadia_pacing::Backoff;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::quotas_client::QuotasClient;
use almadia_proto::almadia_v1::retention_client::RetentionClient;
use almadia_proto::almadia_v1::usage_client::UsageClient;
use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::lease_client::LeaseClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::watch_client::WatchClient;
use almadia_proto::v3electionpb::election_client::ElectionClient;
use almadia_proto::v3lockpb::lock_client::LockClient;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use super::error::CommandError;
use super::error_class::{ErrorClass, classify, refused, without_origin};
use super::global::{Address, GlobalOptions};
use super::login::{self, Connection, Login};
use super::output::tell_line;
use super::tls::{Dialer, Security, UnixTlsDialer, speaks_tls, told_later};

#[doc(hidden)]
pub use self::RetryPolicy as Repeat;

/// Timeout for connecting to a member.
const CONNECT_MAX: Duration = Duration::from_millis(1000);
/// Interval and timeout of the keepalive pings that detect a silently failed member during a call. etcd treats more
/// than one ping in 5 s as abuse.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_ANSWER_MAX: Duration = Duration::from_secs(5);
/// Timeout for setting a password, which queues behind deliberately slow password hashing. etcdctl has no timeout.
const PASSWORD_MAX: Duration = Duration::from_secs(60);
/// An effectively infinite timeout, the longest that tokio supports.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Initial and maximum backoff after all members have failed.
const BACK_OFF_MIN: Duration = Duration::from_millis(25);
const BACK_OFF_MAX: Duration = Duration::from_millis(400);
/// An outage is reported after this time, which is longer than an election.
const OUTAGE_REPORT_DELAY: Duration = Duration::from_secs(3);
/// Fraction of a write's timeout that is reserved for the response, so that a rejected write is not retried when its
/// outcome could no longer arrive.
const ANSWER_SHARE: u32 = 4;
/// Maximum response size. It exceeds gRPC's default of 4 MiB, because range responses are unbounded.
pub const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// The retry policy for a call without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryPolicy {
    /// The call is read-only or idempotent, and may be retried on the next member.
    Freely,
    /// The call is a write, and is retried only if it was definitely not applied.
    OnlyIfNotCarriedOut,
}

/// The timeout policy for a member's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeoutPolicy {
    /// Use the command's timeout.
    Timeout,
    /// Allow extra time for password hashing.
    Password,
    /// Wait indefinitely.
    Forever,
}

/// A client of a cluster.
pub struct Cluster {
    addresses: Vec<Address>,
    timeout: Duration,
    /// Timeout per member. The default is half of the remaining time while other members are left to try.
    attempt_max: Option<Duration>,
    reports_outages: bool,
    /// The member that responded last, and the connection to it.
    last: Mutex<(usize, Option<Channel>)>,
    /// The credentials, if any.
    login: Option<Arc<Login>>,
}

impl Cluster {
    /// Creates a client from the command-line flags. It connects lazily.
    pub fn new(global: &GlobalOptions) -> Result<Self, CommandError> {
        Ok(Self {
            addresses: global.addresses()?,
            timeout: global.timeout,
            attempt_max: None,
            reports_outages: false,
            last: Mutex::new((0, None)),
            login: None,
        })
    }

    /// Sets the credentials for all calls.
    #[must_use]
    pub fn with_login(mut self, login: Option<Login>) -> Self {
        self.login = login.map(Arc::new);
        self
    }

    /// Returns the credentials, for direct calls to a member.
    pub fn login(&self) -> Option<Arc<Login>> {
        self.login.clone()
    }

    /// Creates a new, unconnected client for the same cluster and user.
    #[must_use]
    pub fn again(&self) -> Self {
        Self {
            addresses: self.addresses.clone(),
            timeout: self.timeout,
            attempt_max: self.attempt_max,
            reports_outages: self.reports_outages,
            last: Mutex::new((0, None)),
            login: self.login.clone(),
        }
    }

    /// Sets the per-member and overall timeouts.
    #[must_use]
    pub fn with_attempt_max(mut self, attempt_max: Duration, timeout: Duration) -> Self {
        self.attempt_max = Some(attempt_max);
        self.timeout = timeout;
        self
    }

    /// Enables a one-time outage message on standard error while a call keeps retrying.
    pub(crate) fn reporting_outages(mut self) -> Self {
        self.reports_outages = true;
        self
    }

    /// Creates a client with the same credentials for the given addresses, which must not be empty.
    #[must_use]
    pub fn at(&self, addresses: Vec<Address>) -> Self {
        assert!(!addresses.is_empty(), "a cluster has an address");
        Self {
            addresses,
            ..self.again()
        }
    }

    /// Returns the configured addresses.
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Returns the TLS settings.
    pub fn security(&self) -> &Security {
        &self.addresses[0].security
    }

    /// Returns the command timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Tries each member in turn until one serves the call or the timeout expires.
    pub async fn call<R, F, Done>(&self, repeat: RetryPolicy, call: F) -> Result<Response<R>, CommandError>
    where
        F: FnMut(Connection) -> Done,
        Done: Future<Output = Result<Response<R>, Status>>,
    {
        self.serve(repeat, TimeoutPolicy::Timeout, call).await
    }

    /// Calls a unary method: `cluster.ask(RetryPolicy::Freely, message, KvClient::range)`.
    pub async fn ask<M, C, R>(
        &self,
        repeat: RetryPolicy,
        message: M,
        method: impl AsyncFn(&mut C, Request<M>) -> Result<Response<R>, Status>,
    ) -> Result<Response<R>, CommandError>
    where
        M: Clone,
        C: Service,
    {
        let (message, method) = (&message, &method);
        let call = |connection| async move { method(&mut C::on(connection), request(message.clone())).await };
        self.call(repeat, call).await
    }

    /// Makes a call that blocks until an event occurs. Time spent blocked does not count towards the timeout. The call
    /// may be executed twice.
    pub async fn wait<R, F, Done>(&self, call: F) -> Result<Response<R>, CommandError>
    where
        F: FnMut(Connection) -> Done,
        Done: Future<Output = Result<Response<R>, Status>>,
    {
        self.serve(RetryPolicy::Freely, TimeoutPolicy::Forever, call)
            .await
    }

    /// Sends a write that sets a password, allowing extra time for a member that is busy hashing other passwords.
    pub async fn set_password<R, F, Done>(&self, call: F) -> Result<Response<R>, CommandError>
    where
        F: FnMut(Connection) -> Done,
        Done: Future<Output = Result<Response<R>, Status>>,
    {
        self.serve(RetryPolicy::OnlyIfNotCarriedOut, TimeoutPolicy::Password, call)
            .await
    }

    async fn serve<R, F, Done>(
        &self,
        repeat: RetryPolicy,
        patience: TimeoutPolicy,
        mut call: F,
    ) -> Result<Response<R>, CommandError>
    where
        F: FnMut(Connection) -> Done,
        Done: Future<Output = Result<Response<R>, Status>>,
    {
        let mut deadline = Instant::now() + self.timeout;
        let answer_time = match repeat {
            RetryPolicy::Freely => Duration::ZERO,
            RetryPolicy::OnlyIfNotCarriedOut => self.timeout / ANSWER_SHARE,
        };
        let mut back_off = Backoff::new(BACK_OFF_MIN, BACK_OFF_MAX);
        let mut renewed = false;
        let mut unreachable = String::new();
        let mut not_served = None;
        let mut report_at = self.reports_outages.then(|| Instant::now() + OUTAGE_REPORT_DELAY);
        let first = self.last.lock().expect("no panic holds it").0;
        for attempt in 0.. {
            let member = (first + attempt) % self.addresses.len();
            match self.connect(member, deadline - answer_time).await {
                Err(reason) => unreachable = format!("{}: {reason}", self.addresses[member].authority),
                Ok(channel) => {
                    let asked_at = Instant::now();
                    let limit = self.attempt_deadline(repeat, patience, deadline);
                    match self.attempt(member, &channel, repeat, limit, &mut call).await {
                        Ok(answer) => return Ok(answer),
                        Err(AttemptFailure::Over(error)) => return Err(error),
                        Err(AttemptFailure::TokenOutdated(error)) if renewed => return Err(error),
                        Err(AttemptFailure::TokenOutdated(_)) => renewed = true,
                        Err(AttemptFailure::Next(reason)) => not_served = Some(reason),
                    }
                    if patience != TimeoutPolicy::Timeout {
                        deadline += asked_at.elapsed();
                    }
                }
            }
            let begin_until = deadline - answer_time;
            if member == (first + self.addresses.len() - 1) % self.addresses.len() {
                let time_left = begin_until.saturating_duration_since(Instant::now());
                if report_at.take_if(|at| *at <= Instant::now()).is_some() {
                    let (reason, seconds) =
                        (not_served.as_ref().unwrap_or(&unreachable), time_left.as_secs());
                    tell_line(&format!("almadia: {reason}; retrying for up to {seconds} s"));
                }
                sleep(back_off.advance().min(time_left)).await;
            }
            if Instant::now() >= begin_until {
                break;
            }
        }
        Err(self.not_reached(not_served, unreachable))
    }

    fn not_reached(&self, not_served: Option<String>, unreachable: String) -> CommandError {
        let endpoints = self.names();
        match not_served {
            Some(reason) => CommandError::NotServed { endpoints, reason },
            None => CommandError::Unreachable {
                endpoints,
                reason: unreachable,
            },
        }
    }

    /// Makes one attempt on one member, logging in first if there are credentials but no token.
    async fn attempt<R, F, Done>(
        &self,
        member: usize,
        channel: &Channel,
        repeat: RetryPolicy,
        limit: Instant,
        call: &mut F,
    ) -> Result<Response<R>, AttemptFailure>
    where
        F: FnMut(Connection) -> Done,
        Done: Future<Output = Result<Response<R>, Status>>,
    {
        let late = |_| Status::deadline_exceeded("timed out waiting for a response");
        let logged_in = timeout_at(limit, login::connection(self.login.as_deref(), channel)).await;
        let connection = match logged_in.map_err(late).flatten() {
            Ok(connection) => connection,
            // Only the login was sent, whatever its outcome.
            Err(status) => return Err(self.failed(member, &status, RetryPolicy::Freely).await),
        };
        match timeout_at(limit, call(connection)).await.map_err(late).flatten() {
            Ok(answer) => {
                *self.last.lock().expect("no panic holds it") = (member, Some(channel.clone()));
                Ok(answer)
            }
            Err(status) => Err(self.failed(member, &status, repeat).await),
        }
    }

    async fn failed(&self, member: usize, status: &Status, repeat: RetryPolicy) -> AttemptFailure {
        *self.last.lock().expect("no panic holds it") = (member, None);
        let address = &self.addresses[member];
        if let Some(error) = wrong_transport(address, status, repeat).await {
            return AttemptFailure::Over(error);
        }
        let words = match status.source() {
            // Not the member's message, but the reason why the connection failed.
            Some(cause) => innermost(cause),
            None => without_origin(status.message()).to_owned(),
        };
        let reason = format!("{}: {words}", address.authority);
        match (classify(status), repeat) {
            (ErrorClass::TokenOutdated, _) if self.forget_token() => {
                AttemptFailure::TokenOutdated(refused(status))
            }
            (ErrorClass::NotCarriedOut, _) | (ErrorClass::Unknown, RetryPolicy::Freely) => {
                AttemptFailure::Next(reason)
            }
            (ErrorClass::Unknown, RetryPolicy::OnlyIfNotCarriedOut) => {
                AttemptFailure::Over(CommandError::Unknown { reason })
            }
            (ErrorClass::Refused | ErrorClass::TokenOutdated, _) => AttemptFailure::Over(refused(status)),
        }
    }

    /// Invalidates the token so that the next call logs in again. Returns false if there are no credentials.
    pub fn forget_token(&self) -> bool {
        self.login.as_deref().map(Login::forget).is_some()
    }

    /// Handles a mid-stream error. Returns the error if it is fatal, or `None` if the stream can be resumed.
    pub fn end_of_stream(&self, status: &Status) -> Option<CommandError> {
        match classify(status) {
            ErrorClass::TokenOutdated if self.forget_token() => None,
            ErrorClass::Refused | ErrorClass::TokenOutdated => Some(refused(status)),
            ErrorClass::NotCarriedOut | ErrorClass::Unknown => None,
        }
    }

    fn attempt_deadline(&self, repeat: RetryPolicy, patience: TimeoutPolicy, deadline: Instant) -> Instant {
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        let attempt = match (patience, self.attempt_max, repeat) {
            (TimeoutPolicy::Forever, _, _) => FOREVER,
            (TimeoutPolicy::Password, _, _) => left.max(PASSWORD_MAX),
            (_, Some(attempt_max), _) => left.min(attempt_max),
            (_, None, RetryPolicy::Freely) if self.addresses.len() > 1 => left / 2,
            (_, None, _) => left,
        };
        now + attempt
    }

    /// Returns the cached connection to this member, or opens a new one. If connecting fails, the call was definitely
    /// not executed.
    async fn connect(&self, member: usize, deadline: Instant) -> Result<Channel, String> {
        {
            let last = self.last.lock().expect("no panic holds it");
            if let (at, Some(channel)) = &*last
                && *at == member
            {
                return Ok(channel.clone());
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        connect(&self.addresses[member], left.min(CONNECT_MAX)).await
    }

    /// Formats the addresses for an error message.
    pub fn names(&self) -> String {
        let names: Vec<&str> = self
            .addresses
            .iter()
            .map(|address| address.authority.as_str())
            .collect();
        names.join(", ")
    }
}

/// The client of a gRPC service that accepts responses of any size.
pub trait Service {
    /// Creates the client on this connection.
    fn on(connection: Connection) -> Self;
}

macro_rules! services {
    ($($client:ident),*) => {
        $(impl Service for $client<Connection> {
            fn on(connection: Connection) -> Self {
                Self::new(connection).max_decoding_message_size(MESSAGE_BYTES_MAX)
            }
        })*
    };
}

services!(
    AdminClient,
    AuthClient,
    ClusterClient,
    ElectionClient,
    KvClient,
    LeaseClient,
    LockClient,
    MaintenanceClient,
    QuotasClient,
    RetentionClient,
    UsageClient,
    WatchClient
);

/// The action to take after a failed attempt.
enum AttemptFailure {
    /// Try another member.
    Next(String),
    /// Log in again, at most once.
    TokenOutdated(CommandError),
    /// Fail without further retries.
    Over(CommandError),
}

/// Connects to one member within `limit`. The error describes the cause.
pub async fn connect(address: &Address, limit: Duration) -> Result<Channel, String> {
    let tls_socket = address.socket_path().filter(|_| address.is_tls);
    // tonic does not know `unixs://`.
    let url = tls_socket.map_or_else(|| address.url.clone(), |_| format!("https://{}", address.host()));
    let endpoint = Endpoint::from_shared(url)
        .map_err(|error| error.to_string())?
        .connect_timeout(limit)
        .http2_keep_alive_interval(PROBE_INTERVAL)
        .keep_alive_timeout(PROBE_ANSWER_MAX)
        .tcp_nodelay(true);
    let connecting = async {
        if !address.is_tls {
            return endpoint.connect().await.map_err(|error| innermost(&error));
        }
        if let Some(path) = tls_socket {
            let dialer = UnixTlsDialer::new(path, address).map_err(|error| error.to_string())?;
            let connected = endpoint.connect_with_connector(dialer).await;
            return connected.map_err(|error| innermost(&error));
        }
        let dialer = Dialer::new(address).map_err(|error| error.to_string())?;
        let connected = endpoint.connect_with_connector(dialer).await;
        connected.map_err(|error| innermost(&error))
    };
    match tokio::time::timeout(limit, connecting).await {
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(reason)) => Err(reason),
        Err(_) => Err("timed out while connecting".to_owned()),
    }
}

/// Detects the two common TLS misconfigurations that only surface during a call. The call was not executed, and retries
/// cannot succeed.
async fn wrong_transport(address: &Address, status: &Status, repeat: RetryPolicy) -> Option<CommandError> {
    if classify(status) != ErrorClass::Unknown {
        return None;
    }
    let reason = if address.is_tls {
        match told_later(status, address) {
            // A failure on another connection does not prove that a write on this one was not applied.
            None if status.source().is_some() && matches!(repeat, RetryPolicy::Freely) => {
                crate::tls::rejection(address).await?
            }
            told => told?,
        }
    } else if speaks_tls(address).await {
        let url = address.socket_path().map_or("an https://", |_| "a unixs://");
        format!("the endpoint requires TLS; use {url} URL and specify the cluster's CA with --cacert")
    } else {
        return None;
    };
    Some(CommandError::Unreachable {
        endpoints: address.authority.clone(),
        reason,
    })
}

/// Builds a request that requires a leader, so that a leaderless member rejects it immediately and the client fails
/// over. It also requests the log position of a write.
pub fn request<T>(message: T) -> Request<T> {
    let mut request = patient_request(message);
    request
        .metadata_mut()
        .insert("hasleader", MetadataValue::from_static("true"));
    request
}

/// Builds a request that does not require a leader. A leaderless member serves it if possible, and otherwise waits for
/// a leader.
pub fn patient_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("almadia-position", MetadataValue::from_static("1"));
    request
}

/// Returns the root cause, such as "connection refused" instead of "transport error".
fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
