//! Prints the changes to one object: `almadia kube history`.

use std::ops::ControlFlow;

use almadia_archive::point::format_time;
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::global::Output;
use almadia_client::output::{StdoutState, print_on, tell_line};
use almadia_proto::almadia_v1::{KeyChange, RevisionChanges};

use super::object::ObjectArguments;
use super::window::{TimeArguments, TimelineArguments};
use crate::history::diff::printable;
use crate::history::object::{ObjectDiff, ViewArguments};
use crate::history::render::{author_text, change_json, indented, row};
use crate::history::{NoticePrinter, includes_time};
use crate::source::HistoryItem;

#[derive(Debug, clap::Args)]
pub(super) struct KubeHistoryArguments {
    #[command(flatten)]
    object: ObjectArguments,
    #[command(flatten)]
    times: TimeArguments,
    #[command(flatten)]
    origin: TimelineArguments,
    #[command(flatten)]
    view: ViewArguments,
}

pub(super) async fn run(
    arguments: &KubeHistoryArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let source = arguments.origin.open(cluster).await?;
    let layout = arguments.object.installation.open(&[&source]).await?;
    let range = arguments.object.range(&source, &layout).await?;
    let mut query = arguments.times.query(&source, range.clone()).await?;
    query.previous = true;
    let mut heading = Some(row("REVISION", "TIME", "FIELD MANAGER", "CHANGE"));
    let (mut notices, mut hidden_count) = (NoticePrinter::default(), 0_u64);
    let mut visit = |item: HistoryItem<'_>| {
        match item {
            HistoryItem::Notice(notice) => notices.tell(notice),
            HistoryItem::Revision(revision) if includes_time(&query, revision.time_ms) => {
                for change in &revision.changes {
                    let diff = ObjectDiff::new(&layout.decrypt_change(change), arguments.view);
                    if diff.lines.is_empty() {
                        hidden_count += 1;
                        continue;
                    }
                    let text = heading.take().unwrap_or_default() + &text(revision, change, &diff);
                    let mut json = change_json(revision, change, false);
                    json["field_managers"] = diff.managers.into();
                    json["diff"] = diff.lines.into();
                    if print_on(output, &text, &json)? == StdoutState::Gone {
                        return Ok(ControlFlow::Break(()));
                    }
                }
            }
            _ => {}
        }
        Ok(ControlFlow::Continue(()))
    };
    source.changes(&query, &mut visit).await?;
    if hidden_count > 0 {
        tell_line(&format!(
            "almadia: changes to only the status or bookkeeping: {hidden_count}; --full shows them"
        ));
    } else if heading.is_some() {
        tell_line(&format!(
            "almadia: no matching changes to {}; the {}",
            printable(&range.key),
            source.reach(&range).await
        ));
    }
    Ok(EXIT_OK)
}

fn text(revision: &RevisionChanges, change: &KeyChange, diff: &ObjectDiff) -> String {
    let verb = match change.kv.as_ref().map_or(0, |pair| pair.version) {
        0 => "deleted",
        1 => "created",
        _ => "updated",
    };
    let summary = format!("{verb} by {}", author_text(revision.author.as_ref()));
    let managers = if diff.managers.is_empty() {
        "-".to_owned()
    } else {
        diff.managers_text()
    };
    row(
        &revision.revision.to_string(),
        &format_time(revision.time_ms),
        &managers,
        &summary,
    ) + &indented(&diff.lines)
}
