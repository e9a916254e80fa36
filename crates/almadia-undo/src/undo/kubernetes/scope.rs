//! Decides which objects a plan reads.

use std::collections::BTreeSet;

use almadia_archive::key_range::contains;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_kube::{Kind, NAMESPACES, ObjectKey, OwnerReference};
use almadia_proto::etcdserverpb::RangeRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use bytes::Bytes;

use super::inventory::{Entry, SERVICES};
use crate::installation::Installation;
use crate::source::selection::without;

/// The most numerous resources. Their owners are almost always in their own namespace, or are Nodes.
const WORKLOAD_RESOURCES: [&str; 5] = [
    "cilium.io/ciliumendpoints",
    "controllerrevisions",
    "endpointslices",
    "pods",
    "replicasets",
];
const NODE_RESOURCES: [&str; 3] = ["cilium.io/ciliumnodes", "csinodes", "minions"];

/// In a cluster with more pods, those resources are read only where the selected objects lead to them.
const SMALL_CLUSTER_PODS_MAX: i64 = 500;
const NOT_SEARCHED: &str = "In a cluster of this size, dependent pods and ReplicaSets are looked for only in the \
    namespaces of the plan's other objects.";

/// The objects that a plan considers: all cluster-scoped objects, and those in the selected namespaces.
#[derive(Clone)]
pub(super) struct ObjectScope {
    pub layout: Installation,
    /// All keys of the API server, or the part of them that the user may read.
    pub range: KeyRange,
    /// The namespaces, or `None` for all.
    pub namespaces: Option<BTreeSet<String>>,
    /// Whether the Services of all namespaces are included, to see which addresses are in use.
    pub has_all_services: bool,
    /// A further limit, in a large cluster.
    pub bulk: Option<BulkScope>,
}

/// The part of the most numerous resources that a plan reads.
#[derive(Clone, Default)]
pub(super) struct BulkScope {
    namespaces: BTreeSet<String>,
    has_nodes: bool,
}

impl ObjectScope {
    /// Creates a scope that the selected objects then [widen](Self::widen).
    pub fn new(layout: Installation, range: KeyRange, namespaces: Option<BTreeSet<String>>) -> Self {
        Self {
            layout,
            range,
            namespaces,
            has_all_services: false,
            bulk: None,
        }
    }

    /// Whether the user may read all objects, so that a missing one is known not to exist.
    pub fn is_unrestricted(&self) -> bool {
        self.range == super::registry(&self.layout)
    }

    /// The key of an object.
    pub fn key(&self, resource: &str, namespace: Option<&str>, name: &str) -> Bytes {
        self.layout.key(ObjectKey::new(resource, namespace, name)).into()
    }

    /// Limits the scope if the cluster is large.
    pub async fn fit_to(&mut self, cluster: &Cluster) -> Result<(), CommandError> {
        let KeyRange { key, end: range_end } = prefix_range(self.layout.directory("pods").as_bytes());
        let request = RangeRequest {
            key,
            range_end,
            count_only: true,
            ..RangeRequest::default()
        };
        if self.is_unrestricted() {
            let pods = cluster.ask(RetryPolicy::Freely, request, KvClient::range).await?;
            self.bulk = (pods.into_inner().count > SMALL_CLUSTER_PODS_MAX).then(BulkScope::default);
        }
        Ok(())
    }

