//! Serves probes and rejects other requests while the member is starting.

use super::{JSON, TEXT, health, respond};
use crate::metrics::Metrics;
use crate::transport::wire::is_grpc;
use almadia_member::Phase;
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::{CAUSE_HEADER, with_cause};
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode};

/// Returns a starting member's phase and a one-line reason why it is not serving yet.
pub type StartupStatus = Arc<dyn Fn() -> (Phase, String) + Send + Sync>;

/// Responds to a probe or a metrics scrape; `None` for any other request.
///
/// `/livez` succeeds, because restarting a waiting member would only delay it.
pub(crate) fn probe(
    request: &Request<Body>,
    status: &StartupStatus,
    metrics: &Metrics,
    version_json: &str,
) -> Option<Response<Body>> {
    if is_grpc(request) || !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let (phase, reason) = status();
    Some(match request.uri().path() {
        path if path == "/livez" || path.starts_with("/livez/") => {
            respond(StatusCode::OK, TEXT, "ok\n".to_owned())
        }
        "/metrics" => super::metrics::respond_starting(metrics, phase),
        "/version" => respond(StatusCode::OK, JSON, version_json.to_owned()),
        "/health" => health::answer(false, &reason),
        _ => {
            let mut response = respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n"));
            response.headers_mut().insert(
                CAUSE_HEADER,
                HeaderValue::from_static(cause_of(phase).as_str_name()),
            );
            response
        }
    })
}

/// Rejects a request that timed out waiting for startup.
pub(crate) fn refuse(is_grpc: bool, status: &StartupStatus) -> Response<Body> {
    let (phase, reason) = status();
    let refusal = with_cause(Status::unavailable(reason), cause_of(phase));
    match is_grpc {
        true => refusal.into_http(),
        false => super::errors::respond(&refusal),
    }
}

fn cause_of(phase: Phase) -> FailureCause {
    match phase {
        Phase::Admission => FailureCause::AwaitsAdmission,
        _ => FailureCause::Starting,
    }
}
