//! Serves the Lease service: grants and revokes through the log, renewals through the leader.
//!
//! Only the leader knows how much time a lease has left; nothing is cached here.

use crate::backend::{ApiBackend, LeaderRequestError, TimeLeft};
use crate::context::Caller;
use crate::context::WriteResult;
use crate::context::{Call, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::messages::encode::{ListMessage, RepeatedElement, RepeatedField};
use crate::messages::encode::{message_len, number_len, put_message, put_number};
use crate::proto::etcdserverpb as pb;
use crate::slow::request_trace;
use crate::transport::activity::WorkGuard;
use crate::transport::response_budget::ResponsePermit;
use crate::transport::wake_flag::WakeFlag;
use crate::transport::wire::ProstResponse;
use crate::transport::{message_reader::Messages, stream};
use almadia_command::{Kind, LeaseGrant, LeaseId, LeaseRevoke};
use almadia_member::access::{AuthorizedView, Freshness, Requirement};
use almadia_store::{CommandResponse, RequiredPermission};
use bytes::BufMut;
use prost::Message;
use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::unconstrained;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::tokio_stream::Stream;

/// Maximum lease TTL in seconds, as in etcd.
const TTL_MAX: i64 = 9_000_000_000;

/// Maximum attempts to generate an unused lease ID. Even two collisions in a row indicate a broken RNG.
const DRAWS_MAX: usize = 8;

/// Number of pending renewals that a stream may always have. Further requests wait in its flow-control window.
const OWN_RENEWALS_MAX: usize = 256;

/// Number of times that a stream may borrow as many again while it waits for the leader. After a leader change each
/// renewal waits for a log entry, and 256 per entry are too few for 100,000 leases.
const LOANS_MAX: usize = 15;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    if method == "LeaseKeepAlive" {
        return Some(keep_alive(shared, call));
    }
    let shared = shared.as_ref();
    let response = match method {
        "LeaseGrant" => call.unary(shared, grant).await,
        "LeaseRevoke" => call.unary(shared, revoke).await,
        "LeaseTimeToLive" => call.unary(shared, time_to_live).await,
        "LeaseLeases" => call.unary(shared, leases).await,
        _ => return None,
    };
    Some(response)
}

/// Grants a lease; chooses a random ID if the client gives none.
pub(crate) async fn grant<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::LeaseGrantRequest,
) -> Result<MethodResponse<ProstResponse<pb::LeaseGrantResponse>>, Status> {
    if request.ttl > TTL_MAX {
        // The caller is checked first, as in etcd.
        shared
            .permit(&caller, Freshness::Local, RequiredPermission::User)
            .await?;
        return Err(ApiError::LeaseTtlTooLarge.into());
    }
    let written = write_grant(shared, &caller, request).await?;
    let CommandResponse::LeaseGrant { id, ttl } = written.answer else {
        unreachable!("a grant was answered with {:?}", written.answer);
    };
    let answer = ProstResponse(pb::LeaseGrantResponse {
        header: Some(written.header),
        id: id.get(),
        ttl,
        error: String::new(),
    });
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}

/// Grants a lease. Also used by services that create leases internally.
pub(crate) async fn write_grant<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    request: pb::LeaseGrantRequest,
) -> Result<WriteResult, ApiError> {
    let ttl = request.ttl.max(shared.config.lease_ttl_min);

    let mut draws = 0;
    loop {
        let id = match request.id {
            0 => shared.backend.draw_lease_id().get(),
            id => id,
        };
        let _pending = shared.admit_grant(caller, LeaseId(id)).await?;
        let written = shared
            .write(
                caller,
                Kind::LeaseGrant(LeaseGrant { id, ttl }),
                request.encoded_len(),
            )
            .await;
        draws += 1;
        match written {
            Err(ApiError::LeaseExists) if request.id == 0 && draws < DRAWS_MAX => {}
            written => return written,
        }
    }
}

/// Revokes a lease and deletes its keys.
pub(crate) async fn revoke<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::LeaseRevokeRequest,
) -> Result<MethodResponse<ProstResponse<pb::LeaseRevokeResponse>>, Status> {
    let revoke = LeaseRevoke {
        id: request.id,
        expired_in_term: 0,
        granted: 0,
    };
    let written = shared
        .write(&caller, Kind::LeaseRevoke(revoke), request.encoded_len())
        .await?;
    let answer = ProstResponse(pb::LeaseRevokeResponse {
        header: Some(written.header),
    });
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}

