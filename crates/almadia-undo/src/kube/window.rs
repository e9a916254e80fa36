//! Parses the history range flags of the `kube` commands.

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;

use crate::history::{check_order, parse_time};
use crate::source::{HistoryQuery, HistorySource, SourceArguments};

/// An interval of time on the command line.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TimeArguments {
    /// Select only changes at or after this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub since: Option<String>,
    /// Select only changes at or before this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub until: Option<String>,
}

/// A source and its timeline on the command line.
#[derive(Debug, clap::Args)]
pub(super) struct TimelineArguments {
    #[command(flatten)]
    pub source: SourceArguments,
    /// Read only this timeline of the archive, as shown by `backup list` [default: all].
    #[arg(long, value_name = "NUMBER")]
    pub timeline: Option<u32>,
}

impl TimelineArguments {
    pub(super) async fn open<'a>(&self, cluster: &'a Cluster) -> Result<HistorySource<'a>, CommandError> {
        HistorySource::open(&self.source, cluster, self.timeline).await
    }
}

impl TimeArguments {
    /// Builds a query for the values written to `keys` in the selected interval.
    pub(super) async fn query(
        &self,
        source: &HistorySource<'_>,
        keys: KeyRange,
    ) -> Result<HistoryQuery, CommandError> {
        let since = parse_time("--since", self.since.as_deref())?;
        let until = parse_time("--until", self.until.as_deref())?;
        let now_ms = source.now_ms().await?;
        let query = HistoryQuery {
            since_ms: since.and_then(|since| since.time_ms(now_ms)),
            until_ms: until.and_then(|until| until.time_ms(now_ms)),
            ..all_values(keys)
        };
        check_order(&query).map(|()| query)
    }
}

/// Builds a query for all values ever written to `keys`.
pub(super) fn all_values(keys: KeyRange) -> HistoryQuery {
    HistoryQuery {
        keys: Some(keys),
        events: false,
        skipped: Vec::new(),
        skips_routine: false,
        first_revision: 0,
        last_revision: i64::MAX,
        since_ms: None,
        until_ms: None,
        values: true,
        previous: false,
    }
}
