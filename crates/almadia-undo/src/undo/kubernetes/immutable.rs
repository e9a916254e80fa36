//! Lists the fields of built-in kinds that the API server lets no update change.
//!
//! The source is the `Validate…Update` functions in <https://github.com/kubernetes/kubernetes/tree/v1.35.0/pkg/apis>. A
//! field that may change only in one direction, or only through a subresource, counts as immutable.

use serde_json::Value;

use super::inventory::Entry;
use {ImmutableWhen::*, OnDifference::*};

/// What a revert does if the earlier version differs in the field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDifference {
    /// Keeps the current value, on which no other field depends.
    Keep,
    /// Writes nothing. A mixture of both versions could be invalid, or give the earlier subjects the current role.
    Refuse,
}

#[derive(Clone, Copy)]
enum ImmutableWhen {
    Always,
    /// The current version has the field.
    Set,
    /// Both versions have the field.
    BothSet,
    /// The current version has `immutable: true`.
    Sealed,
    LoadBalancer,
    NotIndexed,
    /// A Job is not suspended, or has started.
    Running,
}

/// Kinds and their fields. `-` exempts a field from the others in its row, and `*` stands for every item of a list.
#[rustfmt::skip]
const FIELDS: &[(&str, OnDifference, ImmutableWhen, &str)] = &[
    ("CertificateSigningRequest IPAddress PodCertificateRequest ResourceClaim ResourceClaimTemplate ServiceCIDR \
      StorageVersionMigration VolumeAttachment Workload", Refuse, Always, "spec"),
    ("ClusterRoleBinding RoleBinding", Refuse, Always, "roleRef"),
    ("ClusterTrustBundle", Refuse, Always, "spec.signerName"),
    ("ConfigMap Secret", Refuse, Sealed, "data binaryData"),
    ("ConfigMap Secret", Keep, Sealed, "immutable"),
    ("ControllerRevision", Refuse, Always, "data"),
    ("CSIDriver", Refuse, Always, "spec.attachRequired spec.volumeLifecycleModes"),
    ("CSINode", Keep, Set, "spec.drivers"),
    ("CSIStorageCapacity", Refuse, Always, "nodeTopology storageClassName"),
    ("CustomResourceDefinition", Refuse, Always, "spec.scope spec.names.kind"),
    ("DaemonSet Deployment Job ReplicaSet StatefulSet", Refuse, Always, "spec.selector"),
    ("EndpointSlice", Refuse, Always, "addressType"),
    ("IngressClass", Refuse, Always, "spec.controller"),
    ("Job", Refuse, Always, "spec.completionMode spec.podFailurePolicy spec.backoffLimitPerIndex spec.managedBy \
      spec.successPolicy spec.template.spec -spec.template.spec.nodeSelector -spec.template.spec.tolerations \
      -spec.template.spec.schedulingGates -spec.template.spec.affinity.nodeAffinity"),
    ("Job", Refuse, NotIndexed, "spec.completions"),
    ("Job", Refuse, Running, "spec.template"),
    ("LeaseCandidate", Refuse, Always, "spec.leaseName"),
    // Even if they are empty: the earlier values may be those of another machine.
    ("Node", Keep, Always, "spec.podCIDR spec.podCIDRs spec.providerID spec.externalID"),
    ("PersistentVolume", Refuse, Always, "spec -spec.accessModes -spec.capacity -spec.claimRef -spec.mountOptions \
      -spec.nodeAffinity -spec.persistentVolumeReclaimPolicy -spec.storageClassName -spec.volumeAttributesClassName"),
    ("PersistentVolume", Keep, Set, "spec.nodeAffinity spec.volumeAttributesClassName"),
    ("PersistentVolumeClaim", Refuse, BothSet, "spec.volumeName spec.storageClassName"),
    ("PersistentVolumeClaim", Refuse, Always, "metadata.annotations.volume.beta.kubernetes.io/storage-class \
      spec.accessModes spec.selector spec.volumeMode"),
    ("PersistentVolumeClaim", Keep, Always, "spec.resources spec.dataSource spec.dataSourceRef \
      spec.volumeAttributesClassName"),
    ("PersistentVolumeClaim", Keep, Set, "spec.storageClassName"),
    ("Pod", Refuse, Always, "spec -spec.containers.*.image -spec.initContainers.*.image -spec.tolerations \
      -spec.activeDeadlineSeconds -spec.schedulingGates -spec.ephemeralContainers"),
    ("Pod", Keep, Always, "spec.tolerations spec.activeDeadlineSeconds spec.schedulingGates spec.ephemeralContainers"),
    ("PriorityClass", Keep, Always, "value preemptionPolicy"),
    ("ResourceQuota", Refuse, Always, "spec.scopes"),
    ("ResourceSlice", Refuse, Always, "spec.driver spec.nodeName spec.pool.name"),
    ("RuntimeClass", Refuse, Always, "handler"),
    ("Secret", Refuse, Always, "type"),
    ("Service", Refuse, Set, "spec.clusterIP"),
    ("Service", Refuse, BothSet, "spec.clusterIPs.1 spec.healthCheckNodePort"),
    ("Service", Refuse, LoadBalancer, "spec.loadBalancerClass"),
    ("StatefulSet", Refuse, Always, "spec.volumeClaimTemplates"),
    ("StatefulSet", Keep, Always, "spec.serviceName spec.podManagementPolicy"),
    ("StorageClass", Refuse, Always, "provisioner parameters reclaimPolicy volumeBindingMode"),
    ("VolumeAttributesClass", Refuse, Always, "driverName parameters"),
];

