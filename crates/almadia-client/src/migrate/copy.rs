//! Advances the target from any revision to that of a new source snapshot.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};

use almadia_command::{ImportedAuth, Revision};
use almadia_snapshot::etcd::{EtcdSnapshot, ReadError, record_of};
use almadia_store::Record;

use super::MigrationError;
use super::source::MigrationSource;
use super::target::MigrationTarget;
use crate::error::CommandError;
use crate::etcd_history::reader::HistoryReader;
use crate::key_range::prefix_range;
use crate::progress::ProgressReporter;
use crate::snapshot::spool::unreadable;

impl From<ReadError> for MigrationError {
    fn from(error: ReadError) -> Self {
        unreadable(error).into()
    }
}

/// Copies a source snapshot to the target. Returns the snapshot's users and roles, and the changes that follow.
pub(super) async fn copy_snapshot(
    source: &MigrationSource,
    target: &mut MigrationTarget,
) -> Result<(ImportedAuth, HistoryReader), MigrationError> {
    let (current, copied) = (source.revision().await?, Revision(target.revision()));
    if current < copied.0 {
        return Err(CommandError::failed(format!(
            "etcd is at revision {current}, but revision {copied} was already copied from it, so it must \
             have been restored or replaced; migrate into a new, empty cluster"
        ))
        .into());
    }
    let (later, (mut snapshot, state)) =
        HistoryReader::open_with_snapshot(source.cluster(), &prefix_range(b"")).await?;
    if state.revision.0 <= later.reached() {
        return Err(MigrationError::Outdated(
            "the snapshot came from an etcd member that is lagging behind".to_owned(),
        ));
    }
    target.restart(state.compacted.0, Some(state.auth.clone()));
    let mut sent = copied;
    if copied < state.compacted {
        sent.0 += 1;
        bridge_compaction(&mut snapshot, sent, target).await?;
    }
    let (mut progress, mut total) = (ProgressReporter::new(), snapshot.changes());
    let mut done = 0;
    for record in snapshot.records()? {
        let record = record?;
        if record.mod_revision() <= sent {
            total -= 1;
            continue;
        }
        target.push(&record).await?;
        done += 1;
        progress.show_share(done, total, || {
            format!(
                "{done} of {total} changes copied, revision {} of {}",
                target.revision(),
                state.revision
            )
        });
    }
    target.flush(state.revision.0).await?;
    Ok((state.auth, later))
}

/// Sends the target's `next` revision, with a tombstone for each key that the source may have deleted and compacted.
///
/// Such a key has no snapshot record up to `next`. As `next` is compacted, the true deletion revision is unobservable.
async fn bridge_compaction(
    snapshot: &mut EtcdSnapshot<File>,
    next: Revision,
    target: &mut MigrationTarget,
) -> Result<(), MigrationError> {
    // Hashes take less memory than keys. The comparison before the cut-over would find a collision.
    let (hasher, mut kept, mut sub) = (RandomState::new(), HashSet::new(), 0);
    for record in snapshot
        .records()?
        .take_while(|record| record.as_ref().map_or(next, Record::mod_revision) <= next)
    {
        let record = record?;
        kept.insert(hasher.hash_one(record.key()));
        if record.mod_revision() == next {
            sub = record.sub().saturating_add(1);
            target.push(&record).await?;
        }
    }
    let mut pages = target.pages(true).await?;
    while let Some(page) = pages.next().await? {
        for pair in page
            .iter()
            .filter(|pair| !kept.contains(&hasher.hash_one(&pair.key[..])))
        {
            if let Some(tombstone) = record_of((next, sub), true, pair) {
                target.push(&tombstone).await?;
                sub = sub.saturating_add(1);
            }
        }
    }
    Ok(())
}
