//! Tests the identity of the gateway's clients.

use super::client::{HttpResponse, ask, post};
use crate::server::TestServer;
use almadia_etcd::{CertificateName, Config};
use almadia_test_server::{FakeApi, FakeBackend};
use serde_json::json;
use std::net::SocketAddr;
use tonic::body::Body;
use tonic::codegen::{Service, http};

/// Creates root, and `ann` with permission to read and write `a` to `b`; enables auth.
pub async fn with_users(at: SocketAddr) {
    for (path, json) in [
        ("user/add", r#"{"name":"root","password":"r"}"#),
        ("user/add", r#"{"name":"ann","password":"a"}"#),
        ("role/add", r#"{"name":"letters"}"#),
        (
            "role/grant",
            r#"{"name":"letters","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}"#,
        ),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/grant", r#"{"user":"ann","role":"letters"}"#),
        ("enable", ""),
    ] {
        let answer = post(at, &format!("/v3/auth/{path}"), json).await;
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    }
}

pub async fn login(at: SocketAddr, name: &str, password: &str) -> String {
    let json = json!({ "name": name, "password": password }).to_string();
    let answer = post(at, "/v3/auth/authenticate", &json).await;
    answer.json()["token"].as_str().expect("a token").to_owned()
}

/// A token is accepted as `Authorization`, with and without `Bearer`, and as `token`.
#[tokio::test]
async fn token_is_accepted_in_headers() {
    let server = TestServer::new().await;
    let at = server.address;
    with_users(at).await;
    let token = login(at, "ann", "a").await;
    let bearer = format!("Bearer {token}");
    let read = async |headers: &[(&str, &str)], key: &str| -> HttpResponse {
        ask(
            at,
            "POST",
            "/v3/kv/range",
            headers,
            &format!(r#"{{"key":"{key}"}}"#),
        )
        .await
    };
    for header in [
        ("Authorization", token.as_str()),
        ("Authorization", &bearer),
        ("Token", &token),
        ("Grpc-Metadata-Token", &token),
        ("Grpc-Metadata-Authorization", &token),
    ] {
        assert_eq!(read(&[header], "YQ==").await.status, 200, "{header:?}");
        let denied = read(&[header], "eg==").await;
        assert_eq!(
            (denied.status, &denied.json()["code"]),
            (403, &json!(7)),
            "{header:?}"
        );
    }
    let nobody = read(&[], "YQ==").await;
    assert_eq!(
        (nobody.status, nobody.json()["message"].clone()),
        (400, json!("etcdserver: user name is empty"))
    );
    let wrong = read(&[("Authorization", "nonsense")], "YQ==").await;
    assert_eq!(
        (wrong.status, wrong.json()["message"].clone()),
        (401, json!("etcdserver: invalid auth token"))
    );
    let refused = post(at, "/v3/auth/authenticate", r#"{"name":"ann","password":"x"}"#).await;
    assert_eq!(refused.status, 400);
}

/// Sends an in-process request on a connection with this client certificate.
async fn on_connection(
    edge: &mut FakeApi,
    certificate: Option<&str>,
    headers: &[(&'static str, &'static str)],
    path: &str,
    json: &str,
) -> u16 {
    let mut request = http::Request::new(Body::new(json.to_owned()));
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = path.parse().expect("a path");
    for (name, value) in headers {
        request
            .headers_mut()
            .insert(*name, value.parse().expect("a value"));
    }
    if let Some(name) = certificate {
        request.extensions_mut().insert(CertificateName(name.to_owned()));
    }
    let response = edge.call(request).await.expect("an edge answers everything");
    response.status().as_u16()
}

/// Sends an in-process gRPC put, and returns the code if it is rejected.
async fn grpc_refusal(
    edge: &mut FakeApi,
    certificate: &str,
    headers: &[(&'static str, &'static str)],
) -> Option<String> {
    // No flag, three bytes, key "a".
    let mut request = http::Request::new(Body::new("\0\0\0\0\u{3}\n\u{1}a".to_owned()));
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = "/etcdserverpb.KV/Put".parse().expect("a path");
    *request.version_mut() = http::Version::HTTP_2;
    for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")]
        .iter()
        .chain(headers)
    {
        request
            .headers_mut()
            .insert(*name, value.parse().expect("a value"));
    }
    request
        .extensions_mut()
        .insert(CertificateName(certificate.to_owned()));
    let response = edge.call(request).await.expect("an edge answers everything");
    let kind = response.headers().get("content-type").map(|kind| kind.as_bytes());
    assert_eq!(kind, Some(&b"application/grpc"[..]), "gRPC answers");
    // An error has no body, so its code is in the headers.
    let code = response.headers().get("grpc-status")?;
    let code = code.to_str().expect("a number").to_owned();
    Some(code).filter(|code| code != "0")
}

async fn an_edge_with_users() -> FakeApi {
    let backend = FakeBackend::new();
    let mut edge = FakeApi::new(backend, Config::default());
    for (path, json) in [
        ("user/add", r#"{"name":"root","options":{"no_password":true}}"#),
        ("user/add", r#"{"name":"ann","options":{"no_password":true}}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        let status = on_connection(&mut edge, None, &[], &format!("/v3/auth/{path}"), json).await;
        assert_eq!(status, 200, "{path}");
    }
    edge
}

/// CVE-2018-16886: etcd's gateway connected to its own server with the server's certificate, so its clients were
/// authenticated as that certificate's user. Here the identity always comes from the client's own connection.
#[tokio::test]
async fn gateway_uses_identity_of_client_connection() {
    let mut edge = an_edge_with_users().await;
    let put = r#"{"key":"YQ=="}"#;
    let path = "/v3/kv/put";
    assert_eq!(
        on_connection(&mut edge, None, &[], path, put).await,
        400,
        "no token, no user"
    );
    assert_eq!(
        on_connection(&mut edge, Some("ann"), &[], path, put).await,
        403,
        "ann is ann"
    );
    assert_eq!(
        on_connection(&mut edge, Some("root"), &[], path, put).await,
        200,
        "root is root"
    );
    // Another gateway in front shows its own certificate for all its clients.
    let proxied = [("grpc-metadata-grpcgateway-accept", "*/*")];
    let status = on_connection(&mut edge, Some("root"), &proxied, path, put).await;
    assert_eq!(status, 400, "the proxy's name does not count");
    // With gRPC, which etcd's own gateway uses, the header has no prefix.
    let by_grpc = grpc_refusal(&mut edge, "root", &[("grpcgateway-accept", "*/*")]).await;
    assert_eq!(by_grpc.as_deref(), Some("3"), "the proxy's name does not count");
    assert_eq!(grpc_refusal(&mut edge, "root", &[]).await, None, "root is root");
    // No header can set a user name.
    for name in [
        "grpc-metadata-certificatename",
        "x-forwarded-client-cert",
        "grpc-metadata-user",
    ] {
        let headers = [(name, "root")];
        assert_eq!(
            on_connection(&mut edge, None, &headers, path, put).await,
            400,
            "{name}"
        );
    }
}

/// CVE-2020-15114: a gateway with itself among its endpoints sent requests to itself until it had no resources left.
/// This gateway dispatches in-process, and the test provides no socket that it could connect to.
#[tokio::test]
async fn gateway_opens_no_connections() {
    let backend = FakeBackend::new();
    let mut edge = FakeApi::new(backend.clone(), Config::default());
    let path = "/v3/kv/put";
    assert_eq!(
        on_connection(&mut edge, None, &[], path, r#"{"key":"YQ=="}"#).await,
        200
    );
    let proposals = backend.proposals.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(proposals, 1, "one request is one proposal");
}
