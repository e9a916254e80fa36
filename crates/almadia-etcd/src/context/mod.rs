//! Holds the state shared by all requests: the backend, settings, limits and counters.
//!
//! The services depend on this module, which imports neither them nor the router. Only this module can access the
//! backend without a permit, and it returns only authorized data.

mod auth_changes;
mod authorize;
mod call;
mod caller;
mod guarded_backend;
mod guarded_watches;
mod health_response;
mod inspection;
mod lock_waiters;
mod login;
mod propose;
mod queue_order;
mod reads;
mod sampling;

pub(crate) use authorize::{RootPermit, read_freshness};
pub(crate) use call::{Call, MethodResponse};
pub(crate) use caller::Caller;
pub(crate) use guarded_backend::GuardedBackend;
pub(crate) use guarded_watches::{CheckedDelivery, GuardedWatches, need_to_watch};
pub(crate) use inspection::{MemberQuery, event_kind};
pub(crate) use lock_waiters::{CLEANUP_WAIT_MAX, LockWaiters, SharedQueueOrder};
pub(crate) use propose::{WriteError, WriteResult};
pub(crate) use queue_order::QueueOrder;
pub(crate) use reads::{ReadEstimate, ReadRequest};

use crate::auth::LoginState;
use crate::backend::{ApiBackend, FaultSwitch};
use crate::config::Config;
use crate::error::ApiError;
use crate::http::console::broadcaster::Broadcaster;
use crate::http::console::last_hour::LastHour;
use crate::limits::{HistorySlots, LeaseLimit, PendingGrant, SlotPool};
use crate::metrics::{Limit, Metrics};
use crate::proto::etcdserverpb as pb;
use crate::slow::{self, CompletedRequest, SlowLog};
use crate::spans::{SpanRecorder, Tracer};
use crate::transport::backlog::TotalBacklog;
use crate::transport::connection_table::ConnectionTable;
use crate::transport::message_reader::MessageBounds;
use crate::transport::pacer::Pacer;
use crate::transport::response_budget::ResponseBudget;
use crate::transport::stream_limit::{StreamLimit, TenantStream};
use crate::usage::RecentRequests;
use almadia_command::{LeaseId, Revision, Term};
use almadia_store::View;
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, watch};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

/// Maximum number of concurrent snapshot exports in etcd's format; further ones wait.
const EXPORTS_MAX: usize = 4;

/// Maximum number of pending renewals that all keep-alive streams may have beyond their own; further ones wait.
const SHARED_RENEWALS_MAX: usize = 8192;

