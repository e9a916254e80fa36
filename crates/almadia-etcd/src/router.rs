//! Routes each request to its gRPC service, or to [`crate::http`].
//!
//! This module and [`crate::serve`] are the crate's top layer: `services`, `transport` and `http` do not import it.

use crate::backend::ApiBackend;
use crate::config::Config;
use crate::context::{Call, ServiceContext};
use crate::error::ApiError;
use crate::http as web;
use crate::http::startup::{self, StartupStatus};
use crate::metrics::symptoms::ObservedRequest;
use crate::metrics::{MethodMetrics, Metrics};
use crate::proto::METHODS;
use crate::services::{
    admin, auth, cluster, diagnosis, election, health, history, kv, lease, lock, maintenance, member_health,
    quotas, reflection, usage, watch,
};
use crate::slow::{CompletedRequest, request_trace};
use crate::spans::{RequestObserver, SpanRecorder, Tracer};
use crate::transport::activity::{InFlightRequests, WorkGuard, in_flight};
use crate::transport::connection::ConnectionSettings;
use crate::transport::connection_info::ServedProtocols;
use crate::transport::connection_table::ConnectionTable;
use crate::transport::deadline;
use crate::transport::stream_limit::{StreamLimit, TenantStream};
use crate::transport::wire::is_grpc;
use almadia_member::Phase;
use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataMap;

/// Maximum time that a request waits for the member to start.
const START_MAX: Duration = Duration::from_secs(5);

/// The API layer of a member, as a tower service. Cheap to clone; every connection has one.
pub struct ApiService<B> {
    state: Arc<ServiceState<B>>,
    served: ServedProtocols,
}

struct ServiceState<B> {
    /// Set once the member has started.
    shared: SetOnce<Arc<ServiceContext<B>>>,
    startup: StartupStatus,
    /// The body of `/version` during startup.
    version_json: String,
    metrics: Arc<Metrics>,
    connections: ConnectionTable,
    stream_limit: StreamLimit,
    tracer: Option<Arc<dyn Tracer>>,
}

impl<B> Clone for ApiService<B> {
    fn clone(&self) -> Self {
        Self {
            state: Arc::clone(&self.state),
            served: self.served,
        }
    }
}

impl<B: ApiBackend> ApiService<B> {
    /// Creates the service for a running member.
    pub fn new(backend: Arc<B>, config: Config) -> Self {
        let edge = Self::starting(&config, Arc::new(|| (Phase::Starting, String::new())));
        edge.start(backend, config);
        edge
    }

    /// Creates the service for a starting member. It serves probes, and other requests wait for [`ApiService::start`].
    pub fn starting(config: &Config, status: StartupStatus) -> Self {
        Self::starting_traced(config, status, None)
    }

    /// Like [`ApiService::starting`], with optional distributed tracing.
    pub(crate) fn starting_traced(
        config: &Config,
        status: StartupStatus,
        tracer: Option<Arc<dyn Tracer>>,
    ) -> Self {
        let metrics = Arc::new(Metrics::default());
        let state = ServiceState {
            shared: SetOnce::new(),
            startup: status,
            version_json: web::version_json(&config.version, &config.storage_version),
            connections: ConnectionTable::new(&config.limits, &metrics),
            stream_limit: StreamLimit::new(config.limits.requests_max, metrics.bounds.clone()),
            metrics,
            tracer,
        };
        Self {
            state: Arc::new(state),
            served: ServedProtocols::Everything,
        }
    }

    /// Starts serving the member. Later calls have no effect.
    pub fn start(&self, backend: Arc<B>, config: Config) {
        let (metrics, connections) = (Arc::clone(&self.state.metrics), self.state.connections.clone());
        let (stream_limit, tracer) = (self.state.stream_limit.clone(), self.state.tracer.clone());
        let shared = Arc::new(ServiceContext::new(
            backend,
            config,
            metrics,
            connections,
            stream_limit,
            tracer,
        ));
        crate::http::console::process_stats::offer(&shared);
        shared.serve_peer_queries();
        let _ = self.state.shared.set(shared);
    }

