//! Times requests under etcd's metric names, by type and outcome.
//!
//! Request types that have a dedicated histogram in etcd have one here too.

use crate::slow::request_trace::RequestTrace;
use almadia_metrics::{Family, Histogram, metrics};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// The type label for read-only transactions.
const READONLY_TXN: &str = "ReadonlyTxn";

metrics! {
    /// Request duration histograms. Clones share state.
    #[derive(Clone)]
    pub(super) struct RequestDurations {
        all: Family<Histogram> = Family::new(&["success", "type"], Histogram::of_disk)
            => "etcd_server_request_duration_seconds", "Response latency distribution in seconds for each type.";
        ranges: Family<Histogram> = Family::new(&["success"], Histogram::of_requests)
            => "etcd_server_range_duration_seconds", "The latency distributions of txn.Range";
        hashes: Histogram = Histogram::doubling(Duration::from_millis(10), 15)
            => "etcd_mvcc_hash_duration_seconds", "The latency distribution of storage hash operation.";
        hashes_by_revision: Histogram = Histogram::doubling(Duration::from_millis(10), 15)
            => "etcd_mvcc_hash_rev_duration_seconds", "The latency distribution of storage hash by revision operation.";
        defragmentations: Histogram = Histogram::doubling(Duration::from_millis(100), 13)
            => "etcd_disk_backend_defrag_duration_seconds", "The latency distribution of backend defragmentation.";
    }
}

/// The duration histograms of one method.
pub(super) struct MethodDurations {
    families: RequestDurations,
    kind: &'static str,
    /// Histograms for failures and successes, created on first use.
    took: [OnceLock<Histogram>; 2],
    read: [OnceLock<Histogram>; 2],
}

impl RequestDurations {
    /// Returns the histogram of a method that etcd times separately, whatever its result.
    pub(super) fn apart(&self, path: &str) -> Option<Histogram> {
        match path {
            "/etcdserverpb.Maintenance/Hash" => Some(self.hashes.clone()),
            "/etcdserverpb.Maintenance/HashKV" => Some(self.hashes_by_revision.clone()),
            "/etcdserverpb.Maintenance/Defragment" => Some(self.defragmentations.clone()),
            _ => None,
        }
    }

    /// Returns a method's histograms; `None` if it uses neither the log nor the store, because etcd does not time it.
    pub(super) fn of(&self, path: &str) -> Option<MethodDurations> {
        Some(MethodDurations {
            families: self.clone(),
            kind: kind(path)?,
            took: Default::default(),
            read: Default::default(),
        })
    }
}

impl MethodDurations {
    /// Records a completed request.
    pub(super) fn note(&self, trace: &RequestTrace, begun: Instant, answered: Instant, is_success: bool) {
        let took = |since: Instant| answered.saturating_duration_since(since);
        let at = usize::from(is_success);
        let success = if is_success { "true" } else { "false" };
        if self.kind == "Txn" && is_success && !trace.is_logged() {
            return self.families.all.with(&[success, READONLY_TXN]).note(took(begun));
        }
        self.took[at]
            .get_or_init(|| self.families.all.with(&[success, self.kind]))
            .note(took(begun));
        if self.kind == "Range" {
            self.read[at]
                .get_or_init(|| self.families.ranges.with(&[success]))
                .note(took(trace.confirmed_at().unwrap_or(begun)));
        }
    }
}

/// Returns etcd's request type label for a method.
fn kind(path: &str) -> Option<&'static str> {
    Some(match path.strip_prefix("/etcdserverpb.")? {
        "KV/Range" => "Range",
        "KV/Put" => "Put",
        "KV/DeleteRange" => "DeleteRange",
        "KV/Txn" => "Txn",
        "KV/Compact" => "Compaction",
        "Lease/LeaseGrant" => "LeaseGrant",
        "Lease/LeaseRevoke" => "LeaseRevoke",
        "Maintenance/Alarm" => "Alarm",
        "Auth/Authenticate" => "Authenticate",
        "Auth/AuthEnable" => "AuthEnable",
        "Auth/AuthDisable" => "AuthDisable",
        "Auth/AuthStatus" => "AuthStatus",
        "Auth/UserAdd" => "AuthUserAdd",
        "Auth/UserGet" => "AuthUserGet",
        "Auth/UserList" => "AuthUserList",
        "Auth/UserDelete" => "AuthUserDelete",
        "Auth/UserChangePassword" => "AuthUserChangePassword",
        "Auth/UserGrantRole" => "AuthUserGrantRole",
        "Auth/UserRevokeRole" => "AuthUserRevokeRole",
        "Auth/RoleAdd" => "AuthRoleAdd",
        "Auth/RoleGet" => "AuthRoleGet",
        "Auth/RoleList" => "AuthRoleList",
        "Auth/RoleDelete" => "AuthRoleDelete",
        "Auth/RoleGrantPermission" => "AuthRoleGrantPermission",
        "Auth/RoleRevokePermission" => "AuthRoleRevokePermission",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slow::request_trace::{confirmed, decided, followed};
    use almadia_command::LogIndex;

    /// The type labels match etcd's. Read time starts after the read barrier.
    #[tokio::test(start_paused = true)]
    async fn requests_are_labelled_by_type_and_outcome() {
        let requests = RequestDurations::default();
        let begun = Instant::now();
        let (_, trace) = followed(async {
            tokio::time::advance(Duration::from_secs(2)).await;
            confirmed(begun);
        })
        .await;
        tokio::time::advance(Duration::from_secs(1)).await;
        let note = |path: &str, trace: &RequestTrace, is_success| {
            let timed = requests.of(path).unwrap();
            timed.note(trace, begun, Instant::now(), is_success);
        };
        note("/etcdserverpb.KV/Range", &trace, true);
        note("/etcdserverpb.KV/Txn", &trace, true);
        note("/etcdserverpb.KV/Txn", &trace, false);
        let (_, trace) = followed(async { decided(LogIndex(7)) }).await;
        note("/etcdserverpb.KV/Txn", &trace, true);
        let sum = |kind, success| {
            let counted = requests.all.with(&[success, kind]).read();
            (counted.count(), counted.sum)
        };
        assert_eq!(sum("Range", "true"), (1, 3.0));
        assert_eq!(sum(READONLY_TXN, "true"), (1, 3.0));
        assert_eq!((sum("Txn", "true"), sum("Txn", "false")), ((1, 3.0), (1, 3.0)));
        assert_eq!(requests.ranges.with(&["true"]).read().sum, 1.0);
        assert!(requests.of("/etcdserverpb.Cluster/MemberList").is_none());
    }
}
