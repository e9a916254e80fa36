//! Reports Kubernetes objects that are not retained, and a member that lacks retained history.

use crate::facts::ClusterState;
use crate::finding::Finding;
use crate::finding::Severity::{Note, Warning};

pub(super) fn unretained(cluster: &ClusterState<'_>) -> Option<Finding> {
    let status = cluster
        .facts
        .retention
        .as_ref()
        .filter(|status| !status.unretained_prefixes.is_empty())?;
    let prefixes = status
        .unretained_prefixes
        .iter()
        .map(|prefix| prefix.escape_ascii().to_string());
    let message = format!(
        "the Kubernetes objects under {} are not retained, so undo ends at the last compaction",
        Vec::from_iter(prefixes).join(", ")
    );
    let finding = Finding::new(Warning, "history_not_retained", message);
    Some(match status.policy.as_ref()?.duration_ms {
        0 => finding.advise("once all members run this release, retain them, or decline that with a duration of 0").run("retention set --duration 24h"),
        _ => finding.advise("list them with 'retention set --prefix', or decline that with --exclude-prefix; either erases the history so far").run("retention status"),
    })
}

pub(super) fn incomplete(cluster: &ClusterState<'_>) -> Option<Finding> {
    let message =
        "a member's retained history is incomplete; replace no other member until it has copied the rest";
    (cluster.facts.retention.as_ref()?.is_incomplete)
        .then(|| Finding::new(Note, "history_incomplete", message))
}
