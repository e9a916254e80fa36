//! Serves etcd's JSON gateway: translates JSON to gRPC requests and their responses back.
//!
//! Requests are dispatched in-process rather than over a connection, so the gateway has no identity of its own. The
//! caller is the HTTP client.

use super::requests::{JsonObjectReader, StreamingRequestBody, frame};
use super::responses::GrpcMessages;
use super::routes::{self, PREFIXES, Route};
use super::{FullBody, GrpcHandler, errors};
use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use crate::transport::activity::Activity;
use crate::transport::deadline;
use crate::transport::message_reader::{Encoding, MessageReader};
use bytes::BytesMut;
use std::sync::Arc;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{
    Extensions, HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Version, header,
    request::Parts,
};
use tonic::{Code, Status};

/// Prefix of HTTP headers that carry gRPC metadata, in requests and responses.
const METADATA: &str = "grpc-metadata-";

/// Headers that are forwarded as metadata without that prefix.
const PLAIN: [&str; 6] = [
    "authorization",
    "token",
    "hasleader",
    "almadia-position",
    "traceparent",
    "tracestate",
];

/// Allowance for JSON syntax: field names, brackets and whitespace.
const JSON_OVERHEAD_BYTES: usize = 64 * 1024;

/// Strips the gateway's version prefix from a path.
pub(super) fn below_prefix(path: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))
}

pub(super) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    path: &str,
    parts: Parts,
    body: Body,
    grpc: GrpcHandler<B>,
) -> Response<Body> {
    let Some(route) = routes::find(path) else {
        return errors::no_such_path();
    };
    if parts.method != Method::POST {
        return errors::only_post();
    }
    let bytes_max = json_bytes_max(shared.config.message_bytes_max());
    let mut headers = metadata(&parts.headers);
    let caller = Caller::of(&headers, &parts.extensions);
    let connection = parts.extensions.get().cloned();
    let reader = MessageReader::new(
        Encoding::of(&headers),
        body,
        shared.message_bounds.clone(),
        connection,
        !route.takes_stream,
    );
    let asked = Arc::clone(shared);
    let is_unauthenticated = Box::new(move || asked.is_unauthenticated(&caller));
    let objects = JsonObjectReader::new(reader, route, bytes_max, is_unauthenticated);
    match receive(objects, route, &parts.headers, &mut headers).await {
        Ok(body) => {
            let connection = parts.extensions.get().cloned();
            let request = translate(parts.extensions, headers, body, route);
            let response = grpc(Arc::clone(shared), request).await;
            respond(shared, response, route, connection).await
        }
        Err(status) => refuse(route, &status),
    }
}

/// Reads a request within its `Grpc-Timeout`, and adds the remaining time to `metadata`. As in etcd, 0 is no timeout.
async fn receive(
    objects: JsonObjectReader,
    route: &Route,
    headers: &HeaderMap,
    metadata: &mut HeaderMap,
) -> Result<Body, Status> {
    let body = async {
        match route.takes_stream {
            true => stream_of(objects).await,
            false => single(objects, route).await,
        }
    };
    let Some(timeout) = deadline::timeout_of(headers)?.filter(|timeout| !timeout.is_zero()) else {
        return body.await;
    };
    let begun = Instant::now();
    let body = deadline::run_until(begun + timeout, body).await?;
    let left = format!("{}u", timeout.saturating_sub(begun.elapsed()).as_micros());
    metadata.insert(
        deadline::TIMEOUT,
        left.parse().expect("digits and a letter are a header value"),
    );
    body
}

/// Returns the maximum JSON size for a message of `message_bytes_max`, allowing for base64 expansion.
fn json_bytes_max(message_bytes_max: usize) -> usize {
    message_bytes_max
        .saturating_add(message_bytes_max / 3)
        .saturating_add(JSON_OVERHEAD_BYTES)
}

