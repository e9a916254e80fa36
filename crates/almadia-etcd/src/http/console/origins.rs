//! Restricts the console's cross-origin requests to the members of the cluster.

use tonic::codegen::http::{HeaderMap, HeaderValue, header};

/// Returns the members' client URLs that are safe to use in a content security policy.
pub(super) fn of_members(client_urls: &[String]) -> Vec<String> {
    client_urls.iter().filter_map(|url| origin_of(url)).collect()
}

fn origin_of(url: &str) -> Option<String> {
    let url = url.trim_end_matches('/').to_ascii_lowercase();
    let host = url.strip_prefix("http://").or(url.strip_prefix("https://"))?;
    host.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte))
        .then_some(url)
}

/// Returns the request's origin if it is in `members`.
pub(super) fn allowed(headers: &HeaderMap, members: &[String]) -> Option<HeaderValue> {
    let spelled = |origin: &str| origin.replace("//localhost:", "//127.0.0.1:");
    let origin = headers.get(header::ORIGIN)?;
    let given = spelled(origin.to_str().ok()?);
    members
        .iter()
        .any(|member| spelled(member) == given)
        .then(|| origin.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_only_member_origins_and_prevents_policy_injection() {
        let urls = [
            "HTTP://127.0.0.1:2379/",
            "unix:///socket",
            "http://a; script-src *",
            "http://*",
        ];
        let members: Vec<String> = urls.into_iter().filter_map(origin_of).collect();
        assert_eq!(members, ["http://127.0.0.1:2379"]);
        let is_allowed = |origin| {
            allowed(
                &HeaderMap::from_iter([(header::ORIGIN, HeaderValue::from_static(origin))]),
                &members,
            )
            .is_some()
        };
        assert!(is_allowed("http://localhost:2379"));
        assert!(!is_allowed("http://localhost:23790") && !is_allowed("null"));
    }
}
