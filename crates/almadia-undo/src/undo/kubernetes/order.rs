//! Decides in which order objects are written.
//!
//! The garbage collector deletes a dependent that appears before its owner. A controller replaces a dependent that
//! appears after its owner, perhaps with a new password. So an owner and its direct dependents share a transaction.

use std::collections::HashMap;

use bytes::Bytes;

use super::inventory::{Entry, SERVICES, VOLUMES, is_container};

/// An object's position in the plan. The sort order is the write order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlanPosition {
    pub stage: u32,
    /// Objects of one group share a transaction.
    pub group: u64,
    /// The order within the group.
    rank: (u32, u32),
}

/// The stage for namespaces, CRDs and their owners. Stage 0 is reserved for steps that free space.
const CONTAINER_STAGE: u32 = 1;
/// The stage for pod prerequisites: policies, service accounts, configuration and volume claims.
const CONFIGURATION_STAGE: u32 = 2;
const SERVICE_STAGE: u32 = 3;
const CUSTOM_STAGE: u32 = 4;
const WORKLOAD_STAGE: u32 = 5;
/// The first stage for indirect dependents of a top-level owner.
const DEPENDENT_STAGE: u32 = 6;
/// Maximum ownership depth, which guards against cycles. Deeper objects share the last transaction.
const DEPTH_MAX: u32 = 16;

/// Computes each object's position in the plan.
pub(super) fn place(objects: &[&Entry], keys_by_uid: &HashMap<String, Bytes>) -> Vec<PlanPosition> {
    let indexes: HashMap<_, _> = objects.iter().map(|entry| &entry.key).zip(0..).collect();
    let owners_of = |entry: &&Entry| -> Vec<usize> {
        entry
            .owners()
            .iter()
            .filter_map(|owner| keys_by_uid.get(&owner.uid))
            .chain(&entry.implicit_owner)
            .filter_map(|key| indexes.get(key).copied())
            .collect()
    };
    let mut owners = Vec::from_iter(objects.iter().map(owners_of));
    let mut stages = Vec::from_iter(objects.iter().copied().map(own_stage));
    let mut pending = Vec::from_iter((0..objects.len()).filter(|at| stages[*at] == CONTAINER_STAGE));
    while let Some(at) = pending.pop() {
        let is_new =
            |owner: &&usize| std::mem::replace(&mut stages[**owner], CONTAINER_STAGE) != CONTAINER_STAGE;
        pending.extend(owners[at].iter().filter(is_new));
    }
    // An owner in the first stage precedes the other stages anyway.
    for (list, stage) in owners.iter_mut().zip(&stages) {
        list.retain(|owner| *stage == CONTAINER_STAGE || stages[*owner] != CONTAINER_STAGE);
    }
    let mut depths = vec![0; objects.len()];
    for _ in 0..DEPTH_MAX {
        for (at, list) in owners.iter().enumerate() {
            depths[at] = list
                .iter()
                .map(|owner| DEPTH_MAX.min(depths[*owner] + 1))
                .max()
                .unwrap_or(0);
        }
    }
    // The top-level owner whose transaction an object joins; `None` if the object follows later.
    let head = |at: usize| match (depths[at], &owners[at][..]) {
        (0, _) => Some(at),
        (1, [owner]) => Some(*owner),
        _ => None,
    };
    for (at, head) in (0..objects.len()).filter_map(|at| Some((at, head(at)?))) {
        stages[head] = stages[head].max(stages[at]);
    }
    // An encrypted object shares the transaction of its possible owners, unless one of them has an owner itself: the
    // garbage collector checks an owner that it sees after its dependent, and would find the remembered UID.
    let is_owned_custom = |entry: &&Entry| entry.resource.contains('.') && !entry.owners().is_empty();
    let is_joined = objects.iter().copied().any(has_hidden_owner) && !objects.iter().any(is_owned_custom);
    let placement = |at: usize| {
        let (stage, group) = match head(at) {
            _ if stages[at] == CONTAINER_STAGE => (CONTAINER_STAGE, 0),
            Some(head) => (stages[head], head as u64 + 1),
            None => (
                DEPENDENT_STAGE + depths[at],
                if depths[at] == DEPTH_MAX { 0 } else { at as u64 + 1 },
            ),
        };
        let rank = (stage + u32::from(objects[at].is_automatic()), depths[at]);
        match is_joined && stage >= CUSTOM_STAGE && head(at).is_some() {
            true => PlanPosition {
                stage: CUSTOM_STAGE,
                group: 0,
                rank,
            },
            false => PlanPosition { stage, group, rank },
        }
    };
    (0..objects.len()).map(placement).collect()
}

/// Whether the object may have an owner that cannot be read.
fn has_hidden_owner(entry: &Entry) -> bool {
    let usually_owned = [
        "replicasets",
        "controllerrevisions",
        "jobs",
        "endpointslices",
        "secrets",
        "configmaps",
    ];
    entry.is_encrypted() && usually_owned.contains(&&*entry.resource) && !entry.is_automatic()
}

fn own_stage(entry: &Entry) -> u32 {
    match &*entry.resource {
        resource if is_container(resource) || entry.is_automatic() => CONTAINER_STAGE,
        _ if has_hidden_owner(entry) => DEPENDENT_STAGE + DEPTH_MAX + 1,
        // A volume that appears before its claim is released, and may be erased.
        SERVICES | "ingress" | VOLUMES => SERVICE_STAGE,
        // "controllers" are ReplicationControllers.
        "deployments" | "statefulsets" | "daemonsets" | "replicasets" | "controllers" | "cronjobs"
        | "jobs" | "pods" => WORKLOAD_STAGE,
        resource if resource.contains('.') => CUSTOM_STAGE,
        _ => CONFIGURATION_STAGE,
    }
}
