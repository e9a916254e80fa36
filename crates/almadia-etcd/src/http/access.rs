//! Enforces CORS and the host whitelist to protect browser users.
//!
//! These checks apply only to HTTP, because web pages cannot send gRPC requests. Other clients can forge any header and
//! are restricted by permissions instead.

use super::text_response;
use crate::transport::authority::is_placeholder;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, StatusCode, header, request::Parts};

/// The wildcard that matches any host or origin.
const ANY: &str = "*";

const METHODS: HeaderValue = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
const HEADERS: HeaderValue = HeaderValue::from_static("accept, content-type, authorization");

/// Returns an error response if the request's host is not whitelisted, which prevents DNS rebinding attacks.
pub(super) fn misdirected(parts: &Parts, hosts: &[String]) -> Option<Response<Body>> {
    if hosts.is_empty() || hosts.iter().any(|host| host == ANY) {
        return None;
    }
    let asked = parts
        .uri
        .authority()
        .map(|authority| authority.as_str())
        .or_else(|| parts.headers.get(header::HOST)?.to_str().ok())
        .unwrap_or_default();
    if is_placeholder(asked) {
        let text = "the request's :authority is not a single host; use a host name that is listed in --host-whitelist\n";
        return Some(text_response(StatusCode::MISDIRECTED_REQUEST, text.to_owned()));
    }
    let asked = name_of(asked);
    if hosts.iter().any(|host| name_of(host).eq_ignore_ascii_case(asked)) {
        return None;
    }
    let text = format!(
        "host {asked:?} is not allowed; add it to --host-whitelist, or use a host name that is listed there\n"
    );
    Some(text_response(StatusCode::MISDIRECTED_REQUEST, text))
}

/// Strips the port from a host.
fn name_of(host: &str) -> &str {
    if host.starts_with('[') {
        // An IPv6 address has colons of its own.
        return host.split_once(']').map_or(host, |(address, _)| &address[1..]);
    }
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

/// Returns the value for `Access-Control-Allow-Origin`, if the origin is allowed.
pub(super) fn origin(headers: &HeaderMap, allowed: &[String]) -> Option<HeaderValue> {
    if allowed.iter().any(|origin| origin == ANY) {
        return Some(HeaderValue::from_static(ANY));
    }
    let origin = headers.get(header::ORIGIN)?;
    let given = origin.to_str().ok()?;
    allowed
        .iter()
        .any(|origin| origin == given)
        .then(|| origin.clone())
}

/// Allows pages of this origin to read the response.
pub(super) fn allow(headers: &mut HeaderMap, origin: HeaderValue) {
    if origin != ANY {
        // Caches must not serve the response to other origins.
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HEADERS);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::codegen::http::Request;

    fn is_misdirected(host: &str, hosts: &[&str]) -> bool {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.headers.insert(header::HOST, host.parse().unwrap());
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        misdirected(&parts, &hosts).is_some()
    }

    #[test]
    fn host_whitelist_ignores_ports() {
        for (host, hosts) in [
            ("evil.example", &[][..]),
            ("evil.example", &["a", "*"]),
            ("a.example:2379", &["a.example"]),
            ("A.example", &["a.example:80"]),
            ("127.0.0.1:2379", &["127.0.0.1"]),
            ("[::1]:2379", &["::1"]),
            ("[::1]", &["[::1]"]),
        ] {
            assert!(!is_misdirected(host, hosts), "{host} {hosts:?}");
        }
        for (host, hosts) in [
            ("evil.example", &["a.example"][..]),
            ("a.example.evil.example", &["a.example"]),
            ("", &["a.example"]),
            ("!!!", &["!!!"]),
            ("[::2]:2379", &["::1"]),
        ] {
            assert!(is_misdirected(host, hosts), "{host} {hosts:?}");
        }
    }

    #[test]
    fn cors_allows_only_configured_origins() {
        let found = |given: Option<&str>, allowed: &[&str]| {
            let mut headers = HeaderMap::new();
            if let Some(given) = given {
                headers.insert(header::ORIGIN, given.parse().unwrap());
            }
            let allowed: Vec<String> = allowed.iter().map(|&origin| origin.to_owned()).collect();
            origin(&headers, &allowed).map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(found(None, &["*"]).as_deref(), Some("*"));
        assert_eq!(
            found(Some("http://a"), &["http://b", "http://a"]).as_deref(),
            Some("http://a")
        );
        assert_eq!(found(Some("http://a:80"), &["http://a"]), None);
        assert_eq!(found(None, &["http://a"]), None);
        assert_eq!(found(Some("http://a"), &[]), None);
    }
}
