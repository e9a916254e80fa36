//! Answers probes and refuses requests while the member has not started.

use super::{JSON, TEXT, health, respond};
use crate::metrics::Metrics;
use crate::transport::wire::is_grpc;
use almadia_member::Phase;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Method, Request, Response, StatusCode};

/// Returns a starting member's phase, and in one line why it does not serve yet.
pub type StartupStatus = Arc<dyn Fn() -> (Phase, String) + Send + Sync>;

/// The answer to a probe or a collector of metrics; `None` for any other request.
///
/// `/livez` is ok: a supervisor that restarted a member for waiting could only make it wait longer.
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
        _ => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
    })
}

/// The answer to a request that has waited in vain.
pub(crate) fn refuse(is_grpc: bool, status: &StartupStatus) -> Response<Body> {
    let refusal = Status::unavailable(status().1);
    match is_grpc {
        true => refusal.into_http(),
        false => super::refusal::respond(&refusal),
    }
}
