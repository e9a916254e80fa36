//! Converts the planner's decisions into ordered steps.

use std::collections::HashMap;

use almadia_client::error::CommandError;
use almadia_kube::{DEFINITIONS, decode};
use bytes::Bytes;

use super::inventory::{Entry, SERVICES, is_container};
use super::links::UidAssignments;
use super::order::{self, PlanPosition};
use super::planner::{ObjectDecision, Planner, WritePurpose};
use super::{addresses, changes, pools, readable, stalled};
use crate::undo::spool::{Spool, SpoolWriter};
use crate::undo::step::{UndoAction, UndoStep};

/// Delay for API servers to start serving a restored definition. Until then, the garbage collector treats its objects
/// as deleted.
const DEFINITION_PAUSE_MS: u64 = 2000;
/// Delay for the garbage collector to observe an owner with a reused UID first, so that it skips the owner check.
const RETAINED_PAUSE_MS: u64 = 1000;

/// The steps of one attempt to restore the earlier state.
pub(super) struct RestoreRound {
    pub steps: Spool<UndoStep>,
    /// The writes that reserve the addresses of Services. The steps are applied only if these succeed.
    pub reservations: Vec<UndoStep>,
    pub has_writes: bool,
    pub purposes: HashMap<Bytes, WritePurpose>,
    /// Whether a controller may delete the written objects long after the write.
    pub is_exposed: bool,
}

impl RestoreRound {
    /// Plans a round from the planner's current state, which was read at `revision`.
    pub fn plan(planner: &mut Planner, revision: i64) -> Result<Self, CommandError> {
        planner.index_current_uids();
        let links = UidAssignments::new(planner, revision)?;
        let (mut steps, mut has_writes, mut is_exposed) =
            (SpoolWriter::new(), false, !links.retained.is_empty());
        let mut push = |mut step: UndoStep| {
            if step.action() == UndoAction::Skip && planner.is_essential(&step.key)? {
                step.set_action(UndoAction::Fail);
            }
            step.is_missing = planner.leaves_missing(&step)?;
            has_writes |= step.is_write();
            step.kind = planner
                .current
                .scope
                .layout
                .parse(&step.key)
                .map(|object| object.kind_name());
            steps.push(&step.noting_archive_end(planner.rules.archive_end))
        };
        let (mut objects, mut purposes, mut taken) = (Vec::new(), HashMap::new(), Vec::new());
        for (verdict, group) in links.verdicts.values().zip(1..) {
            match verdict {
                ObjectDecision::Step(step) => push(UndoStep {
                    group,
                    ..step.clone()
                })?,
                ObjectDecision::Write(purpose, entry) => {
                    objects.push(*entry);
                    purposes.insert(entry.key.clone(), *purpose);
                }
            }
        }
        for (placement, entry) in in_write_order(objects, planner) {
            let purpose = purposes[&entry.key];
            // The controller that empties a namespace or a definition finishes its pass despite a cancellation.
            is_exposed |=
                is_container(&entry.resource) && (purpose == WritePurpose::Cancel || entry.is_encrypted());
            let mut step = links.step(purpose, entry)?;
            if entry.resource == SERVICES {
                taken.extend(addresses::of_service(&decode(&step.value).unwrap_or_default()).into_keys());
            }
            if let (WritePurpose::Revert, Some(current)) = (purpose, planner.current.get(&entry.key))
                && step.is_write()
            {
                step.details = changes::revert_lines(entry, current, &step.value)?;
            }
            if step.is_write() {
                step.value = readable::encrypt(planner, entry, step.value)?;
            }
            push(UndoStep {
                stage: if step.frees_space { 0 } else { placement.stage },
                group: placement.group,
                pause_ms: pause_ms(entry, &links),
                ..step
            })?;
        }
        let renewed = Vec::from_iter(links.renewed.into_iter().map(|(key, uid)| (uid, key.clone())));
        planner.keys_by_uid.extend(renewed);
        Ok(Self {
            steps: steps.finish()?,
            reservations: pools::reservations(planner, &taken)?,
            has_writes,
            purposes,
            is_exposed,
        })
    }
}

fn in_write_order<'a>(objects: Vec<&'a Entry>, planner: &Planner) -> Vec<(PlanPosition, &'a Entry)> {
    let mut placed = Vec::from_iter(
        order::place(&objects, &planner.keys_by_uid)
            .into_iter()
            .zip(objects),
    );
    for (placement, entry) in &mut placed {
        if stalled::is_written_last(planner, entry) {
            placement.stage = u32::MAX;
        }
    }
    placed.sort_by_key(|(placement, _)| *placement);
    placed
}

/// The delay after the stage in which the object is written.
fn pause_ms(entry: &Entry, links: &UidAssignments<'_>) -> u64 {
    if entry.resource == DEFINITIONS {
        DEFINITION_PAUSE_MS
    } else if links.retained.contains(&entry.key) && !entry.owners().is_empty() {
        RETAINED_PAUSE_MS
    } else {
        0
    }
}