/// State shared by all requests.
pub(crate) struct ServiceContext<B> {
    pub(crate) backend: GuardedBackend<B>,
    /// The fault injector, moved out of `config` so that access requires a permit.
    faults: Option<Arc<dyn FaultSwitch>>,
    pub(crate) config: Config,
    pub(crate) access: LoginState,
    /// Set when the first stream waits for a change of users or roles.
    auth_versions: OnceLock<watch::Receiver<auth_changes::AuthVersion>>,
    pub(crate) lock_waiters: LockWaiters,
    pub(crate) metrics: Arc<Metrics>,
    /// The shutdown signal, which terminates streams.
    pub(crate) stop: ShutdownSignal,
    pub(crate) connections: ConnectionTable,
    pub(crate) message_bounds: Arc<MessageBounds>,
    pub(crate) budget: Arc<ResponseBudget>,
    pub(crate) pacer: Pacer,
    pub(crate) watch_slots: SlotPool,
    stream_limit: StreamLimit,
    lease_limit: LeaseLimit,
    pub(crate) history_slots: HistorySlots,
    pub(crate) watch_backlog: Arc<TotalBacklog>,
    pub(crate) exports: Arc<Semaphore>,
    pub(crate) renewals: Arc<Semaphore>,
    /// Broadcasts updates to the open consoles.
    pub(crate) console: Broadcaster,
    pub(crate) last_hour: LastHour,
    /// Limits the consoles to one search of the history at a time; further ones wait.
    pub(crate) console_reads: Arc<Semaphore>,
    /// When the last inspection ended, and its encoded facts. Locked while one runs.
    last_inspection: tokio::sync::Mutex<Option<(tokio::time::Instant, bytes::Bytes)>>,
    /// The stream of each continuous backup holds a clone.
    pub(crate) continuous_backups: Arc<()>,
    slow: Arc<SlowLog>,
    /// `None` while distributed tracing is disabled.
    tracer: Option<Arc<dyn Tracer>>,
    recent: RecentRequests,
    /// Limits `almadia du` to one report at a time, because a report can saturate a CPU core.
    pub(crate) usage_reports: Arc<Semaphore>,
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Creates the state once the member has started. Connections may already be open.
    pub(crate) fn new(
        backend: Arc<B>,
        mut config: Config,
        metrics: Arc<Metrics>,
        connections: ConnectionTable,
        stream_limit: StreamLimit,
        tracer: Option<Arc<dyn Tracer>>,
    ) -> Self {
        let bounds = &metrics.bounds;
        let access = LoginState::new(&config.auth, config.request_timeout, bounds);
        let history_slots = HistorySlots::new(&bounds.history_streams, &bounds.history_streams_refused);
        let watch_slots = SlotPool::new(
            config.limits.watches_max,
            bounds.watches.clone(),
            bounds.watches_refused.clone(),
        );
        let budget = Arc::new(ResponseBudget::new(
            config.limits.answer_bytes_max,
            backend.view().paging().cloned(),
            metrics.bounds.clone(),
        ));
        let slow = Arc::new(SlowLog::new(config.slow_request_threshold, metrics.slow.clone()));
        let message_bounds = Arc::new(MessageBounds {
            message_bytes_max: config.message_bytes_max(),
            body_timeout: config.limits.body_timeout,
            unfinished_bytes_max: config.limits.unfinished_bytes_max,
            paging: backend.view().paging().cloned(),
            unfinished_bytes: AtomicUsize::new(0),
            metrics: metrics.bounds.clone(),
        });
        Self {
            backend: GuardedBackend { unchecked: backend },
            faults: config.faults.take(),
            lease_limit: LeaseLimit::new(config.limits.leases_max),
            config,
            access,
            auth_versions: OnceLock::new(),
            lock_waiters: LockWaiters::default(),
            metrics,
            stop: ShutdownSignal::default(),
            connections,
            message_bounds,
            budget,
            pacer: Pacer::new(
                tokio::runtime::Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers()),
            ),
            watch_slots,
            stream_limit,
            history_slots,
            watch_backlog: Arc::default(),
            exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
            renewals: Arc::new(Semaphore::new(SHARED_RENEWALS_MAX)),
            console: Broadcaster::default(),
            last_hour: LastHour::default(),
            console_reads: Arc::new(Semaphore::new(1)),
            last_inspection: tokio::sync::Mutex::default(),
            continuous_backups: Arc::default(),
            slow,
            tracer,
            recent: RecentRequests::new(),
            usage_reports: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns a response header whose revision and term both come from `view`, so that they are consistent.
    pub(crate) fn read_header(&self, view: &View) -> pb::ResponseHeader {
        self.header(view.revision(), view.applied().1)
    }

    /// Returns the header of a response that is not read from a view.
    pub(crate) fn current_header(&self) -> pb::ResponseHeader {
        self.read_header(&self.backend.unchecked.view())
    }

    pub(crate) fn header(&self, revision: Revision, term: Term) -> pb::ResponseHeader {
        let identity = self.backend.identity();
        pb::ResponseHeader {
            cluster_id: identity.cluster.get(),
            member_id: identity.member.get(),
            revision: revision.get(),
            raft_term: term.get(),
        }
    }

    /// Resolves when a stream must be terminated: on shutdown, on quarantine or, with `wants_leader`, after too long
    /// without a leader.
    pub(crate) fn cut(&self, wants_leader: bool) -> Pin<Box<dyn Future<Output = ApiError> + Send>> {
        let (stop, fenced) = (self.stop.begun(), self.backend.unchecked.fenced());
        if !wants_leader {
            return Box::pin(async {
                tokio::select! {
                    () = stop => ApiError::Stopped,
                    () = fenced => ApiError::Unhealthy,
                }
            });
        }
        let leaderless = self.backend.unchecked.leaderless(self.config.leaderless_max);
        Box::pin(async {
            tokio::select! {
                () = stop => ApiError::Stopped,
                () = fenced => ApiError::Unhealthy,
                () = leaderless => ApiError::NoLeader,
            }
        })
    }

    /// See [`slow::follow`].
    pub(crate) fn trace_response(
        &self,
        answered: CompletedRequest,
        response: Response<Body>,
    ) -> Response<Body> {
        slow::follow(&self.slow, &self.backend.unchecked, answered, response)
    }

    /// Begins to record the spans of a request, if tracing is enabled and the request is sampled.
    #[inline]
    pub(crate) fn begin_recording(&self, request: &Request<Body>) -> Option<SpanRecorder> {
        let sink = self.tracer.as_ref()?.sample(request.headers())?;
        // Any other path would be a span name that the client chooses.
        let method = self.metrics.method(request.uri().path())?;
        let member = self.backend.identity().member;
        Some(SpanRecorder::begin(
            sink,
            method.name(),
            method.is_stream(),
            member,
        ))
    }

    /// See [`SpanRecorder::follow`].
    pub(crate) fn record_response(
        &self,
        recording: SpanRecorder,
        response: Response<Body>,
    ) -> Response<Body> {
        recording.follow(response, |index| self.backend.unchecked.stages(index))
    }

    /// Counts a grant towards the limit on leases.
    pub(crate) async fn admit_grant(
        &self,
        caller: &Caller,
        id: LeaseId,
    ) -> Result<PendingGrant<'_>, ApiError> {
        let actor = match caller.has_name() {
            true => self.known_actor(caller).await?,
            false => None,
        };
        let pending = self.lease_limit.admit(
            self.backend.unchecked.view().leases(),
            self.tenant(actor.as_ref()),
            id,
        );
        pending.ok_or_else(|| {
            self.metrics.bounds.leases_refused.inc();
            ApiError::TooManyLeases
        })
    }