/// Returns the remaining time of a lease, and its keys if requested.
pub(crate) async fn time_to_live<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<MethodResponse<ListMessage<pb::LeaseTimeToLiveResponse, AttachedKey>>, Status> {
    let lease = LeaseId(request.id);
    let need = match request.keys {
        true => RequiredPermission::ReadLease(lease),
        false => RequiredPermission::User,
    };
    // Listing the keys needs an up-to-date view. Otherwise the leader's response is enough.
    let freshness = match request.keys {
        true => Freshness::Linearizable,
        false => Freshness::CurrentAuth,
    };
    let view = shared.authorize(&caller, freshness, need).await?;
    let access = view.permit().clone();
    let (keys, permit) = match request.keys {
        true => attached_keys(shared, &caller, view, lease).await?,
        false => {
            drop(view);
            (RepeatedField::of([]), None)
        }
    };
    // Queried last, so that the TTL is not stale after a wait for memory.
    let left = async { Ok(shared.backend.lease_time_left(&access, lease).await?) };
    let (ttl, granted_ttl) = match shared.in_time(left).await? {
        Some(TimeLeft { granted, left }) => (i64::try_from(left.as_secs()).unwrap_or(i64::MAX), granted),
        None => (-1, 0),
    };
    Ok(MethodResponse::unlogged(ListMessage {
        message: pb::LeaseTimeToLiveResponse {
            header: Some(shared.current_header()),
            id: request.id,
            ttl,
            granted_ttl,
            keys: Vec::new(),
        },
        // An expired lease has no keys.
        list: if ttl < 0 { RepeatedField::of([]) } else { keys },
        permit,
    }))
}

/// Copies the keys of a lease, once there is memory for them.
async fn attached_keys<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    view: AuthorizedView,
    lease: LeaseId,
) -> Result<(RepeatedField<AttachedKey>, Option<ResponsePermit>), ApiError> {
    let count = view.leases().keys_len(lease) as u64;
    let measured = view.clone();
    let measure = move || {
        let keys = measured.lease_keys(lease);
        keys.map(|key| (key.len() + size_of::<AttachedKey>()) as u64)
            .sum()
    };
    let copied_bytes: u64 = shared.budget.build(count, measure).await?;
    let memory = shared
        .budget
        .acquire(shared.principal(caller).client, count, copied_bytes);
    let (memory, view) = shared
        .wait_with_view(caller, view, RequiredPermission::ReadLease(lease).into(), memory)
        .await?;
    let memory = memory?;
    let keys = move || RepeatedField::of(view.lease_keys(lease).map(AttachedKey));
    Ok((shared.budget.build(count, keys).await?, memory))
}

/// An item of `LeaseTimeToLiveResponse.keys`.
pub(crate) struct AttachedKey(Vec<u8>);

impl RepeatedElement for AttachedKey {
    fn encoded_len(&self) -> usize {
        message_len(self.0.len())
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_message(5, self.0.len(), into);
        into.put_slice(&self.0);
    }
}

/// Returns all leases in expiry order. The caller must have read permission for every attached key.
pub(crate) async fn leases<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::LeaseLeasesRequest,
) -> Result<MethodResponse<ListMessage<pb::LeaseLeasesResponse, LeaseId>>, Status> {
    let access = shared
        .authorize(&caller, Freshness::Linearizable, Requirement::ReadAllLeases)
        .await?
        .into_permit();
    let count = shared.backend.lease_count() as u64;
    let permit = shared
        .budget
        .acquire(shared.principal(&caller).client, count, 0)
        .await?;
    let leases = async {
        shared
            .backend
            .leases_by_expiry(&access)
            .await
            .map_err(ApiError::from)
    };
    let leases = shared.in_time(leases).await?;
    Ok(MethodResponse::unlogged(ListMessage {
        list: shared.budget.build(count, || RepeatedField::of(leases)).await?,
        message: pb::LeaseLeasesResponse {
            header: Some(shared.current_header()),
            leases: Vec::new(),
        },
        permit,
    }))
}

/// Encodes an element of `LeaseLeasesResponse.leases`: a `LeaseStatus` that contains only the ID.
impl RepeatedElement for LeaseId {
    fn encoded_len(&self) -> usize {
        message_len(number_len(self.get()))
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_message(2, number_len(self.get()), into);
        put_number(1, self.get(), into);
    }
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Awaits the leader's response within the request timeout.
    async fn in_time<T>(&self, answer: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        let answer = tokio::time::timeout(self.config.request_timeout, answer);
        request_trace::on_leader(answer)
            .await
            .unwrap_or(Err(ApiError::TimedOut))
    }

