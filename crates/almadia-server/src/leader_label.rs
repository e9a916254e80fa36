//! Labels this member's pod while it is the leader (`--leader-label`).
//!
//! The label is a routing hint for Services, and nothing blocks on it. While the API is unreachable, the label stays
//! stale. Two pods may have it until the old leader notices the change and can reach the API. Clients that are routed
//! to a follower are still served.

use crate::config::ApiObject;
use crate::kubernetes::{ANSWER_MAX, ApiConnection, RbacPermission};
use almadia_member::Member;
use almadia_pacing::Backoff;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The label key. Its value is `true`.
const LEADER_LABEL: &str = "almadia/leader";

/// The RBAC permission that the pod's service account requires.
const RIGHT: RbacPermission = RbacPermission {
    verbs: "patch",
    kind: "Pod",
};

/// Polling interval for leadership changes.
const TICK: Duration = Duration::from_millis(250);

/// The minimum and maximum backoff after a failure.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Spawns a task that keeps the label up to date until dropped. It first removes any label left by an earlier process.
pub(crate) fn keep(pod: ApiObject, member: &Member) -> JoinSet<()> {
    let member = member.clone();
    // Require confirmed leadership, or a partitioned member would keep the label.
    let leads = move || member.standing().borrow().leading && member.has_leader();
    let mut task = JoinSet::new();
    task.spawn(follow(pod, leads));
    task
}

async fn follow(pod: ApiObject, leads: impl Fn() -> bool) {
    // The current label is unknown, so it is written.
    let (mut shown, mut complained) = (None, None);
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let leads = leads();
        if shown == Some(leads) {
            sleep(TICK).await;
            continue;
        }
        match label(&pod, leads).await {
            Ok(()) => {
                tracing::info!(pod = pod.name, leads, "updated the pod label {LEADER_LABEL}");
                (shown, complained) = (Some(leads), None);
                backoff.reset();
            }
            Err(reason) => {
                if complained.as_ref() != Some(&reason) {
                    let pod = &pod.name;
                    tracing::warn!(
                        pod,
                        reason,
                        "failed to update the pod's leader label (--leader-label); retrying"
                    );
                }
                // The API may have written it all the same.
                (shown, complained) = (None, Some(reason));
                sleep(backoff.advance()).await;
            }
        }
    }
}

async fn label(pod: &ApiObject, leads: bool) -> Result<(), String> {
    let path = format!("/api/v1/namespaces/{}/pods/{}", pod.namespace, pod.name);
    let value = if leads { "\"true\"" } else { "null" };
    let merge = format!("{{\"metadata\":{{\"labels\":{{\"{LEADER_LABEL}\":{value}}}}}}}");
    let mut patched = ApiConnection::patch(pod, RIGHT, &path, merge).await?;
    let read = timeout(ANSWER_MAX, patched.whole()).await;
    read.map_err(|_| "the Kubernetes API request timed out".to_owned())?
        .map(drop)
}

#[cfg(test)]
mod tests;