    /// Counts a stream towards its user's share of all requests. Unauthenticated clients count as one user. Root needs no
    /// slot, and neither does anyone while authentication is disabled.
    pub(crate) fn admit_stream(&self, caller: &Caller) -> Result<Option<TenantStream>, ApiError> {
        let view = self.backend.unchecked.view();
        let tenant = match self.actor(caller, &view) {
            Ok(Some(actor)) => self.tenant(Some(&actor)),
            _ => view
                .auth()
                .is_enabled()
                .then(|| caller.principal(None).client.user),
        };
        tenant
            .map(|tenant| {
                self.stream_limit
                    .attribute(tenant)
                    .ok_or(ApiError::TooManyRequests)
                    .inspect_err(|_| {
                        self.metrics
                            .limit_actions
                            .note(Limit::TotalStreams, caller.address)
                    })
            })
            .transpose()
    }

    /// Returns the error for new streams, if they must be rejected.
    pub(crate) fn refuses_streams(&self) -> Option<ApiError> {
        self.backend.unchecked.is_fenced().then_some(ApiError::Unhealthy)
    }

    /// Rejects requests that learners do not serve if this member is a learner, because its state may be stale.
    pub(crate) fn refuse_as_learner(&self, is_for_learners: bool) -> Result<(), ApiError> {
        if !is_for_learners && self.backend.is_restricted_learner() {
            return Err(ApiError::NotForLearner);
        }
        Ok(())
    }
}

/// The shutdown signal. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ShutdownSignal(watch::Sender<bool>);

impl Default for ShutdownSignal {
    fn default() -> Self {
        Self(watch::Sender::new(false))
    }
}

impl ShutdownSignal {
    /// Signals shutdown.
    pub(crate) fn begin(&self) {
        self.0.send_replace(true);
    }

    /// Waits for the shutdown signal.
    pub(crate) fn begun(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut stop = self.0.subscribe();
        async move {
            if stop.wait_for(|begun| *begun).await.is_err() {
                // The service was dropped without a shutdown, so the connections close on their own.
                std::future::pending().await
            }
        }
    }
}