    /// Says which possible dependents are not read.
    pub fn caveat(&self) -> Option<&'static str> {
        (self.bulk.is_some() && self.namespaces.is_none()).then_some(NOT_SEARCHED)
    }

    /// Whether the key is that of an object in the scope.
    pub fn includes(&self, key: &[u8]) -> bool {
        let object = self.layout.parse(key).filter(|_| contains(&self.range, key));
        object.is_some_and(|object| self.includes_directory(object.resource, object.namespace))
    }

    /// Whether the owner would have been read if it existed.
    pub fn includes_owner(&self, entry: &Entry, owner: &OwnerReference) -> bool {
        super::built_in_kind(owner).is_none_or(|kind| {
            self.includes_directory(
                &kind.resource,
                entry.namespace.as_deref().filter(|_| kind.is_namespaced),
            )
        })
    }

    fn includes_directory(&self, resource: &str, namespace: Option<&str>) -> bool {
        !self.omits(resource)
            && namespace
                .zip(self.namespaces_of(resource))
                .is_none_or(|(own, all)| all.contains(own))
    }

    fn omits(&self, resource: &str) -> bool {
        // Events describe what happened to objects that no longer run, and expire within an hour.
        resource == "events"
            || NODE_RESOURCES.contains(&resource) && self.bulk.as_ref().is_some_and(|bulk| !bulk.has_nodes)
    }

    fn namespaces_of(&self, resource: &str) -> Option<&BTreeSet<String>> {
        match &self.bulk {
            _ if resource == SERVICES && self.has_all_services => None,
            Some(bulk) if WORKLOAD_RESOURCES.contains(&resource) => Some(&bulk.namespaces),
            _ => self.namespaces.as_ref(),
        }
    }

    /// Returns ascending ranges that contain the scope, or none if it is restricted. They include all custom
    /// resources, whose directories are unknown.
    pub fn ranges(&self) -> Vec<KeyRange> {
        if !self.is_unrestricted() {
            return Vec::new();
        }
        let namespaced = Kind::built_in()
            .iter()
            .filter(|kind| kind.is_namespaced)
            .map(|kind| &*kind.resource);
        let omitted = NODE_RESOURCES.into_iter().filter(|resource| self.omits(resource));
        let (mut holes, mut ranges) = (Vec::new(), Vec::new());
        for resource in BTreeSet::from_iter(namespaced.chain(WORKLOAD_RESOURCES).chain(omitted)) {
            let directory = self.layout.directory(resource);
            match self.namespaces_of(resource) {
                _ if self.omits(resource) => {}
                Some(names) => ranges.extend(
                    names
                        .iter()
                        .map(|name| prefix_range(format!("{directory}{name}/").as_bytes())),
                ),
                None => continue,
            }
            holes.push(directory);
        }
        holes.sort();
        ranges.extend(without(&self.range, &holes));
        ranges.sort_by(|one, other| one.key.cmp(&other.key));
        ranges
    }

    /// Adds the places in which the objects can have dependents. Returns whether the scope has grown.
    pub fn widen<'a>(&mut self, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
        let mut has_grown = false;
        for object in keys.into_iter().filter_map(|key| self.layout.parse(key)) {
            let namespace = object
                .namespace
                .or((object.resource == NAMESPACES).then_some(object.name));
            has_grown |= match (namespace, &mut self.namespaces) {
                (Some(namespace), Some(namespaces)) => namespaces.insert(namespace.to_owned()),
                (_, namespaces) => namespaces.take().is_some(),
            };
            // A custom resource, such as Karpenter's NodeClaim, can own a Node.
            let needs_nodes = NODE_RESOURCES.contains(&object.resource) || object.resource.contains('.');
            has_grown |= self.bulk.as_mut().is_some_and(|bulk| match namespace {
                Some(namespace) => bulk.namespaces.insert(namespace.to_owned()),
                None => needs_nodes && !std::mem::replace(&mut bulk.has_nodes, true),
            });
        }
        has_grown
    }

    /// Adds the Nodes if they own one of the objects. Returns whether the scope has grown.
    pub fn widen_to_owners<'a>(&mut self, entries: impl Iterator<Item = &'a Entry>) -> bool {
        entries
            .flat_map(Entry::owners)
            .any(|owner| owner.kind.ends_with("Node"))
            && self
                .bulk
                .as_mut()
                .is_some_and(|bulk| !std::mem::replace(&mut bulk.has_nodes, true))
    }
}