    /// Non-blocking fast path of [`ServiceContext::renew`], used if this member can renew locally and auth is disabled.
    fn renew_at_once(&self, caller: &Caller, lease: i64) -> Option<pb::LeaseKeepAliveResponse> {
        let view = self.authorize_if_open()?;
        let ttl = self.backend.renew_lease_at_once(view.permit(), LeaseId(lease))?;
        self.note_renewal(caller, ttl);
        Some(pb::LeaseKeepAliveResponse {
            header: Some(self.read_header(&view)),
            id: lease,
            ttl,
        })
    }

    fn note_renewal(&self, caller: &Caller, ttl: i64) {
        // 0 means a lease that does not exist.
        if ttl > 0 {
            self.metrics.renewed.inc();
        } else {
            self.note_stream_error("LeaseKeepAlive", caller, ApiError::LeaseNotFound);
        }
    }

    async fn renew_with_auth(&self, caller: &Caller, lease: LeaseId) -> Result<i64, ApiError> {
        if let Some(ttl) = self.renew_if_permitted(caller, lease).await? {
            return Ok(ttl);
        }
        // Not linearizable: the lease must not expire because this member is slow to apply other commands.
        let need = RequiredPermission::WriteLease(lease);
        let permit = self.permit(caller, Freshness::CurrentAuth, need).await?;
        Ok(self.backend.keep_lease_alive(&permit, lease).await?)
    }

    /// Renews a lease on behalf of a caller.
    pub(crate) async fn renew(
        &self,
        caller: &Caller,
        lease: i64,
    ) -> Result<pb::LeaseKeepAliveResponse, ApiError> {
        // The member enforces the timeout. A second timer would cost more than the renewal itself.
        let ttl = match self.authorize_if_open().map(AuthorizedView::into_permit) {
            Some(permit) => self.backend.keep_lease_alive(&permit, LeaseId(lease)).await?,
            None => self.renew_with_auth(caller, LeaseId(lease)).await?,
        };
        self.note_renewal(caller, ttl);
        // The header is read afterwards, because right after a start the renewal waits for recovery.
        Ok(pb::LeaseKeepAliveResponse {
            header: Some(self.current_header()),
            id: lease,
            ttl,
        })
    }
}

impl From<LeaderRequestError> for ApiError {
    fn from(error: LeaderRequestError) -> Self {
        match error {
            LeaderRequestError::NoLeader => Self::NoLeader,
            LeaderRequestError::TimedOut => Self::TimedOut,
            LeaderRequestError::Stopped => Self::Stopped,
        }
    }
}

/// Renews leases on a stream; responds in the order of the requests.
fn keep_alive<B: ApiBackend>(shared: &Arc<ServiceContext<B>>, call: Call) -> Response<Body> {
    let caller = Arc::new(shared.establish(call.caller()));
    let wants_leader = call.wants_leader();
    if let Some(error) = shared.refuses_streams() {
        return Status::from(error).into_http();
    }
    stream::respond(KeepAliveStream {
        cut: shared.cut(wants_leader),
        working: call.begin_stream(),
        messages: Some(call.messages(shared)),
        shared: Arc::clone(shared),
        caller,
        in_flight: VecDeque::new(),
        loans: Vec::new(),
        failure: None,
        is_over: false,
        wake: WakeFlag::default(),
    })
}

type KeepAliveResult = Result<pb::LeaseKeepAliveResponse, ApiError>;

/// A requested renewal.
enum Renewal {
    UnderWay(Pin<Box<dyn Future<Output = KeepAliveResult> + Send>>),
    Done(KeepAliveResult),
}

/// A keep-alive stream, polled for its next response. It spawns no task, because a task switch would cost more than the
/// renewal itself.
struct KeepAliveStream<B> {
    shared: Arc<ServiceContext<B>>,
    caller: Arc<Caller>,
    /// `None` once the client has closed its side.
    messages: Option<Messages<pb::LeaseKeepAliveRequest>>,
    /// Pending renewals, in request order.
    in_flight: VecDeque<Renewal>,
    /// Each allows another [`OWN_RENEWALS_MAX`] pending renewals.
    loans: Vec<OwnedSemaphorePermit>,
    /// An error from the request stream, sent after the responses to earlier requests.
    failure: Option<Status>,
    /// Resolves when the server must terminate the stream.
    cut: Pin<Box<dyn Future<Output = ApiError> + Send>>,
    is_over: bool,
    /// Marks the stream as busy, so that responses on its connection are coalesced.
    working: Option<WorkGuard>,
    /// Wake flag shared by all event sources.
    wake: WakeFlag,
}

