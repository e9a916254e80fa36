//! Says how far back a source's history reaches.

use almadia_archive::point::format_time;
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;

use super::retained::RetainedHistory;
use super::{HistorySource, live};

impl HistorySource<'_> {
    /// Returns a clause without its article, such as `archive reaches back to TIME (revision 7)`. It accompanies other
    /// results, so it never fails.
    pub async fn reach(&self, keys: &KeyRange) -> String {
        let start = match self {
            Self::Live(cluster) => match oldest_restorable(cluster, keys).await {
                Ok((revision, time_ms)) => describe_start(revision, time_ms),
                Err(error) => format!("an unknown point ({error})"),
            },
            Self::Archived(history) => history.describe_start(),
            Self::Backups(series) => series.describe_start(),
        };
        format!("{} reaches back to {start}", self.name())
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