    /// Returns once the member has started.
    pub(crate) async fn started(&self) {
        self.state.shared.wait().await;
    }

    /// Samples the load for the consoles of all members, until it is dropped.
    pub(crate) async fn record_load(self) {
        web::console::last_hour::record(self.state.shared.wait().await).await;
    }

    /// Returns the protocol settings for connections.
    pub(crate) fn protocol(&self, config: &Config) -> ConnectionSettings {
        ConnectionSettings::new(config, self.state.stream_limit.clone())
    }

    /// Returns the open connections.
    pub(crate) fn connections(&self) -> &ConnectionTable {
        &self.state.connections
    }

    /// Returns a clone that is restricted to the protocols of one listener.
    #[must_use]
    pub fn serving(&self, served: ServedProtocols) -> Self {
        Self {
            state: Arc::clone(&self.state),
            served,
        }
    }

    /// Terminates the streams of all connections. Later requests are still served.
    pub fn end_streams(&self) {
        if let Some(shared) = self.state.shared.get() {
            shared.stop.begin();
        }
    }

    /// Gives the lock and campaign calls that [`ApiService::end_streams`] has ended time to delete their keys.
    pub(crate) async fn drain_lock_waiters(&self) {
        if let Some(shared) = self.state.shared.get() {
            shared.lock_waiters.drain().await;
        }
    }

    /// Serves a request during startup: probes immediately, and other requests once the member has started.
    async fn answer_early(
        mut self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Infallible> {
        let state = &self.state;
        if let Some(response) = startup::probe(&request, &state.startup, &state.metrics, &state.version_json)
        {
            return Ok(response);
        }
        let own_limit = deadline::timeout_of(request.headers())
            .ok()
            .flatten()
            .filter(|limit| !limit.is_zero());
        if timeout(own_limit.unwrap_or(START_MAX).min(START_MAX), self.started())
            .await
            .is_ok()
        {
            return self.call(request).await;
        }
        Ok(startup::refuse(is_grpc(&request), &self.state.startup))
    }
}

impl<B: ApiBackend> Service<http::Request<Body>> for ApiService<B> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(shared) = self.state.shared.get().cloned() else {
            return Box::pin(self.clone().answer_early(request));
        };
        let working = in_flight(request.extensions()).map(InFlightRequests::begin);
        let served = self.served;
        if !(served.has_grpc() && is_grpc(&request)) {
            // Boxed separately, so that it does not enlarge the gRPC future.
            return Box::pin(async move {
                let response = web::serve(shared, served, request, answer_boxed).await;
                drop(working);
                Ok(response)
            });
        }
        match shared.begin_recording(&request) {
            None => Box::pin(answer(shared, request, working, ())),
            Some(recording) => Box::pin(answer_recorded(shared, request, working, recording)),
        }
    }
}

/// A future that resolves to a service's response, or to `None` for an unknown method.
type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Option<http::Response<Body>>> + Send + 'a>>;

/// Boxed version of [`answer`] for the JSON gateway, which must not import the router.
fn answer_boxed<B: ApiBackend>(
    shared: Arc<ServiceContext<B>>,
    request: http::Request<Body>,
) -> web::GrpcResponse {
    if let Some(recording) = shared.begin_recording(&request) {
        return Box::pin(async move {
            let Ok(response) = answer_recorded(shared, request, None, recording).await;
            response
        });
    }
    Box::pin(async move {
        let Ok(response) = answer(shared, request, None, ()).await;
        response
    })
}

/// Like [`answer`], for a request that is sampled for distributed tracing.
async fn answer_recorded<B: ApiBackend>(
    shared: Arc<ServiceContext<B>>,
    request: http::Request<Body>,
    working: Option<WorkGuard>,
    mut recording: SpanRecorder,
) -> Result<http::Response<Body>, Infallible> {
    let Ok(response) = answer(Arc::clone(&shared), request, working, &mut recording).await;
    Ok(shared.record_response(recording, response))
}