/// Returns the immutable fields with this treatment in which the earlier and the current version differ.
pub(super) fn differences(
    entry: &Entry,
    versions: &[Value; 2],
    treatment: OnDifference,
) -> Vec<&'static str> {
    let Some(kind) = entry.built_in_kind() else {
        return Vec::new();
    };
    let rows = FIELDS
        .iter()
        .filter(|row| row.1 == treatment && row.0.split(' ').any(|name| name == kind.kind));
    let (current, mut found) = (&versions[1], Vec::new());
    for (_, _, when, fields) in rows {
        let exempt = Vec::from_iter(fields.split(' ').filter_map(|field| field.strip_prefix('-')));
        let compared = without(versions.clone(), &exempt);
        found.extend(fields.split(' ').filter(|field| {
            let [old, new] = compared.each_ref().map(|object| get(object, &path(field)));
            old != new
                && match when {
                    Always => true,
                    Set => !new.is_null(),
                    BothSet => !old.is_null() && !new.is_null(),
                    Sealed => current["immutable"] == true,
                    LoadBalancer => versions
                        .iter()
                        .all(|service| service["spec"]["type"] == "LoadBalancer"),
                    NotIndexed => current["spec"]["completionMode"] != "Indexed",
                    Running => {
                        current["spec"]["suspend"] != true || !current["status"]["startTime"].is_null()
                    }
                }
        }));
    }
    found
}

/// Removes the fields from both versions.
pub(super) fn without(mut versions: [Value; 2], fields: &[&str]) -> [Value; 2] {
    for object in &mut versions {
        fields.iter().for_each(|field| remove(object, &path(field)));
    }
    versions
}

/// Splits a field into JSON names. The name of an annotation may contain dots.
pub(super) fn path(field: &str) -> Vec<&str> {
    field
        .splitn(
            if field.starts_with("metadata.") {
                3
            } else {
                usize::MAX
            },
            '.',
        )
        .collect()
}

fn get<'a>(object: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(object, |parent, name| {
        name.parse().map_or(&parent[name], |index: usize| &parent[index])
    })
}

fn remove(value: &mut Value, path: &[&str]) {
    match (value, path) {
        (Value::Array(items), ["*", rest @ ..]) => items.iter_mut().for_each(|item| remove(item, rest)),
        (Value::Object(fields), [name]) => drop(fields.remove(*name)),
        (Value::Object(fields), [name, rest @ ..]) => fields
            .get_mut(*name)
            .into_iter()
            .for_each(|child| remove(child, rest)),
        _ => {}
    }
}
