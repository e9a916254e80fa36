//! Prints changes with their times and authors: `almadia history`.
//!
//! Changes go to standard output as they arrive, and notices about missing history go to standard error.

pub(crate) mod diff;
pub(crate) mod object;
pub(crate) mod render;

use std::num::NonZeroU64;
use std::ops::ControlFlow;

use almadia_archive::point::{self, RequestedPoint};
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::global::Output;
use almadia_client::key_range::prefix_range;
use almadia_client::output::{StdoutState, print_on, tell_line};
use almadia_proto::almadia_v1::{Author, EventKind, JournalEvent, RevisionChanges};
use almadia_proto::internal::ServerError;
use serde_json::Value;

use crate::source::pager::is_rejected;
use crate::source::selection::SelectionArguments;
use crate::source::{HistoryItem, HistoryQuery, HistorySource, SourceArguments};
use object::ViewArguments;

/// The arguments of `almadia history`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without a key, the command shows all keys that you may read and, for root, the changes to users, roles and membership.
A TIME is a timestamp with a time zone (2026-03-01T09:30:00Z) or an age (10m, 1h30m, 2d). With -o json, each change
is one JSON object on its own line.

Examples:
  almadia history /app/config --values
  almadia history --prefix /app/ --author alice --since 2h
  almadia history /app/config --from s3://backups/prod
  almadia history --events -o json")]
pub struct HistoryArguments {
    #[command(flatten)]
    keys: SelectionArguments,
    #[command(flatten)]
    source: SourceArguments,
    /// Read only this timeline of the archive, as shown by `backup list` [default: all].
    #[arg(long, value_name = "NUMBER")]
    timeline: Option<u32>,
    /// Show only changes by this user, certificate name, client address or cause (such as lease-expiry).
    #[arg(long, alias = "by", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    author: Option<String>,
    /// Show only changes at or after this time.
    #[arg(long, alias = "from-time", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<String>,
    /// Show only changes at or before this time.
    #[arg(
        long,
        visible_alias = "to-time",
        value_name = "TIME",
        allow_hyphen_values = true
    )]
    until: Option<String>,
    /// Show only changes at or after this revision.
    #[arg(long, value_name = "REVISION", value_parser = point::revision)]
    from_revision: Option<i64>,
    /// Show only changes at or before this revision.
    #[arg(long, value_name = "REVISION", value_parser = point::revision)]
    to_revision: Option<i64>,
    /// Show values: as diffs in text, with Kubernetes objects as YAML, and whole and as stored in JSON.
    #[arg(long, visible_alias = "diff")]
    values: bool,
    #[command(flatten)]
    view: ViewArguments,
    /// Show changes to users, roles, membership and quotas; without a key, show only these. Requires root.
    #[arg(long)]
    events: bool,
    /// Like --events, and also show compactions and the grants and revocations of leases.
    #[arg(long)]
    all_events: bool,
    /// Stop after this many changes [default: no limit].
    #[arg(long, value_name = "COUNT")]
    limit: Option<NonZeroU64>,
}

/// Runs the command and returns its exit code.
pub(crate) async fn run(
    arguments: &HistoryArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let keys = arguments.keys.range()?;
    let since = parse_time("--since", arguments.since.as_deref())?;
    let until = parse_time("--until", arguments.until.as_deref())?;
    let source = HistorySource::open(&arguments.source, cluster, arguments.timeline).await?;
    let now_ms = source.now_ms().await?;
    let has_asked_for_events = arguments.events || arguments.all_events;
    let query = HistoryQuery {
        events: has_asked_for_events || keys.is_none(),
        keys: keys.or_else(|| (!has_asked_for_events).then(|| prefix_range(b""))),
        first_revision: arguments.from_revision.unwrap_or(0),
        last_revision: arguments.to_revision.unwrap_or(i64::MAX),
        since_ms: since.and_then(|since| since.time_ms(now_ms)),
        until_ms: until.and_then(|until| until.time_ms(now_ms)),
        values: arguments.values,
        skipped: Vec::new(),
        skips_routine: false,
        previous: arguments.values,
    };
    check_order(&query)?;
    let mut printer = ChangePrinter {
        arguments,
        query: &query,
        output,
        count: 0,
        notices: NoticePrinter::default(),
    };
    match source.changes(&query, &mut |item| printer.visit(item)).await {
        Err(error)
            if query.events
                && !has_asked_for_events
                && printer.count == 0
                && is_rejected(&error, ServerError::PermissionDenied) =>
        {
            tell_line("almadia: changes to users, roles and membership are shown only to root");
            let keys_only = HistoryQuery {
                events: false,
                ..query.clone()
            };
            source
                .changes(&keys_only, &mut |item| printer.visit(item))
                .await?;
        }
        outcome => outcome?,
    }
    if printer.count == 0 {
        tell_line(&match &query.keys {
            Some(keys) => format!("almadia: no matching changes; the {}", source.reach(keys).await),
            None => "almadia: no matching changes".to_owned(),
        });
    }
    Ok(EXIT_OK)
}

