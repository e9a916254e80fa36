//! Finds the dependents and required parents of an object.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

use super::helm;
use super::inventory::Inventory;

type Edges<'a> = HashMap<&'a Bytes, Vec<&'a Bytes>>;

/// The ownership graph of an inventory. A parent is an owner, a namespace or a CustomResourceDefinition.
#[derive(Default)]
pub(super) struct OwnerGraph<'a> {
    owners: Edges<'a>,
    parents: Edges<'a>,
    children: Edges<'a>,
}

impl<'a> OwnerGraph<'a> {
    /// Builds the graph, ignoring references to objects that are not in `state`. The objects of a Helm release that
    /// are missing in `later` count as dependents of its last record.
    pub fn new(state: &'a Inventory, later: &Inventory) -> Self {
        let by_uid: HashMap<_, _> = state
            .iter()
            .filter_map(|entry| Some((entry.uid()?, &entry.key)))
            .collect();
        let (mut graph, records) = (Self::default(), helm::last_records(state));
        for entry in state.iter() {
            let owners = Vec::from_iter(
                entry
                    .owners()
                    .iter()
                    .filter_map(|owner| by_uid.get(&*owner.uid).copied())
                    .chain(entry.implicit_owner.iter().filter(|key| state.get(key).is_some())),
            );
            let containers = entry.containers.iter().filter(|key| state.get(key).is_some());
            for parent in containers.chain(owners.iter().copied()) {
                graph.parents.entry(&entry.key).or_default().push(parent);
                graph.children.entry(parent).or_default().push(&entry.key);
            }
            graph.owners.insert(&entry.key, owners);
            if let Some(record) = entry.release.as_ref().and_then(|role| records.get(&role.release))
                && !later.is_intact(&entry.key)
            {
                graph.children.entry(&record.key).or_default().push(&entry.key);
            }
        }
        graph
    }

    /// Returns `keys` and all their transitive dependents.
    pub fn with_dependents(&self, keys: impl IntoIterator<Item = Bytes>) -> BTreeSet<Bytes> {
        reach(&self.children, keys, |_| true)
    }

    /// Selects the objects to undo for `root`: its parents that are missing in `later`, and the dependents of `root`
    /// and of its missing owners.
    pub fn select(&self, root: &Bytes, later: &Inventory, has_dependents: bool) -> BTreeSet<Bytes> {
        let climb = |edges| reach(edges, [root.clone()], |key| !later.is_intact(key));
        let mut selected = climb(&self.parents);
        if has_dependents {
            selected.extend(self.with_dependents(climb(&self.owners)));
        }
        selected
    }
}

fn reach(
    edges: &Edges<'_>,
    from: impl IntoIterator<Item = Bytes>,
    may_enter: impl Fn(&Bytes) -> bool,
) -> BTreeSet<Bytes> {
    let (mut pending, mut reached) = (Vec::from_iter(from), BTreeSet::new());
    while let Some(key) = pending.pop() {
        if reached.insert(key.clone()) {
            pending.extend(
                edges
                    .get(&key)
                    .into_iter()
                    .flatten()
                    .copied()
                    .filter(|key| may_enter(key))
                    .cloned(),
            );
        }
    }
    reached
}
