//! Lists deleted objects by their cause: `almadia kube deleted`.

use std::collections::BTreeMap;

use almadia_archive::point::format_time;
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::global::Output;
use almadia_client::output::{StdoutState, print_on};
use almadia_kube::{Layout, ObjectKey};
use serde_json::{Value, json};

use super::cascade::{Deletion, LastValueState};
use super::listing::{ChangeListing, ListingArguments};
use super::scan::ChangeLog;
use crate::history::diff::printable;
use crate::history::render::row;

/// Maximum number of dependents listed per deletion. The rest are counted by kind.
const DEPENDENTS_SHOWN_MAX: usize = 20;
/// Approximate size of the output buffer.
const OUTPUT_BYTES: usize = 64 << 10;

#[derive(Debug, clap::Args)]
pub(super) struct DeletedArguments {
    #[command(flatten)]
    listing: ListingArguments,
    /// List every dependent, instead of the first 20 of each deletion. JSON output always does.
    #[arg(long)]
    full: bool,
}

struct DeletionPrinter<'a> {
    arguments: &'a DeletedArguments,
    layout: &'a Layout,
    output: Output,
}

pub(super) async fn run(
    arguments: &DeletedArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let listing = ChangeListing::read(&arguments.listing, cluster, true).await?;
    let printer = DeletionPrinter {
        arguments,
        layout: &listing.layout,
        output,
    };
    let (mut text, mut is_empty) = (String::new(), true);
    for log in &listing.logs {
        for group in groups(log) {
            if std::mem::take(&mut is_empty) && output == Output::Text {
                text = row("REVISION", "TIME", "NAMESPACE", "OBJECT");
            }
            for line in printer.lines(&group) {
                text += &line;
                if text.len() > OUTPUT_BYTES && flush(&mut text)? == StdoutState::Gone {
                    return Ok(EXIT_OK);
                }
            }
        }
    }
    flush(&mut text)?;
    listing.finish("deletions").await
}

fn flush(text: &mut String) -> Result<StdoutState, CommandError> {
    print_on(Output::Text, &std::mem::take(text), &Value::Null)
}

/// Returns the cascades that have a selected deletion, oldest first. Each is a root cause followed by its dependents.
fn groups(log: &ChangeLog) -> impl Iterator<Item = Vec<&Deletion>> {
    let mut groups = vec![(false, Vec::new()); log.changes.len()];
    for (at, (change, deletion)) in log.changes.iter().zip(&log.deletions).enumerate() {
        let (is_selected, group) = &mut groups[change.cause.unwrap_or(at)];
        *is_selected |= change.is_selected;
        group.insert(change.cause.map_or(0, |_| group.len()), deletion);
    }
    groups
        .into_iter()
        .filter_map(|(is_selected, group)| is_selected.then_some(group))
}

impl DeletionPrinter<'_> {
    fn object<'a>(&self, deletion: &'a Deletion) -> ObjectKey<'a> {
        self.layout
            .parse(&deletion.key)
            .expect("only objects are tracked")
    }

    fn lines(&self, group: &[&Deletion]) -> impl Iterator<Item = String> {
        let is_text = self.output == Output::Text;
        let count_max = if is_text && !self.arguments.full {
            DEPENDENTS_SHOWN_MAX + 1
        } else {
            usize::MAX
        };
        let (shown, rest) = group.split_at(group.len().min(count_max));
        let lines = shown.iter().enumerate().map(move |(at, deletion)| match is_text {
            true => self.text(deletion, at > 0),
            false => format!("{}\n", self.json(deletion, (at > 0).then_some(group[0]))),
        });
        lines.chain((!rest.is_empty()).then(|| self.summary(rest)))
    }

    fn text(&self, deletion: &Deletion, is_dependent: bool) -> String {
        let object = self.object(deletion);
        let mut label = format!("{}{object}", if is_dependent { "  " } else { "" });
        let state = (!deletion.is_removed || deletion.reverted_at.is_some()).then(|| state(deletion));
        label.extend(
            state
                .into_iter()
                .chain(problem(deletion))
                .flat_map(|note| [" (", note, ")"]),
        );
        let [namespace, label] =
            [object.namespace.unwrap_or("-"), &label].map(|text| printable(text.as_bytes()));
        row(
            &deletion.revision.to_string(),
            &format_time(deletion.time_ms),
            &namespace,
            &label,
        )
    }

    fn summary(&self, rest: &[&Deletion]) -> String {
        let mut counts = BTreeMap::<String, usize>::new();
        for deletion in rest {
            *counts.entry(self.object(deletion).kind_name()).or_default() += 1;
        }
        let counts = Vec::from_iter(counts.iter().map(|(kind, count)| format!("{kind}: {count}"))).join(", ");
        row(
            "",
            "",
            "",
            &format!(
                "  and {} more ({}); --full lists them",
                rest.len(),
                printable(counts.as_bytes())
            ),
        )
    }

    fn json(&self, deletion: &Deletion, cause: Option<&Deletion>) -> Value {
        let identity = |deletion: &Deletion| {
            let object = self.object(deletion);
            json!({"object": object.to_string(), "namespace": object.namespace, "revision": deletion.revision})
        };
        let mut json = identity(deletion);
        json["key"] = String::from_utf8_lossy(&deletion.key).into();
        json["time"] = (deletion.time_ms > 0)
            .then(|| format_time(deletion.time_ms))
            .into();
        json["state"] = state(deletion).into();
        json["problem"] = problem(deletion).into();
        json["cause"] = cause.map(identity).into();
        json
    }
}

fn state(deletion: &Deletion) -> &'static str {
    match (deletion.is_removed, deletion.reverted_at) {
        (true, None) => "deleted",
        (true, Some(_)) => "recreated",
        (false, None) => "terminating",
        (false, Some(_)) => "cancelled",
    }
}

/// The reason why the object's owners are unknown.
fn problem(deletion: &Deletion) -> Option<&'static str> {
    match deletion.content {
        LastValueState::Readable(_) => None,
        LastValueState::Encrypted => Some("encrypted"),
        LastValueState::Damaged => Some("damaged"),
        LastValueState::Unseen => Some("unavailable"),
    }
}