/// Serves a gRPC request from a connection or the gateway, and records its metrics.
///
/// This is a single future because each nested one would keep its own copy of the request, which causes cache misses
/// with many clients.
async fn answer<B: ApiBackend>(
    shared: Arc<ServiceContext<B>>,
    request: http::Request<Body>,
    _working: Option<WorkGuard>,
    observer: impl RequestObserver,
) -> Result<http::Response<Body>, Infallible> {
    let (method, uri, call) = begin(&shared, request);
    let (call, slot, timeout) = match (call, method) {
        (Ok(admitted), _) => admitted,
        (Err(status), Some(method)) => return Ok(method.note(status.into_http(), ())),
        (Err(status), None) => return Ok(status.into_http()),
    };
    let stream_connection = call
        .connection()
        .filter(|_| method.is_some_and(MethodMetrics::is_stream));
    let open = stream_connection.map(InFlightRequests::open);
    let unanswered = method.map(MethodMetrics::unanswered);
    let mut observed = ObservedRequest {
        symptoms: shared.metrics.symptoms(),
        method,
        client: call.address(),
        begun: Instant::now(),
    };
    let mut answering =
        route(&shared, uri.path(), call).unwrap_or_else(|status| Box::pin(ready(Some(status.into_http()))));
    if let Some(timeout) = timeout {
        answering = with_deadline(
            answering,
            observed.begun + timeout,
            method.is_some_and(MethodMetrics::is_stream),
        );
    }
    let (response, trace) = request_trace::followed(observer.observe(answering)).await;
    let mut response = response.unwrap_or_else(|| unserved(uri.path()).into_http());
    let Some((method, unanswered)) = method.zip(unanswered) else {
        return Ok(response);
    };
    let (client, begun, answered) = (observed.client, observed.begun, Instant::now());
    observed.end(response.headers(), &trace, answered);
    if !method.is_stream() {
        method.note_answer(&response, &trace, begun, answered);
        let answered = CompletedRequest {
            method: method.name(),
            client,
            trace,
            begun,
            answered,
        };
        response = shared.trace_response(answered, response);
    }
    unanswered.end();
    Ok(method.note(response, (open, slot)))
}