/// Reads a unary request. An empty body gives an empty message, and trailing bytes are ignored, as in etcd.
async fn single(mut objects: JsonObjectReader, route: &Route) -> Result<Body, Status> {
    let message = match objects.next().await? {
        Some(message) => message,
        None => frame(b"{}", route)?,
    };
    // Drain the body so that the connection can be reused.
    let _ = objects.next().await;
    Ok(whole(message))
}

/// Waits for the first message, and returns the request stream.
async fn stream_of(mut objects: JsonObjectReader) -> Result<Body, Status> {
    let first = objects.next().await?;
    Ok(Body::new(StreamingRequestBody {
        first,
        others: objects,
    }))
}

fn whole(message: bytes::Bytes) -> Body {
    Body::new(FullBody::new(message))
}

/// Converts a gateway request to a gRPC request, preserving its connection and caller.
fn translate(extensions: Extensions, headers: HeaderMap, body: Body, route: &Route) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = route.method.parse().expect("a method's path is a URI");
    *request.headers_mut() = headers;
    *request.extensions_mut() = extensions;
    // This process reads a single response; the client's connection must not be ended for it.
    if !route.gives_stream
        && let Some(activity) = request.extensions_mut().remove::<Activity>()
    {
        request.extensions_mut().insert(activity.connection().clone());
    }
    request
}

/// Converts HTTP headers to gRPC metadata, as etcd's gateway does.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix(METADATA) {
            Some(rest) => rest.parse::<HeaderName>().ok(),
            None => PLAIN.contains(&name.as_str()).then(|| name.clone()),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    metadata
}

async fn respond<B: ApiBackend>(
    shared: &ServiceContext<B>,
    response: Response<Body>,
    route: &'static Route,
    connection: Option<Activity>,
) -> Response<Body> {
    let (parts, body) = response.into_parts();
    if let Some(status) = Status::from_header_map(&parts.headers)
        && status.code() != Code::Ok
    {
        return refuse(route, &status);
    }
    let answers = GrpcMessages {
        body,
        route,
        budget: Arc::clone(&shared.budget),
        connection,
        patience: shared.config.limits.body_timeout,
        gathered: BytesMut::new(),
    };
    let shown = match route.gives_stream {
        true => answers.lines().await,
        false => answers.one().await,
    };
    let mut response = match shown {
        Ok(body) => Response::new(body),
        Err(status) => return refuse(route, &status),
    };
    response.headers_mut().insert(header::CONTENT_TYPE, super::JSON);
    for (name, value) in &parts.headers {
        add_metadata(response.headers_mut(), name, value);
    }
    response
}

fn add_metadata(headers: &mut HeaderMap, name: &HeaderName, value: &HeaderValue) {
    if let Ok(name) = format!("{METADATA}{name}").parse::<HeaderName>() {
        headers.append(name, value.clone());
    }
}

fn refuse(route: &Route, status: &Status) -> Response<Body> {
    if route.gives_stream {
        errors::stream(status)
    } else {
        errors::respond(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_converted_to_metadata() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("authorization", "a"),
            ("token", "t"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-grpcgateway-accept", "x"),
            ("cookie", "c"),
            ("grpc-metadata-", "empty"),
        ] {
            headers.append(name, value.parse().unwrap());
        }
        let metadata = metadata(&headers);
        let mut names: Vec<&str> = metadata.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(
            names,
            ["authorization", "grpcgateway-accept", "hasleader", "token"]
        );
    }

    #[test]
    fn version_prefix_is_stripped_from_path() {
        assert_eq!(below_prefix("/v3/kv/put"), Some("kv/put"));
        assert_eq!(below_prefix("/v3beta/kv/put"), Some("kv/put"));
        for other in [
            "/v3",
            "//v3/kv/put",
            "/v3lockpb.Lock/Lock",
            "v3/kv/put",
            "/V3/kv/put",
        ] {
            assert_eq!(below_prefix(other), None, "{other}");
        }
    }
}
