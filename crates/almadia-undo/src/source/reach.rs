//! Says how far back a source's history reaches.

use almadia_archive::point::format_time;
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;

use super::retained::{self, RetainedHistory};
use super::{HistorySource, live};

impl HistorySource<'_> {
    /// Returns a clause without its article, such as `archive reaches back to TIME (revision 7)`. It accompanies other
    /// results, so it never fails.
    pub async fn reach(&self, keys: &KeyRange) -> String {
        let start = match self {
            Self::Live(cluster) => match oldest_restorable(cluster, keys).await {
                Ok((revision, time_ms)) => match retained::status(cluster).await {
                    Ok(status) if status.is_incomplete => {
                        describe_start(revision, time_ms) + " on this member, whose copy is incomplete"
                    }
                    _ => describe_start(revision, time_ms),
                },
                Err(error) => format!("an unknown point ({error})"),
            },
            Self::Archived(history) => history.describe_start(),
            Self::Backups(series) => series.describe_start(),
        };
        format!("{} reaches back to {start}", self.name())
    }

    /// Fails if the member lacks history from this revision and time on that another may have. An empty result then
    /// proves nothing.
    pub async fn require_complete(
        &self,
        first_revision: i64,
        since_ms: Option<u64>,
    ) -> Result<(), CommandError> {
        let Self::Live(cluster) = self else { return Ok(()) };
        let status = retained::status(cluster).await?;
        let (revision, time_ms) = match status.retained_revision {
            0 => (status.oldest_revision, status.oldest_time_ms),
            revision => (revision, status.retained_time_ms),
        };
        if !status.is_incomplete || first_revision > revision || since_ms > Some(time_ms) {
            return Ok(());
        }
        Err(CommandError::failed(format!(
            "this member's history is incomplete: it reaches back to {}, and another member may have more. Use another \
             endpoint, or retry when this member has copied the rest",
            describe_start(revision, time_ms)
        )))
    }

    /// The noun for the source in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Live(_) => "cluster's history",
            Self::Archived(_) => "archive",
            Self::Backups(_) => "snapshot",
        }
    }
}

async fn oldest_restorable(cluster: &Cluster, keys: &KeyRange) -> Result<(i64, u64), CommandError> {
    match RetainedHistory::with_any(cluster, keys).await? {
        Some(history) if history.covers(keys) => Ok((history.revision, history.time_ms)),
        _ => live::oldest(cluster, keys).await,
    }
}

/// Describes the oldest restorable point. A time of 0 is unknown.
pub(super) fn describe_start(revision: i64, time_ms: u64) -> String {
    match time_ms {
        0 => format!("revision {revision} (no time is recorded for it)"),
        _ => format!("{} (revision {revision})", format_time(time_ms)),
    }
}