fn with_deadline(answering: ResponseFuture<'_>, deadline: Instant, is_stream: bool) -> ResponseFuture<'_> {
    Box::pin(async move {
        match deadline::run_until(deadline, answering).await {
            Ok(response) if is_stream => Some(deadline::stream_until(deadline, response?)),
            Ok(response) => response,
            Err(status) => Some(status.into_http()),
        }
    })
}

/// Returns whether the request timeout ends calls of this frequent method, so that a later deadline needs no timer.
fn ends_at_request_timeout(path: &str) -> bool {
    matches!(
        path.strip_prefix("/etcdserverpb.KV/"),
        Some("Range" | "Put" | "Txn")
    )
}

/// A call, its slot if it is a stream that needs one, and the timeout to enforce.
type AdmittedCall = (Call, Option<TenantStream>, Option<Duration>);

/// Counts and admits a request, and frees its headers.
fn begin<B: ApiBackend>(
    shared: &ServiceContext<B>,
    request: http::Request<Body>,
) -> (Option<&MethodMetrics>, http::Uri, Result<AdmittedCall, Status>) {
    let (parts, body) = request.into_parts();
    let method = shared.metrics.begin(parts.uri.path());
    let is_stream = method.is_some_and(MethodMetrics::is_stream);
    let noted = shared.metrics.note_version(&parts.headers, is_stream);
    let call = noted.and_then(|()| {
        let mut call = Call::new(&parts.headers, &parts.extensions, body);
        if parts.uri.path() == "/almadia.v1.Quotas/List" {
            call.metadata = Some(Box::new(MetadataMap::from_headers(parts.headers.clone())));
        }
        let slot = match is_stream {
            true => shared.admit_stream(&call.caller())?,
            false => None,
        };
        let timeout = deadline::timeout_of(&parts.headers)?.filter(|timeout| {
            *timeout <= shared.config.request_timeout || !ends_at_request_timeout(parts.uri.path())
        });
        Ok((call, slot, timeout))
    });
    (method, parts.uri, call)
}

/// Splits a request path into its service and method names.
fn names(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.rsplit_once('/')
}

/// Passes a call to its service.
fn route<'a, B: ApiBackend>(
    shared: &'a Arc<ServiceContext<B>>,
    path: &'a str,
    call: Call,
) -> Result<ResponseFuture<'a>, Status> {
    let (service, method) = names(path).ok_or_else(|| unserved(path))?;
    shared.refuse_as_learner(is_for_learners(service, method))?;
    let is_exempt = || method == "Authenticate" && shared.logs_in_without_quorum();
    // For every other method, also those that this member could answer alone: it may be partitioned from the others.
    if call.wants_leader() && !shared.backend.has_leader() && !is_exempt() {
        return Err(ApiError::NoLeader.into());
    }
    // Each in a box of its own: one future for all would be as large as the largest, and moved as a whole for each request.
    Ok(match service {
        "etcdserverpb.KV" => kv::serve(shared, method, call),
        "etcdserverpb.Watch" => Box::pin(watch::serve(shared, method, call)),
        "etcdserverpb.Lease" => Box::pin(lease::serve(shared, method, call)),
        "etcdserverpb.Cluster" => Box::pin(cluster::serve(shared, method, call)),
        "etcdserverpb.Maintenance" => Box::pin(maintenance::serve(shared, method, call)),
        "etcdserverpb.Auth" => Box::pin(auth::serve(shared, method, call)),
        "v3lockpb.Lock" => Box::pin(lock::serve(shared, method, call)),
        "v3electionpb.Election" => Box::pin(election::serve(shared, method, call)),
        "almadia.v1.Admin" => Box::pin(admin::serve(shared, method, call)),
        "almadia.v1.Diagnosis" => Box::pin(diagnosis::serve(shared, method, call)),
        "almadia.v1.History" => Box::pin(history::serve(shared, method, call)),
        "almadia.v1.Quotas" => Box::pin(quotas::serve(shared, method, call)),
        "almadia.v1.Retention" => Box::pin(history::retention::serve(shared, method, call)),
        "almadia.v1.Usage" => Box::pin(usage::serve(shared, method, call)),
        "almadia.v1.MemberHealth" => Box::pin(member_health::serve(shared, method, call)),
        "grpc.health.v1.Health" => Box::pin(health::serve(shared, method, call)),
        "grpc.reflection.v1.ServerReflection" | "grpc.reflection.v1alpha.ServerReflection" => {
            Box::pin(reflection::serve(shared, method, call))
        }
        _ => return Err(unserved(path)),
    })
}

/// Returns whether a learner serves the method, as in etcd. The `Range` handler further restricts learners to
/// serializable reads. Non-etcd services are not restricted.
fn is_for_learners(service: &str, method: &str) -> bool {
    match service {
        "etcdserverpb.KV" => method == "Range",
        "etcdserverpb.Maintenance" => matches!(method, "Status" | "Snapshot"),
        _ => !(service.starts_with("etcdserverpb.") || service.starts_with("v3")),
    }
}

/// Returns grpc-go's error for an unknown method or service.
fn unserved(path: &str) -> Status {
    let Some((service, method)) = names(path) else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    if METHODS.iter().any(|(name, _)| *name == service) {
        Status::unimplemented(format!("unknown method {method} for service {service}"))
    } else {
        Status::unimplemented(format!("unknown service {service}"))
    }
}