impl<B: ApiBackend> KeepAliveStream<B> {
    /// Reads requests until none is ready or the queue is full.
    fn take_requests(&mut self, context: &mut Context<'_>) {
        while self.make_room()
            && let Some(messages) = &mut self.messages
        {
            // Created again at each poll: what has been read is kept.
            let said = pin!(messages.next()).poll(context);
            match said {
                Poll::Ready(Ok(Some(request))) => {
                    if let Some(working) = &self.working {
                        working.speaks();
                    }
                    self.begin(request.id);
                }
                Poll::Ready(Ok(None)) => self.messages = None,
                Poll::Ready(Err(status)) => {
                    self.failure = Some(status);
                    self.messages = None;
                }
                Poll::Pending => return,
            }
        }
        if self.messages.is_some() {
            // The remaining requests are read once the queue has capacity.
            self.wake.raise();
        }
    }

    /// Returns whether another renewal may begin, borrowing from the member's allowance if necessary.
    fn make_room(&mut self) -> bool {
        let needed = self.in_flight.len() / OWN_RENEWALS_MAX;
        let is_waiting = matches!(self.in_flight.back(), Some(Renewal::UnderWay(_)));
        if is_waiting && self.loans.len() < needed.min(LOANS_MAX) {
            let loan = self
                .shared
                .renewals
                .clone()
                .try_acquire_many_owned(OWN_RENEWALS_MAX as u32);
            self.loans.extend(loan);
        }
        self.loans.len() >= needed
    }

    /// Returns the loans that are no longer needed, with their memory.
    fn repay_loans(&mut self) {
        let needed = self.in_flight.len() / OWN_RENEWALS_MAX;
        if needed == 0 && !self.loans.is_empty() {
            self.in_flight.shrink_to(OWN_RENEWALS_MAX);
        }
        self.loans.truncate(needed);
    }

    fn begin(&mut self, lease: i64) {
        if let Some(renewed) = self.shared.renew_at_once(&self.caller, lease) {
            self.in_flight.push_back(Renewal::Done(Ok(renewed)));
            return;
        }
        let (shared, caller) = (Arc::clone(&self.shared), Arc::clone(&self.caller));
        let renewal = Box::pin(async move { shared.renew(&caller, lease).await });
        self.in_flight.push_back(Renewal::UnderWay(renewal));
        // The new renewal has not been polled yet.
        self.wake.raise();
    }

    /// Polls for the oldest response. Also drives later renewals, so that they share one round trip to the leader.
    fn poll_first(&mut self, context: &mut Context<'_>) -> Poll<KeepAliveResult> {
        if !matches!(self.in_flight.front(), Some(Renewal::Done(_))) {
            for renewal in &mut self.in_flight {
                // With tokio's budget, each pass over all renewals would advance only 128.
                if let Renewal::UnderWay(in_flight) = renewal
                    && let Poll::Ready(renewed) = pin!(unconstrained(in_flight)).poll(context)
                {
                    *renewal = Renewal::Done(renewed);
                }
            }
        }
        match self.in_flight.pop_front() {
            Some(Renewal::Done(renewed)) => {
                self.repay_loans();
                Poll::Ready(renewed)
            }
            Some(first) => {
                self.in_flight.push_front(first);
                Poll::Pending
            }
            None => Poll::Pending,
        }
    }

    fn end(&mut self, with: Option<Status>) -> Poll<Option<Result<KeepAliveResponse, Status>>> {
        self.is_over = true;
        Poll::Ready(with.map(Err))
    }
}

type KeepAliveResponse = ProstResponse<pb::LeaseKeepAliveResponse>;

impl<B: ApiBackend> Stream for KeepAliveStream<B> {
    type Item = Result<KeepAliveResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        self.wake.register(context);
        let waker = self.wake.waker();
        let mut context = Context::from_waker(&waker);
        let context = &mut context;
        // Responses that are ready go first: then all of them leave in one piece before more requests are read.
        if !matches!(self.in_flight.front(), Some(Renewal::Done(_))) {
            // Without further requests nothing wakes the task at the end.
            if !self.wake.take() && self.messages.is_some() {
                return Poll::Pending;
            }
            if let Poll::Ready(error) = self.cut.as_mut().poll(context) {
                return self.end(Some(error.into()));
            }
            self.take_requests(context);
        }
        match self.poll_first(context) {
            Poll::Ready(Ok(renewed)) => Poll::Ready(Some(Ok(ProstResponse(renewed)))),
            Poll::Ready(Err(error)) => self.end(Some(error.into())),
            Poll::Pending if self.messages.is_none() && self.in_flight.is_empty() => {
                let failure = self.failure.take();
                self.end(failure)
            }
            Poll::Pending => Poll::Pending,
        }
    }
}
