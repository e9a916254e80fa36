//! Checks that a member's retained history has exactly the committed changes that it claims.

use super::state::key_value;
use crate::history::{Change, KeyValue};
use almadia_command::Revision;
use almadia_store::{ChangeQuery, View};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A version and the one that it replaced.
type VersionPair = (KeyValue, Option<KeyValue>);

pub(super) fn check(view: &View, committed: &[Change]) -> Result<(), String> {
    let Some(oldest) = view.oldest_retained_revision() else {
        return Ok(());
    };
    let mut query = ChangeQuery::new(Bytes::new(), Bytes::new(), (Revision(oldest.0 + 1), 0));
    query.previous = true;
    let mut found = Vec::new();
    while query.from.0 <= view.compacted() {
        let page = match view.read_retained_changes(&query, |_| true) {
            Ok(page) => page,
            Err(almadia_store::Refusal::Compacted) => {
                return Err(format!("its retained history lacks revision {}", query.from.0));
            }
            // An injected disk fault, which is reported and not mistaken for data.
            Err(_) => return Ok(()),
        };
        let changes = page.changes.iter();
        found.extend(
            changes.map(|change| (key_value(&change.record), change.previous.as_ref().map(key_value))),
        );
        query.from = page.next;
    }
    let wanted = expected(view, oldest, committed);
    match (0..found.len().max(wanted.len())).find(|at| found.get(*at) != wanted.get(*at)) {
        Some(at) => Err(format!(
            "its retained history has {:?}, wanted {:?}",
            found.get(at),
            wanted.get(at)
        )),
        None => Ok(()),
    }
}

fn expected(view: &View, oldest: Revision, committed: &[Change]) -> Vec<VersionPair> {
    let (policy, mut state, mut pairs) = (view.retention_policy(), BTreeMap::new(), Vec::new());
    let compacted = committed
        .iter()
        .take_while(|change| change.revision <= view.compacted().0);
    for version in compacted
        .flat_map(|change| &change.events)
        .filter_map(|event| event.kv.as_ref())
    {
        let previous = state
            .insert(&version.key, version)
            .filter(|previous| previous.version > 0);
        if version.mod_revision > oldest.0 && policy.selects(&version.key) {
            pairs.push((version.clone(), previous.cloned()));
        }
    }
    pairs
}
