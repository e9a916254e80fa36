//! Defines the requests that members and `doctor` observe, and the one that they send.

use std::time::Duration;

/// The key that `etcdctl endpoint health` reads, too.
pub const READ_TEST_KEY: &str = "health";

/// A member fails its test if a linearizable read has no response after this time.
pub const READ_TEST_MAX: Duration = Duration::from_secs(2);

/// Returns whether applications expect a prompt success. Locks wait by design, and an operator sees the result of
/// maintenance.
pub fn is_application_method(service: &str, method: &str) -> bool {
    match service {
        "etcdserverpb.KV" => method != "Compact",
        "etcdserverpb.Auth" => method == "Authenticate",
        _ => matches!(service, "etcdserverpb.Lease" | "etcdserverpb.Watch"),
    }
}
