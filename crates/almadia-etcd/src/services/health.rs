//! Serves gRPC health checks.
//!
//! The empty service name, the only one in etcd, requires a leader and a working disk. `liveness` requires neither.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::grpc_health_v1 as pb;
use crate::transport::stream;
use crate::transport::wire::ProstResponse;
use pb::health_check_response::ServingStatus;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::tokio_stream::Stream;

/// Polling interval for health watches.
const LOOK: Duration = Duration::from_secs(1);

/// The service name for liveness probes: restarting a member does not bring a quorum back.
const LIVENESS: &str = "liveness";

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    match method {
        "Check" => Some(call.unary(shared, check).await),
        "Watch" => Some(watch(shared, call).await),
        _ => None,
    }
}

async fn check<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    _caller: Caller,
    request: pb::HealthCheckRequest,
) -> Result<MethodResponse<ProstResponse<pb::HealthCheckResponse>>, Status> {
    match shared.serving(&request.service) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        status => Ok(MethodResponse::unlogged(told(status))),
    }
}

async fn watch<B: ApiBackend>(shared: &Arc<ServiceContext<B>>, call: Call) -> Response<Body> {
    let request: pb::HealthCheckRequest = match call.message(shared).await {
        Ok(request) => request,
        Err(status) => return status.into_http(),
    };
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    stream::respond(HealthWatch {
        shared: shared.clone(),
        service: request.service,
        last: None,
        looks,
        cut: shared.cut(false),
        is_over: false,
    })
}

impl<B: ApiBackend> ServiceContext<B> {
    fn serving(&self, service: &str) -> ServingStatus {
        match service {
            "" if self.backend.awaits_vote() => ServingStatus::NotServing,
            "" if self.backend.has_leader() && self.backend.health().is_ready() => ServingStatus::Serving,
            "" => ServingStatus::NotServing,
            LIVENESS => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }
}

fn told(status: ServingStatus) -> ProstResponse<pb::HealthCheckResponse> {
    ProstResponse(pb::HealthCheckResponse {
        status: status as i32,
    })
}

/// Sends the current state, and then each change.
struct HealthWatch<B> {
    shared: Arc<ServiceContext<B>>,
    service: String,
    last: Option<ServingStatus>,
    looks: Interval,
    cut: Pin<Box<dyn Future<Output = ApiError> + Send>>,
    is_over: bool,
}

impl<B: ApiBackend> Stream for HealthWatch<B> {
    type Item = Result<ProstResponse<pb::HealthCheckResponse>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if let Poll::Ready(error) = self.cut.as_mut().poll(context) {
            self.is_over = true;
            return Poll::Ready(Some(Err(error.into())));
        }
        while self.looks.poll_tick(context).is_ready() {
            let now = self.shared.serving(&self.service);
            if self.last.replace(now) != Some(now) {
                return Poll::Ready(Some(Ok(told(now))));
            }
        }
        Poll::Pending
    }
}
