//! Defines the Kubernetes quota preset.

use crate::almadia_v1::{Priority, Quota};

/// The default of the API server's `--etcd-prefix`.
pub const KUBERNETES_PREFIX: &str = "/registry";

/// Size quota for Kubernetes events. It fits about half a million, which expire after an hour by default.
const EVENT_BYTES_MAX: u64 = 512 << 20;

/// Returns the named preset with its default prefix.
///
/// # Errors
/// Lists the valid names if this one is unknown.
pub fn named(name: &str) -> Result<Vec<Quota>, &'static str> {
    match name.trim() {
        "kubernetes" => Ok(kubernetes(KUBERNETES_PREFIX)),
        _ => Err("expected kubernetes"),
    }
}

/// Returns the quotas for an API server's `--etcd-prefix`. Surrounding slashes are ignored, as in the API server.
pub fn kubernetes(etcd_prefix: &str) -> Vec<Quota> {
    let segments = etcd_prefix.split('/').filter(|segment| !segment.is_empty());
    let root: String = segments.flat_map(|segment| ["/", segment]).collect();
    let quota = |prefix: String, priority: Priority, bytes| Quota {
        prefix: prefix.into(),
        priority: Some(priority.into()),
        bytes,
        ..Quota::default()
    };
    vec![
        quota(format!("{root}/events/"), Priority::Low, Some(EVENT_BYTES_MAX)),
        // Node heartbeats, leader elections and the identities of API servers.
        quota(format!("{root}/leases/"), Priority::High, None),
        // The endpoints of the "kubernetes" Service.
        quota(format!("{root}/masterleases/"), Priority::High, None),
        // Nodes, whose status is the other heartbeat.
        quota(format!("{root}/minions/"), Priority::High, None),
        // The API server writes this key, without its prefix, before each compaction.
        quota("compact_rev_key".to_owned(), Priority::High, None),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_normalization_matches_api_server() {
        for prefix in ["registry", "/registry/", "//registry"] {
            assert_eq!(kubernetes(prefix), kubernetes(KUBERNETES_PREFIX));
        }
        assert_eq!(kubernetes("/t/a")[1].prefix, "/t/a/leases/");
        assert_eq!(kubernetes("/")[1].prefix, "/leases/");
    }
}
