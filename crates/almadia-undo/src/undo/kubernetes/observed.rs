//! Separates what controllers have observed or assigned from what people have written.
//!
//! A write to such a field is not a change to undo, and a revert keeps the field's current value.

use serde_json::Value;

use super::content::{at, items, text};

/// A path of JSON names.
pub(super) type FieldPath = &'static [&'static str];

pub(super) const REPLICAS: FieldPath = &["spec", "replicas"];
pub(super) const BIND_COMPLETED: FieldPath = &["metadata", "annotations", "pv.kubernetes.io/bind-completed"];
const BOUND_BY_CONTROLLER: FieldPath = &["metadata", "annotations", "pv.kubernetes.io/bound-by-controller"];
/// The annotations that provisioning and binding add to a volume claim.
pub(super) const CLAIM_ANNOTATIONS: [FieldPath; 5] = [
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    &["metadata", "annotations", "volume.kubernetes.io/selected-node"],
    &[
        "metadata",
        "annotations",
        "volume.kubernetes.io/storage-provisioner",
    ],
    &[
        "metadata",
        "annotations",
        "volume.beta.kubernetes.io/storage-provisioner",
    ],
];
const IN_EVERY_KIND: [FieldPath; 5] = [
    // A Node that was created without fields has no `managedFields` that would name the controller.
    &["metadata", "annotations", "node.alpha.kubernetes.io/ttl"],
    &["status"],
    &["metadata", "creationTimestamp"],
    &["metadata", "finalizers"],
    &["metadata", "annotations", "deployment.kubernetes.io/revision"],
];
/// The fields that a controller sets once if they are empty.
const ASSIGNED: [(&str, FieldPath); 6] = [
    ("Node", &["spec", "podCIDR"]),
    ("Node", &["spec", "podCIDRs"]),
    ("Node", &["spec", "providerID"]),
    ("PersistentVolumeClaim", &["spec", "storageClassName"]),
    ("PersistentVolumeClaim", &["spec", "volumeName"]),
    ("Pod", &["spec", "nodeName"]),
];
/// The field managers of autoscalers. In k3s and MicroK8s, the controllers have the name of the combined binary.
const AUTOSCALERS: [&str; 4] = ["kube-controller-manager", "k3s", "kubelite", "keda"];

/// The beginnings of the taints that show the condition of a Node.
const CONDITION_TAINTS: [&str; 5] = [
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    "node.cilium.io/",
    "DeletionCandidateOfClusterAutoscaler",
    "ToBeDeletedByClusterAutoscaler",
];

/// Returns the fields that controllers have changed between two versions of an object.
pub(super) fn fields(old: &Value, new: &Value) -> Vec<FieldPath> {
    let mut paths = IN_EVERY_KIND.to_vec();
    let assigned = ASSIGNED
        .iter()
        .filter(|(kind, path)| new["kind"] == *kind && at(old, path).is_null());
    paths.extend(assigned.map(|(_, path)| path));
    match new["kind"].as_str() {
        Some("Node") if own_taints(old).eq(own_taints(new)) => paths.push(&["spec", "taints"]),
        Some("Namespace") => paths.push(&["spec", "finalizers"]),
        Some("PersistentVolumeClaim") => paths.extend(CLAIM_ANNOTATIONS),
        Some("PersistentVolume") if new["spec"]["claimRef"]["uid"].is_string() => {
            paths.extend([BOUND_BY_CONTROLLER, &["spec", "claimRef"]]);
        }
        _ => {}
    }
    if items(&new["metadata"]["managedFields"]).iter().any(is_autoscaler) {
        paths.push(REPLICAS);
    }
    paths.retain(|path| at(old, path) != at(new, path));
    paths
}

/// Whether an entry of `managedFields` shows that an autoscaler has set the replica count.
pub(super) fn is_autoscaler(entry: &Value) -> bool {
    entry["subresource"] == "scale" && AUTOSCALERS.iter().any(|name| entry["manager"] == *name)
}

/// The taints that people have set.
pub(super) fn own_taints(node: &Value) -> impl Iterator<Item = &Value> {
    items(&node["spec"]["taints"]).iter().filter(|taint| {
        let key = text(&taint["key"]);
        key == "node.kubernetes.io/out-of-service"
            || !CONDITION_TAINTS.iter().any(|start| key.starts_with(start))
    })
}
