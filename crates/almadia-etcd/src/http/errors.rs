//! Converts gRPC errors to the HTTP status codes and JSON bodies of etcd's gateway.
//!
//! For compatibility, the body has the fields of both the older (`error`) and the newer (`code`, `message`) gateway.

use serde_json::json;
use tonic::body::Body;
use tonic::codegen::http::{Response, StatusCode, header};
use tonic::{Code, Status};

/// Builds the HTTP response for a gRPC error.
pub(super) fn respond(status: &Status) -> Response<Body> {
    let text = json!({
        "error": status.message(),
        "code": status.code() as i32,
        "message": status.message(),
    });
    super::json_response(http_status(status.code()), text.to_string())
}

/// Builds the response for an unknown path.
pub(super) fn no_such_path() -> Response<Body> {
    respond(&Status::not_found("Not Found"))
}

/// Builds the response for a method other than POST, with etcd's error code.
pub(super) fn only_post() -> Response<Body> {
    let mut response = respond(&Status::unimplemented("Method Not Allowed"));
    let post = header::HeaderValue::from_static("POST");
    response.headers_mut().insert(header::ALLOW, post);
    response
}

/// Formats an error as the last line of a stream.
pub(super) fn line(status: &Status) -> String {
    let http = http_status(status.code());
    let code = status.code() as i32;
    let error = json!({
        "grpc_code": code,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "code": code,
    });
    format!("{}\n", json!({ "error": error }))
}

/// Builds the response for a stream that fails before its first message.
pub(super) fn stream(status: &Status) -> Response<Body> {
    super::json_response(http_status(status.code()), line(status))
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
