//! Lists deleted objects by their cause: `almadia kube deleted`.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use almadia_archive::point::{RequestedPoint, format_time};
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::global::Output;
use almadia_client::key_range::KeyRange;
use almadia_client::output::{StdoutState, print_on, tell_line};
use almadia_kube::{NAMESPACES, ObjectKey};
use almadia_proto::mvccpb::KeyValue;
use serde_json::{Value, json};

use super::cascade::{Deletion, DeletionTracker, LastValueState, causes};
use super::object::namespace;
use super::window::WindowArguments;
use crate::history::diff::printable;
use crate::history::render::row;
use crate::history::{NoticePrinter, includes_time};
use crate::installation::{Installation, InstallationArguments, registry};
use crate::source::{HistoryItem, HistoryQuery, HistorySource};

/// Maximum number of deletions per run. At the limit, the command prints them and fails with a time to resume from.
const DELETIONS_MAX: usize = 500_000;
/// Maximum number of dependents listed per deletion. The rest are counted by kind.
const DEPENDENTS_SHOWN_MAX: usize = 20;
/// Resource directories to skip (Events and heartbeats), in key order.
const SKIPPED: [&str; 4] = [
    "events",
    "leases/kube-node-lease",
    "masterleases",
    "peerserverleases",
];
/// Approximate size of the output buffer.
const OUTPUT_BYTES: usize = 64 << 10;

#[derive(Debug, clap::Args)]
pub(super) struct DeletedArguments {
    /// Show only the deletions that affect this namespace [default: all namespaces].
    #[arg(short, long, value_parser = namespace)]
    namespace: Option<String>,
    /// List every dependent, instead of the first 20 of each deletion. JSON output always does.
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    window: WindowArguments,
    #[command(flatten)]
    installation: InstallationArguments,
}

/// A contiguous run of changes.
#[derive(Default)]
struct HistorySegment {
    timeline: Option<u32>,
    first_revision: Option<i64>,
    tracker: DeletionTracker,
}

struct DeletionListing<'a> {
    arguments: &'a DeletedArguments,
    layout: Installation,
    skipped: [String; SKIPPED.len()],
    output: Output,
}

pub(super) async fn run(
    arguments: &DeletedArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    let mut source = arguments.window.open(cluster).await?;
    let layout = arguments.installation.open(&[&source]).await?;
    let listing = DeletionListing {
        arguments,
        skipped: SKIPPED.map(|name| layout.directory(name)),
        layout,
        output,
    };
    let prefix = listing.layout.prefix();
    if let HistorySource::Archived(history) = &mut source {
        history.skipped = listing.skipped.to_vec();
    }
    let keys = registry(&listing.layout);
    let query = arguments.window.query(&source, keys.clone()).await?;
    let mut segments = vec![HistorySegment::default()];
    // The deletions that were found before a failure are still listed.
    let outcome = listing.scan(&source, &query, &mut segments).await;
    let (mut text, mut is_empty) = (String::new(), true);
    for segment in segments {
        let deletions = segment.finish(&source, &listing.layout).await;
        for group in listing.groups(&deletions) {
            if std::mem::take(&mut is_empty) && output == Output::Text {
                text = row("REVISION", "TIME", "NAMESPACE", "OBJECT");
            }
            for line in listing.lines(&group) {
                text += &line;
                if text.len() > OUTPUT_BYTES && flush(&mut text)? == StdoutState::Gone {
                    return Ok(EXIT_OK);
                }
            }
        }
    }
    flush(&mut text).and(outcome)?;
    if is_empty {
        tell_line(&format!(
            "almadia: no matching deletions under {prefix}; the {}",
            source.reach(&keys).await
        ));
    }
    Ok(EXIT_OK)
}

fn flush(text: &mut String) -> Result<StdoutState, CommandError> {
    print_on(Output::Text, &std::mem::take(text), &Value::Null)
}

