//! Finds the uninstall of a Helm release whose records are encrypted, by its effects.
//!
//! Helm writes the last record before each hook, before it deletes the objects, and to keep the history. The changes
//! after each write show which of these it was.

use std::collections::BTreeSet;

use almadia_client::error::CommandError;
use almadia_kube::{Metadata, NAMESPACES, ObjectKey};
use bytes::Bytes;
use serde_json::Value;

use super::content::text;
use super::deletion::{ObjectPhase, ObjectWrite};
use super::helm::{HelmRelease, ReleaseRole};
use super::inventory::Entry;
use super::planner::Planner;
use super::undo_point::UndoPointFinder;
use crate::installation::{Installation, registry};
use crate::kube::scan::{ChangeAction, ChangeScan};
use crate::kube::selector::ChangeSelector;
use crate::source::HistorySource;
use crate::undo::revisions::{RevisionInterval, query};

/// Maximum number of revisions read after a write of the record. Helm acts at once, so later ones are not its work.
const STEP_REVISIONS_MAX: i64 = 20_000;
/// Helm writes a record at least twice to deploy it.
const DEPLOYED_VERSION_MIN: i64 = 2;

pub(super) struct InferredUninstall {
    /// The index of its first write of the record.
    pub start: usize,
    /// The encrypted objects that were deleted with the readable ones, in the same namespaces.
    encrypted: Vec<Bytes>,
}

/// What followed a write of the record.
#[derive(Default)]
struct HelmStep {
    has_pre_delete_hook: bool,
    has_deletions: bool,
    /// Whether an upgrade or the deletion of the namespace explains the changes.
    is_other_work: bool,
    encrypted: Vec<Bytes>,
}

/// The events for which the object is a hook, separated by commas.
pub(crate) fn hook_events(object: &Value) -> &str {
    text(&object["metadata"]["annotations"]["helm.sh/hook"])
}

/// Adds the encrypted objects of the release to the plan. If the history does not show them, the plan fails for them.
pub(super) async fn select_encrypted(finder: &UndoPointFinder<'_>, planner: &mut Planner) {
    if let Some(record) = planner.goal.named_key().and_then(|key| planner.earlier.get(key))
        && let Some(role) = &record.release
        && planner.earlier.iter().any(Entry::is_encrypted)
        && let Ok(writes) = finder.writes(&record.key).await
        && let Ok(Some(found)) = infer(finder, &role.release, &writes).await
    {
        planner.add_encrypted_dependents(found.encrypted);
    }
}

/// Searches the writes of the release's last record, newest first.
pub(super) async fn infer(
    finder: &UndoPointFinder<'_>,
    release: &HelmRelease,
    writes: &[ObjectWrite],
) -> Result<Option<InferredUninstall>, CommandError> {
    let (live, layout) = (HistorySource::Live(finder.cluster), &finder.request.layout);
    let mut found = None::<InferredUninstall>;
    for (start, (write, next)) in writes.iter().zip(writes.iter().skip(1)).enumerate().rev() {
        if write.version <= DEPLOYED_VERSION_MIN {
            break;
        }
        let revisions = write.revision + 1..=next.revision.min(write.revision + STEP_REVISIONS_MAX);
        let is_archived = finder.source.archive_end() >= Some(*revisions.end());
        let step = read_step(
            if is_archived { finder.source } else { &live },
            layout,
            release,
            revisions,
        )
        .await?;
        let is_only_write = write.version == DEPLOYED_VERSION_MIN + 1 && next.phase == ObjectPhase::Removed;
        match &mut found {
            Some(found) if step.has_pre_delete_hook => found.start = start,
            Some(_) => break,
            None if step.is_other_work => break,
            None if step.has_deletions || is_only_write => {
                found = Some(InferredUninstall {
                    start,
                    encrypted: step.encrypted,
                });
            }
            None => {}
        }
    }
    Ok(found)
}

async fn read_step(
    source: &HistorySource<'_>,
    layout: &Installation,
    release: &HelmRelease,
    revisions: RevisionInterval,
) -> Result<HelmStep, CommandError> {
    let (end, selector) = (
        *revisions.end(),
        &ChangeSelector::new(query(&registry(layout), revisions)),
    );
    let scan = ChangeScan {
        layout,
        selector,
        is_deletions_only: false,
    };
    let (mut step, mut namespaces) = (HelmStep::default(), BTreeSet::from([release.namespace.clone()]));
    for mut log in scan.run(source).await?.complete()? {
        for at in 0..log.changes.len() {
            let (metadata, content, change) = (
                Metadata::parse(&log.value(at)?),
                log.object(at)?,
                &log.changes[at],
            );
            let (object, is_deletion) = (change.object(layout), change.action == ChangeAction::Deleted);
            step.has_pre_delete_hook |= !is_deletion && hook_events(&content).contains("pre-delete");
            match ReleaseRole::of(object, metadata.as_ref().ok()) {
                _ if !change.is_selected => {}
                None if object == ObjectKey::new(NAMESPACES, None, &release.namespace) => {
                    step.is_other_work |= is_deletion
                }
                None if is_deletion && metadata.is_err() => step.encrypted.push(change.key.clone().into()),
                Some(role) if role.release != *release => {}
                // An upgrade marks the previous record as superseded.
                Some(role) if role.record.is_some() => {
                    step.is_other_work |= !is_deletion && change.revision < end
                }
                Some(_) if is_deletion => {
                    step.has_deletions = true;
                    namespaces.extend(object.namespace.map(str::to_owned));
                }
                _ => {}
            }
        }
    }
    step.encrypted.retain(|key| {
        layout
            .parse(key)
            .and_then(|key| key.namespace)
            .is_none_or(|name| namespaces.contains(name))
    });
    Ok(step)
}
