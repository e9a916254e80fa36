//! Decides what a cluster retains while no operator has chosen.
//!
//! A member proposes the result as an ordinary change of the policy, which every release applies alike.

use almadia_command::{ClusterVersion, Range, RetentionPolicy};
use almadia_store::internal::{PolicyOrigin, policy_origin};
use almadia_store::{Record, View, prefix_end};
use bytes::Bytes;
use std::collections::VecDeque;

/// Every `--etcd-prefix` begins with it.
const ROOT: &[u8] = b"/";

/// A directory is the prefix of an API server if one of these begins with an object.
const LANDMARKS: [&str; 2] = ["namespaces/", "configmaps/"];

/// The search looks at this many entries, in all and in one directory. It misses the prefixes after them.
const ENTRIES_MAX: usize = 256;
const DIRECTORY_ENTRIES_MAX: usize = 64;

/// The search ends with this many prefixes, whose exclusions fit into a policy.
const PREFIXES_MAX: usize = 14;

/// Returns the initial policy for other prefixes: a day, without their Events and Leases.
pub fn kubernetes_policy(mut prefixes: Vec<Bytes>) -> RetentionPolicy {
    let mut policy = RetentionPolicy::initial();
    let resources = policy
        .excluded
        .iter()
        .map(|excluded| &excluded[policy.prefixes[0].len()..]);
    prefixes.sort();
    prefixes.dedup();
    let excluded = resources.flat_map(|resource| {
        prefixes
            .iter()
            .map(move |prefix| [&prefix[..], resource].concat().into())
    });
    (policy.excluded, policy.prefixes) = (excluded.collect(), prefixes);
    policy.excluded.sort();
    policy
}

/// Returns the policy to set, if any. `initial` is for a cluster in which no command has set one.
pub fn default_retention(view: &View, initial: Option<&RetentionPolicy>) -> Option<RetentionPolicy> {
    let current = view.retention_policy();
    let initial = initial.filter(|_| policy_origin(view) != PolicyOrigin::Set);
    let mut wanted = initial.unwrap_or(&current).clone();
    // Other prefixes discard the history. They therefore change only once, and then include those of later tenants.
    let has_history = view.retains_history() && view.compacted().get() > 0;
    if wanted.continues(&RetentionPolicy::initial()) && !has_history {
        let found = kubernetes_prefixes(view);
        if !found.iter().all(|prefix| wanted.selects(prefix)) {
            wanted.excluded = kubernetes_policy([found, wanted.prefixes].concat()).excluded;
            wanted.prefixes = vec![ROOT.into()];
        }
    }
    let is_possible = view.cluster_version() >= ClusterVersion::RETENTION && wanted.check().is_ok();
    (is_possible && (initial.is_some() || wanted != current)).then_some(wanted)
}

/// Returns the prefixes whose Kubernetes objects are not retained, unless an operator has decided that.
pub fn unretained_prefixes(view: &View) -> Vec<Bytes> {
    let policy = view.retention_policy();
    // An operator has probably misspelled a prefix that has no key.
    let is_unused = |prefix: &Bytes| view.keys_ever(prefix, &prefix_end(prefix)) == 0;
    let is_undecided = policy_origin(view) == PolicyOrigin::Missing
        || policy.continues(&RetentionPolicy::initial())
        || policy.is_enabled() && policy.prefixes.iter().any(is_unused);
    let is_named = |prefix: &Bytes| {
        policy
            .prefixes
            .iter()
            .chain(&policy.excluded)
            .any(|named| prefix.starts_with(named))
            || policy
                .prefixes
                .iter()
                .any(|named| named.starts_with(prefix) && !is_unused(named))
    };
    let mut found = if is_undecided {
        kubernetes_prefixes(view)
    } else {
        Vec::new()
    };
    found.retain(|prefix| !policy.is_enabled() || !is_named(prefix));
    found
}

/// Searches the directories breadth first. May block on disk I/O.
fn kubernetes_prefixes(view: &View) -> Vec<Bytes> {
    let (mut pending, mut found, mut budget) =
        (VecDeque::from([Bytes::from(ROOT)]), Vec::new(), 0..ENTRIES_MAX);
    while let Some(directory) = pending.pop_front().filter(|_| found.len() < PREFIXES_MAX) {
        let begins_with_object = |landmark: &str| {
            let start = [&directory[..], landmark.as_bytes()].concat();
            first(view, &start, &start, false).is_some_and(|record| almadia_kube::is_object(record.value()))
        };
        if LANDMARKS.into_iter().any(begins_with_object) {
            found.push(directory);
            continue;
        }
        let mut from = directory.to_vec();
        for _ in budget.by_ref().take(DIRECTORY_ENTRIES_MAX) {
            let Some(record) = first(view, &directory, &from, true) else {
                break;
            };
            from = [record.key(), &[0]].concat();
            if let Some(slash) = from[directory.len()..].iter().position(|byte| *byte == b'/') {
                let child = Bytes::copy_from_slice(&from[..=directory.len() + slash]);
                from = prefix_end(&child);
                pending.push_back(child);
            }
        }
    }
    found
}

fn first(view: &View, directory: &[u8], from: &[u8], keys_only: bool) -> Option<Record> {
    let range = Range {
        key: Bytes::copy_from_slice(from),
        range_end: prefix_end(directory).into(),
        limit: 1,
        keys_only,
        ..Range::default()
    };
    view.range_uncounted(&range).ok()?.records.pop()
}
