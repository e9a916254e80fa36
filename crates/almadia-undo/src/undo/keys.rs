//! Applies the undo plan for a key range, and verifies the result.

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::internal::QuotaGuard;

use super::plan::RangeComparison;
use super::report::Reporter;
use super::spool::Spool;
use super::state::{KeyTable, KeyTableBuilder};
use super::step::{CHANGED, CHANGED_AGAIN, UndoAction, UndoStep};
use super::{apply, current_header, revisions};

/// The plan for a range of keys.
pub(super) struct KeyPlan {
    pub comparison: RangeComparison,
    pub steps: Spool<UndoStep>,
}

impl KeyPlan {
    /// Applies the steps and reports every key that was not restored. All writes of this undo come after
    /// `started_after`.
    pub async fn apply(
        &mut self,
        cluster: &Cluster,
        quota: &mut QuotaGuard,
        started_after: i64,
        is_resumed: bool,
        reporter: &mut Reporter,
    ) -> Result<(), CommandError> {
        let mut reported = KeyTableBuilder::new();
        let mut report = |step: &UndoStep, revision| {
            reported.insert(&step.key, step.action.into())?;
            reporter.step(step, revision)
        };
        apply::apply(
            cluster,
            quota,
            &mut self.steps,
            self.comparison.rules.expired_leases,
            &mut report,
        )
        .await?;
        let (range, steps) = (&self.comparison.range, &mut self.steps);
        // If the plan's revision is compacted, the keys that an earlier run wrote have no steps.
        if (is_resumed || reporter.count(UndoAction::Done) > 0)
            && !revisions::recover(cluster, range, steps, started_after, &mut reporter.revisions).await?
        {
            let note = "After a compaction, the reverse command may leave out writes of an earlier run: those in flight \
                when it stopped, or all if it ran on another machine.";
            reporter.notes.push(note.to_owned());
        }
        self.verify(cluster, reported.finish()?, reporter).await
    }

    /// Verifies the result, because guards protect only the keys that the plan writes, and only until they are written.
    async fn verify(
        &mut self,
        cluster: &Cluster,
        mut reported: KeyTable,
        reporter: &mut Reporter,
    ) -> Result<(), CommandError> {
        let revision = current_header(cluster, &self.comparison.range).await?.revision;
        let mut remaining = self.comparison.with(cluster, revision).await?.steps;
        while let Some(step) = remaining.read()? {
            let action = reported
                .get(&step.key)?
                .and_then(|action| UndoAction::try_from(action as i32).ok());
            let reason = match action {
                Some(UndoAction::Keep | UndoAction::Skip | UndoAction::Conflict | UndoAction::Fail) => {
                    continue;
                }
                Some(written) => {
                    reporter.retract(&step, written);
                    CHANGED_AGAIN
                }
                None => CHANGED,
            };
            match step.action() {
                UndoAction::Keep | UndoAction::Skip => reporter.step(&step, None)?,
                _ => reporter.step(&step.instead(UndoAction::Conflict, reason), None)?,
            }
        }
        reporter.verified_revision = Some(revision);
        Ok(())
    }
}
