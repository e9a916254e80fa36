//! Finds the workloads that create no pods after the deletion of their namespace was cancelled.
//!
//! A controller ignores the error with which a terminating namespace rejects a pod, and keeps waiting for that pod. It
//! stops waiting when the workload's UID changes. See `manageReplicas` and `updateRS` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/replicaset/replica_set.go>.

use almadia_kube::OwnerReference;

use super::inventory::Entry;
use super::planner::Planner;

/// The resources whose controllers start afresh after a change of the UID. "controllers" are ReplicationControllers.
const RENEWABLE: [&str; 3] = ["controllers", "daemonsets", "replicasets"];

/// The advice for Jobs, which keep their UIDs.
pub(super) const JOB_ADVICE: &str = "If a Job gets no new pod, restart kube-controller-manager: it still waits for a pod \
    that the terminating namespace has rejected.";

/// Whether the object has lost a pod to the deletion of its namespace, and still has the UID from that time.
pub(super) fn needs_new_uid(planner: &Planner, current: &Entry) -> bool {
    let is_own = |pod: &&Entry| {
        pod.owners()
            .iter()
            .any(|owner| Some(&*owner.uid) == current.uid())
    };
    RENEWABLE.contains(&&*current.resource)
        && planner.was_being_emptied(current)
// Only in a round after the cancellation are the API servers sure to admit pods again.
&& current.containers.iter().all(|key| planner.current.is_intact(key))
        && !planner.barred.contains_key(&current.key)
        && planner
            .earlier
            .of("pods")
            .filter(is_own)
            .any(|pod| !planner.current.is_intact(&pod.key))
}

/// Whether the object is a ControllerRevision of an existing workload. A controller that saw its update before the
/// workload's could create a pod for the old UID, and wait again.
pub(super) fn is_written_last(planner: &Planner, entry: &Entry) -> bool {
    let has_owner = |owner: &OwnerReference| {
        planner
            .keys_by_uid
            .get(&owner.uid)
            .is_some_and(|key| planner.current.is_intact(key))
    };
    entry.resource == "controllerrevisions" && entry.owners().iter().any(has_owner)
}