impl DeletionListing<'_> {
    async fn scan(
        &self,
        source: &HistorySource<'_>,
        query: &HistoryQuery,
        segments: &mut Vec<HistorySegment>,
    ) -> Result<(), CommandError> {
        let (mut notices, mut earlier_count) = (NoticePrinter::default(), 0);
        let mut visit = |item: HistoryItem<'_>| {
            let segment = segments.last_mut().expect("the first segment exists");
            let count = earlier_count + segment.tracker.deletions.len();
            match item {
                HistoryItem::Notice(notice) => notices.tell(notice),
                HistoryItem::Timeline(number) => {
                    earlier_count = count;
                    segments.push(HistorySegment {
                        timeline: Some(number),
                        ..HistorySegment::default()
                    });
                }
                HistoryItem::Revision(revision) if includes_time(query, revision.time_ms) => {
                    if count > DELETIONS_MAX {
                        return Err(CommandError::failed(format!(
                            "the list ends after {count} deletions; select a namespace, or continue with --since {}",
                            format_time(revision.time_ms)
                        )));
                    }
                    segment.first_revision.get_or_insert(revision.revision);
                    let pairs = revision.changes.iter().filter_map(|change| change.kv.as_ref());
                    for pair in pairs.filter(|pair| self.is_tracked(&pair.key)) {
                        segment
                            .tracker
                            .observe(&self.layout.decrypt_pair(pair), revision.time_ms);
                    }
                }
                _ => {}
            }
            Ok(ControlFlow::Continue(()))
        };
        source.changes(query, &mut visit).await
    }

    /// Returns whether to track the key. Cluster-scoped objects count because they can cascade to any namespace.
    fn is_tracked(&self, key: &[u8]) -> bool {
        !self
            .skipped
            .iter()
            .any(|prefix| key.starts_with(prefix.as_bytes()))
            && self
                .layout
                .parse(key)
                .is_some_and(|object| object.namespace.is_none() || self.is_selected(object))
    }

    fn is_selected(&self, object: ObjectKey<'_>) -> bool {
        self.arguments.namespace.as_deref().is_none_or(|name| {
            object.namespace == Some(name) || object == ObjectKey::new(NAMESPACES, None, name)
        })
    }

    fn object<'a>(&self, deletion: &'a Deletion) -> ObjectKey<'a> {
        self.layout
            .parse(&deletion.key)
            .expect("only objects are tracked")
    }

    /// Groups the selected deletions, oldest first. Each group is a root cause followed by its dependents.
    fn groups<'a>(&self, deletions: &'a [Deletion]) -> impl Iterator<Item = Vec<&'a Deletion>> {
        let mut groups = vec![Vec::new(); deletions.len()];
        for (index, cause) in causes(deletions, &self.layout).into_iter().enumerate() {
            let at = if index == cause { 0 } else { groups[cause].len() };
            groups[cause].insert(at, &deletions[index]);
        }
        groups.into_iter().filter(|group| {
            group
                .iter()
                .any(|deletion| self.is_selected(self.object(deletion)))
        })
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
        let state = Some(state(deletion)).filter(|_| !deletion.is_removed || deletion.reverted_at.is_some());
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

impl HistorySegment {
    async fn finish(self, source: &HistorySource<'_>, layout: &Installation) -> Vec<Deletion> {
        let earlier = self.read_earlier(source, layout).await.unwrap_or_else(|error| {
            tell_line(&format!(
                "almadia: the owners of some objects are unknown: {error}"
            ));
            HashMap::new()
        });
        self.tracker.finish(earlier)
    }

    /// Fetches the previous values of deleted objects that were last written before this segment.
    async fn read_earlier(
        &self,
        source: &HistorySource<'_>,
        layout: &Installation,
    ) -> Result<HashMap<usize, LastValueState>, CommandError> {
        let (tracker, mut earlier) = (&self.tracker, HashMap::new());
        let bounds = tracker.unseen_keys().min().zip(tracker.unseen_keys().max());
        let Some(((first, last), revision)) = bounds.zip(self.first_revision) else {
            return Ok(earlier);
        };
        let range = KeyRange {
            key: first.to_vec().into(),
            end: [last, b"\0"].concat().into(),
        };
        let point = source
            .resolve(RequestedPoint::Revision(revision - 1), self.timeline)
            .await?;
        let mut visit = |pair: &KeyValue| {
            earlier.extend(
                tracker
                    .unseen_index(&pair.key)
                    .map(|index| (index, LastValueState::of(&layout.decrypt_pair(pair)))),
            );
            Ok(())
        };
        source
            .state(
                point,
                &range,
                Some(&|key| tracker.unseen_index(key).is_some()),
                &mut visit,
            )
            .await?;
        Ok(earlier)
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
