//! Finds the prefixes of a Kubernetes cluster in any source.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use almadia_client::error::CommandError;
use almadia_client::internal::{DEFAULT_PREFIX, choose_prefix, find_prefixes, prefix_of_namespace};
use almadia_client::key_range::prefix_range;
use almadia_client::output::tell_line;
use almadia_kube::{Kind, Layout};
use almadia_proto::mvccpb::KeyValue;

use super::arguments::PREFIX_FLAG;
use super::registry;
use crate::source::{HistoryItem, HistorySource};
use crate::undo::revisions::query;

/// Returns the prefix in the first source that has any. Fails if that source has several.
pub(super) async fn find_prefix(sources: &[&HistorySource<'_>]) -> Result<String, CommandError> {
    let mut found = BTreeSet::new();
    for source in sources {
        found = match source {
            _ if !found.is_empty() => break,
            HistorySource::Live(cluster) => find_prefixes(cluster).await?,
            // That spares an archive the download of a snapshot.
            HistorySource::Archived(_) if has_default_changes(source).await => break,
            _ => scan(source).await,
        };
    }
    choose_prefix(found, PREFIX_FLAG)
}

async fn has_default_changes(source: &HistorySource<'_>) -> bool {
    let (default, mut is_found) = (Layout::new(DEFAULT_PREFIX), false);
    let mut visit = |item: HistoryItem<'_>| {
        if let HistoryItem::Revision(revision) = item {
            let mut pairs = revision.changes.iter().flat_map(|change| &change.kv);
            is_found |= pairs.any(|pair| is_built_in(&default, pair));
        }
        Ok(if is_found {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    };
    source
        .changes(&query(&registry(&default), 0..=i64::MAX), &mut visit)
        .await
        .is_ok()
        && is_found
}

/// Reads the newest state, but only up to the first object under the default prefix.
async fn scan(source: &HistorySource<'_>) -> BTreeSet<String> {
    let (default, mut found) = (Layout::new(DEFAULT_PREFIX), BTreeSet::new());
    let mut visit = |pair: &KeyValue| {
        if is_built_in(&default, pair) {
            found = [DEFAULT_PREFIX.to_owned()].into();
            return Err(CommandError::failed("the search is over"));
        }
        found.extend(prefix_of_namespace(pair).map(str::to_owned));
        Ok(())
    };
    let read = async {
        source
            .state(source.latest().await?, &prefix_range(b"/"), None, &mut visit)
            .await
    };
    // The command may not need the part that is unreadable, and otherwise reports it.
    if read.await.is_err() && !found.contains(DEFAULT_PREFIX) {
        tell_line(&format!(
            "almadia: failed to search the {} for Kubernetes; give {PREFIX_FLAG} unless it is under /registry",
            source.name()
        ));
        found.clear();
    }
    found
}

fn is_built_in(layout: &Layout, pair: &KeyValue) -> bool {
    layout.parse(&pair.key).is_some_and(|object| {
        Kind::built_in()
            .iter()
            .any(|kind| kind.resource == object.resource)
    })
}
