//! Refuses an undo that involves resources which the API server keeps in another store.
//!
//! `--etcd-servers-overrides` is visible only if the API server runs as a pod. Otherwise, a resource counts as moved
//! if other objects prove that it has objects, but this store has neither one of them nor any history of one.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::prefix_range;
use almadia_kube::NAMESPACES;

use super::UndoTarget;
use super::content::{field, items, text};
use super::inventory::{CLAIMS, SERVICES, VOLUMES};
use super::planner::Planner;
use crate::history::diff::printable;
use crate::source::pager::RangePager;
use crate::source::{HistoryItem, HistoryQuery, HistorySource};
use crate::undo::revisions::query;

const FLAG: &str = "--etcd-servers-overrides";
/// The resources that an undo does not restore anyway.
const HARMLESS: [&str; 2] = ["events", "leases"];
/// An object of the first resource with this field set has dependents of the second resource.
const DEPENDENTS: [(&str, &str, &str); 8] = [
    ("cronjobs", "/status/active", "jobs"),
    ("daemonsets", "/status/observedGeneration", "controllerrevisions"),
    (
        "deployments",
        "/metadata/annotations/deployment.kubernetes.io~1revision",
        "replicasets",
    ),
    ("jobs", "/status/active", "pods"),
    (CLAIMS, "/status/capacity", VOLUMES),
    ("replicasets", "/status/replicas", "pods"),
    (
        "statefulsets",
        "/status/observedGeneration",
        "controllerrevisions",
    ),
    ("statefulsets", "/status/replicas", "pods"),
];
/// An API server that creates the first object also creates objects of the other two resources.
const BOOTSTRAPPED: [(&str, &str, [&str; 2]); 2] = [
    ("flowschemas", "exempt", ["configmaps", SERVICES]),
    ("clusterroles", "system:discovery", ["roles", "rolebindings"]),
];
const NO_SECRETS: &str = "This store has no Secrets. If the API server's --etcd-servers-overrides keeps them in another \
    store, they do not come back.";

/// Fails if the plan would be incomplete. `is_broad` says that the target may have objects of any resource. Returns a
/// warning if the evidence is too weak to refuse.
pub(super) async fn check(
    cluster: &Cluster,
    planner: &Planner,
    is_broad: bool,
) -> Result<Option<&'static str>, CommandError> {
    if !planner.earlier.scope.is_unrestricted() {
        return Ok(None);
    }
    let mut moved = if is_broad {
        configured(cluster, planner).await?
    } else {
        BTreeSet::new()
    };
    let expected = expected(planner, is_broad)?;
    for resource in &expected {
        if is_absent(cluster, planner, resource).await? {
            moved.insert((*resource).to_owned());
        }
    }
    moved.retain(|resource| !HARMLESS.contains(&&**resource));
    if !moved.is_empty() {
        return Err(CommandError::failed(format!(
            "the API server appears to keep {} in another store ({FLAG}), so this undo would omit objects or drop \
             their owners, and nothing was written. Recreate the objects with 'almadia kube get' and kubectl, or add \
             --allow-partial to write what this store has",
            printable(Vec::from_iter(moved).join(", ").as_bytes())
        )));
    }
    let is_suspicious = is_broad && !expected.is_empty() && is_absent(cluster, planner, "secrets").await?;
    Ok(is_suspicious.then_some(NO_SECRETS))
}

/// Returns the resources that must have objects, judging by the selected ones.
fn expected(planner: &Planner, is_broad: bool) -> Result<BTreeSet<&'static str>, CommandError> {
    let has_dependents = matches!(&planner.goal, UndoTarget::Named(named) if named.has_dependents);
    let mut expected = BTreeSet::new();
    for entry in planner.selected.iter().filter_map(|key| planner.earlier.get(key)) {
        let object = entry.object()?;
        // Only an object that an API server has written proves anything.
        if object["metadata"]["managedFields"].is_null() {
            continue;
        }
        expected.extend(entry.namespace.as_ref().map(|_| NAMESPACES));
        expected.extend(
            entry
                .owners()
                .iter()
                .filter_map(super::built_in_kind)
                .map(|kind| &*kind.resource),
        );
        for (resource, pointer, dependents) in DEPENDENTS {
            if has_dependents
                && entry.resource == resource
                && object.pointer(pointer).is_some_and(|value| *value != 0)
            {
                expected.insert(dependents);
            }
        }
        expected.extend((is_broad && entry.is_automatic()).then_some("serviceaccounts"));
    }
    for (resource, name, others) in BOOTSTRAPPED {
        if is_broad
            && planner
                .current
                .is_intact(&planner.current.scope.key(resource, None, name))
        {
            expected.extend(others);
        }
    }
    Ok(expected)
}

/// Whether the store shows no trace of the resource.
async fn is_absent(cluster: &Cluster, planner: &Planner, resource: &str) -> Result<bool, CommandError> {
    let range = prefix_range(planner.earlier.scope.layout.directory(resource).as_bytes());
    if planner.earlier.of(resource).next().is_some()
        || RangePager::new(cluster, &range, 0, true).next().await?.is_some()
    {
        return Ok(false);
    }
    let mut is_absent = true;
    let mut visit = |item: HistoryItem<'_>| {
        is_absent &= !matches!(item, HistoryItem::Revision(revision) if !revision.changes.is_empty());
        Ok(if is_absent {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    };
    let query = HistoryQuery {
        values: false,
        ..query(&range, 0..=i64::MAX)
    };
    HistorySource::Live(cluster).changes(&query, &mut visit).await?;
    Ok(is_absent)
}

/// Returns the resources in the flag of the API server's pods, whose items have the form `GROUP/RESOURCE#SERVERS`.
async fn configured(cluster: &Cluster, planner: &Planner) -> Result<BTreeSet<String>, CommandError> {
    let pods = prefix_range(
        &planner
            .current
            .scope
            .key("pods", Some("kube-system"), "kube-apiserver-"),
    );
    let (mut pager, mut resources) = (RangePager::new(cluster, &pods, 0, false), BTreeSet::new());
    while let Some(pod) = pager.next().await? {
        let pod = planner.current.scope.layout.decrypt_pair(&pod);
        for container in items(&field(&pod.value, "/spec/containers")) {
            let words = ["command", "args"]
                .iter()
                .flat_map(|list| items(&container[list]));
            let line = Vec::from_iter(words.map(text)).join(" ");
            let values = line
                .split(FLAG)
                .skip(1)
                .filter_map(|rest| rest.split_whitespace().next());
            let names = values
                .flat_map(|value| value.split(','))
                .filter_map(|item| item.split_once('#')?.0.rsplit('/').next());
            resources.extend(names.map(str::to_owned));
        }
    }
    Ok(resources)
}