pub(crate) fn parse_time(flag: &str, text: Option<&str>) -> Result<Option<RequestedPoint>, CommandError> {
    let parsed = text.map(|text| point::parse_time(flag, text));
    parsed.transpose().map_err(|bad| bad.into_error(None))
}

/// Rejects an interval that ends before it starts.
pub(crate) fn check_order(query: &HistoryQuery) -> Result<(), CommandError> {
    let is_reversed = query
        .since_ms
        .zip(query.until_ms)
        .is_some_and(|(since, until)| since > until);
    if is_reversed || query.first_revision > query.last_revision {
        return Err(CommandError::usage(
            "the start of the requested interval is after its end",
        ));
    }
    Ok(())
}

/// Returns whether `time_ms` is in the query's time range. An unknown time (0) sorts before all others.
pub(crate) fn includes_time(query: &HistoryQuery, time_ms: u64) -> bool {
    (query.since_ms.unwrap_or(0)..=query.until_ms.unwrap_or(u64::MAX)).contains(&time_ms)
}

/// Prints notices from a history source, suppressing consecutive duplicates.
#[derive(Default)]
pub(crate) struct NoticePrinter {
    last: String,
}

impl NoticePrinter {
    pub(crate) fn tell(&mut self, notice: &str) {
        if notice != self.last {
            tell_line(&format!("almadia: {notice}"));
            notice.clone_into(&mut self.last);
        }
    }
}

/// Filters the changes and prints them.
struct ChangePrinter<'a> {
    arguments: &'a HistoryArguments,
    query: &'a HistoryQuery,
    output: Output,
    /// Changes printed so far.
    count: u64,
    notices: NoticePrinter,
}

impl ChangePrinter<'_> {
    fn visit(&mut self, item: HistoryItem<'_>) -> Result<ControlFlow<()>, CommandError> {
        match item {
            HistoryItem::Revision(revision) => return self.revision(revision),
            HistoryItem::Event(event) => return self.event(event),
            HistoryItem::Timeline(_) => {}
            HistoryItem::Notice(notice) => self.notices.tell(notice),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn revision(&mut self, revision: &RevisionChanges) -> Result<ControlFlow<()>, CommandError> {
        if self
            .query
            .until_ms
            .is_some_and(|until_ms| revision.time_ms > until_ms)
        {
            return Ok(ControlFlow::Break(()));
        }
        if self.query.keys.is_none()
            || !self.is_wanted(revision.revision, revision.time_ms, revision.author.as_ref())
        {
            return Ok(ControlFlow::Continue(()));
        }
        let (values, view) = (self.query.values, self.arguments.view);
        for change in &revision.changes {
            let text = || render::change_text(revision, change, values.then_some(view));
            if self
                .print(text, || render::change_json(revision, change, values))?
                .is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn event(&mut self, event: &JournalEvent) -> Result<ControlFlow<()>, CommandError> {
        let is_routine = matches!(event.kind(), EventKind::Lease | EventKind::Compaction);
        let is_shown = self.query.events && (self.arguments.all_events || !is_routine);
        if !is_shown || !self.is_wanted(event.revision, event.time_ms, event.author.as_ref()) {
            return Ok(ControlFlow::Continue(()));
        }
        self.print(|| render::event_text(event), || render::event_json(event))
    }

    fn is_wanted(&self, revision: i64, time_ms: u64, author: Option<&Author>) -> bool {
        let query = self.query;
        (query.first_revision..=query.last_revision).contains(&revision)
            && includes_time(query, time_ms)
            && self
                .arguments
                .author
                .as_ref()
                .is_none_or(|name| render::is_author(author, name))
    }

    fn print(
        &mut self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> Value,
    ) -> Result<ControlFlow<()>, CommandError> {
        let reader = match self.output {
            Output::Text if self.count == 0 => {
                print_on(self.output, &(render::heading() + &text()), &Value::Null)
            }
            Output::Text => print_on(self.output, &text(), &Value::Null),
            _ => print_on(self.output, "", &json()),
        }?;
        self.count += 1;
        let is_enough = self
            .arguments
            .limit
            .is_some_and(|limit| self.count >= limit.get());
        Ok(match is_enough || reader == StdoutState::Gone {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
    }
}
