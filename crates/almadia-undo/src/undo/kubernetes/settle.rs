//! Writes Kubernetes objects, watches them, and restores those that a controller removes again.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::internal::QuotaGuard;
use almadia_client::output::tell_line;
use bytes::Bytes;

use super::ObjectPlan;
use super::planner::WritePurpose;
use crate::undo::apply;
use crate::undo::report::Reporter;
use crate::undo::step::{UndoAction, UndoStep};

/// Time without deletions after which the restored objects are considered stable.
const QUIET: Duration = Duration::from_secs(5);
/// The longer quiet period used while a controller may still be processing the deletion.
const EXPOSED_QUIET: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time to wait for deletions to stop before starting the next round.
const REMOVALS_WAIT_MAX: Duration = Duration::from_secs(120);
/// Maximum number of writes per object before it is reported as failed.
const OBJECT_WRITES_MAX: u32 = 5;
/// Maximum number of rounds before the remaining writes are reported as failed.
const ROUNDS_MAX: usize = 30;

/// For each object that this run has written: the reported action, and the number of writes.
type ReportedActions = HashMap<Bytes, (UndoAction, u32)>;

impl ObjectPlan {
    /// Applies rounds until no object has been deleted for the `settle` period, and reports each object.
    pub async fn apply(
        &mut self,
        cluster: &Cluster,
        quota: &mut QuotaGuard,
        settle: Option<Duration>,
        reporter: &mut Reporter,
    ) -> Result<(), CommandError> {
        let (mut reported, mut quiet) = (ReportedActions::new(), QUIET);
        // An interrupted run may have written everything, but not have watched it or read it back.
        let (planner, plan_revision) = (&self.planner, self.planner.rules.plan_revision);
        // After a compaction, the planned state has those writes too.
        let is_untouched = |key: &Bytes| {
            planner.planned.is_intact(key) == planner.current.is_intact(key)
                && planner
                    .planned
                    .get(key)
                    .is_none_or(|entry| entry.mod_revision <= plan_revision)
        };
        let mut is_settled = !self.round.has_writes && planner.selected.iter().all(is_untouched);
        if self
            .read_back(cluster, |planner| &planner.planned, plan_revision, reporter)
            .await?
        {
            self.replan(cluster).await?;
        }
        for _ in 0..ROUNDS_MAX {
            if is_settled && !self.round.has_writes {
                break;
            }
            if self.round.is_exposed {
                quiet = EXPOSED_QUIET;
            }
            let is_complete = apply::reserve(cluster, &self.round.reservations).await?
                && self.write(cluster, quota, &mut reported, reporter).await?;
            is_settled = is_complete && self.watch(cluster, settle.unwrap_or(quiet)).await?;
            self.replan(cluster).await?;
        }
        self.round.steps.seek(0)?;
        while let Some(mut step) = self.round.steps.read()? {
            if step.is_write() {
                step = step.instead(UndoAction::Fail, "other clients keep changing it");
            }
            match reported.get(&step.key) {
                Some(_) if step.action() == UndoAction::Keep && step.advice.is_empty() => continue,
                Some((action, _)) => reporter.retract(&step, *action),
                None => {}
            }
            reporter.step(&step, None)?;
        }
        reporter.verified_revision = Some(self.revision);
        self.unread.take().map_or(Ok(()), Err)
    }

    /// Applies the round and reports its writes. Returns whether all of them stand.
    async fn write(
        &mut self,
        cluster: &Cluster,
        quota: &mut QuotaGuard,
        reported: &mut ReportedActions,
        reporter: &mut Reporter,
    ) -> Result<bool, CommandError> {
        let (planner, purposes, mut is_complete) = (&mut self.planner, &self.round.purposes, true);
        let expired_leases = planner.rules.expired_leases;
        let mut report = |step: &UndoStep, revision: Option<i64>| {
            let (mut step, purpose) = (step.clone(), purposes.get(&step.key).copied());
            let key = Bytes::copy_from_slice(&step.key);
            if !step.is_write() && step.action() != UndoAction::Done {
                is_complete &= purpose.is_none();
                if step.action() == UndoAction::Fail && purpose.is_some() {
                    planner.barred.insert(key, step);
                }
                return Ok(());
            }
            let previous = reported.get(&key).copied();
            if let Some((action, _)) = previous {
                reporter.retract(&step, action);
                match step.action() {
                    UndoAction::Restore => "it was deleted again".clone_into(&mut step.reason),
                    _ => step.set_action(action),
                }
            }
            let count =
                previous.map_or(0, |(_, count)| count) + u32::from(purpose != Some(WritePurpose::Relink));
            if count == OBJECT_WRITES_MAX {
                let reason = format!("it was deleted again after each of {count} writes");
                planner
                    .barred
                    .insert(key.clone(), UndoStep::new(&key, UndoAction::Fail, &reason));
            }
            if let Some(purpose) = purpose {
                planner.record_write(&step, purpose, revision.unwrap_or(i64::MAX))?;
            }
            reported.insert(key, (step.action(), count));
            reporter.step(&step, revision)
        };
        let outcome = apply::apply(cluster, quota, &mut self.round.steps, expired_leases, &mut report).await;
        let has_rolled_back = self
            .read_back(cluster, |planner| &planner.current, i64::MAX, reporter)
            .await;
        outcome?;
        Ok(!has_rolled_back? && is_complete)
    }

    /// Returns true if no object is deleted for `quiet`. Otherwise returns false once the deletions pause, because an
    /// object restored any sooner would be deleted again.
    async fn watch(&mut self, cluster: &Cluster, quiet: Duration) -> Result<bool, CommandError> {
        if !quiet.is_zero() {
            tell_line(&format!("almadia: watching for {quiet:?} that the objects stay"));
        }
        let (started, mut last_loss) = (Instant::now(), None);
        loop {
            if self.refresh(cluster).await? {
                last_loss = Some(Instant::now());
            }
            match last_loss {
                None if started.elapsed() >= quiet => return Ok(true),
                Some(at)
                    if at.elapsed() >= quiet.min(EXPOSED_QUIET) / 4
                        || started.elapsed() >= REMOVALS_WAIT_MAX =>
                {
                    return Ok(false);
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}
