//! Finds the changes that the undo of an interval reverses.

use std::rc::Rc;

use almadia_archive::point::{RequestedPoint, format_point};
use almadia_client::error::CommandError;

use super::UndoRun;
use super::kubernetes::interval::IntervalTarget;
use super::request::UndoSelection;
use super::saved::SavedPlan;
use crate::kube::scan::{ChangeLog, ChangeScan};
use crate::source::{HistoryQuery, HistorySource};

impl UndoRun<'_> {
    /// Reads the selected changes, if the subject is an interval. A saved plan decides what relative times mean.
    pub(super) async fn read_interval(&mut self, saved: Option<&SavedPlan>) -> Result<(), CommandError> {
        let UndoSelection::Interval(selection) = &self.request.subject else {
            return Ok(());
        };
        let mut selector = selection.selector.clone();
        if let Some(saved) = saved {
            selector.set_revisions(selection.revisions(saved));
        }
        let scan = ChangeScan {
            layout: &self.request.layout,
            selector: &selector,
            is_deletions_only: false,
        };
        let found = scan.run(self.source).await?;
        let is_whole = found.notices.is_empty() && matches!(self.source, HistorySource::Live(_));
        let mut logs = found.complete()?;
        if !is_whole {
            self.check_coverage(&selector.query, &logs).await?;
        }
        let Some(target) = logs
            .pop()
            .and_then(|log| IntervalTarget::new(log, selector.objects.includes_routine))
        else {
            return Err(CommandError::failed(format!(
                "no change matches, so nothing was written; 'almadia kube changes' lists them. The {}",
                self.source.reach(&self.request.range()).await
            )));
        };
        self.interval = Some(Rc::new(target));
        Ok(())
    }

    /// Fails unless the source has the whole interval.
    async fn check_coverage(&mut self, query: &HistoryQuery, logs: &[ChangeLog]) -> Result<(), CommandError> {
        let name = self.source.name();
        let lacks =
            |part: &str| CommandError::failed(format!("the {name} lacks {part}, so nothing was written"));
        let start = match query.since_ms {
            Some(since_ms) => RequestedPoint::Time(since_ms.saturating_sub(1).max(1)),
            None => RequestedPoint::Revision((query.first_revision - 1).max(1)),
        };
        let start = self.source.resolve(start, None).await?;
        if logs.len() > 1 || logs.iter().any(|log| log.timeline != start.timeline()) {
            return Err(lacks(
                "a part of the interval, or has it in several timelines (see 'almadia backup list')",
            ));
        }
        if let HistorySource::Backups(series) = self.source
            && query.until_ms.is_none()
            && start.revision < series.newest.compacted
        {
            return Err(lacks("the start of the interval"));
        }
        if let HistorySource::Live(_) = self.source {
            return Ok(());
        }
        let end = self.source.latest().await?;
        let end_ms = logs.iter().map(|log| log.end_ms).fold(end.time_ms, u64::max);
        let rest = format!("the changes after {}", format_point(end.revision, end.time_ms));
        match (query.until_ms, query.last_revision) {
            (None, i64::MAX) => self
                .reporter
                .notes
                .push(format!("The {name} lacks {rest}, which are not undone.")),
            (Some(until_ms), _) if until_ms > end_ms => return Err(lacks(&rest)),
            (None, last) if last > end.revision => return Err(lacks(&rest)),
            _ => {}
        }
        Ok(())
    }
}
