//! Reads the creations, changes and deletions of objects in an interval, in one pass.
//!
//! A routine write costs a look at its owners or a hash. Only versions with new content are spooled, and only those
//! are decoded, once the versions from before the interval have been read.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::ops::ControlFlow;

use almadia_archive::point::{RequestedPoint, format_point};
use almadia_client::error::CommandError;
use almadia_client::internal::ProgressReporter;
use almadia_kube::internal::{content_managers, is_routine, is_routine_resource};
use almadia_kube::{Layout, ObjectKey, decode, edit};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;
use serde_json::Value;

use super::cascade::{Deletion, DeletionTracker, LastValueState, causes};
use super::clock::InferredClock;
use super::selector::ChangeSelector;
use crate::history::includes_time;
use crate::installation::Installation;

use crate::source::{HistoryItem, HistoryQuery, HistorySource};
use crate::undo::kubernetes::authors;
use crate::undo::revisions::{RevisionInterval, contained_in};
use crate::undo::spool::{Spool, SpoolWriter};

/// Maximum number of changes that a scan keeps. At the limit, it ends with an error that says where to continue.
const CHANGES_MAX: usize = 500_000;
/// Resource directories to skip (Events and heartbeats), in key order.
const SKIPPED: [&str; 4] = [
    "events",
    "leases/kube-node-lease",
    "masterleases",
    "peerserverleases",
];
/// The fields that an update of the status writes.
const STATUS_FIELDS: [&[&str]; 3] = [
    &["status"],
    &["metadata", "managedFields"],
    &["metadata", "generation"],
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChangeAction {
    Deleted,
    Changed,
    Created,
}

/// The creation of an object, a change of its content, or the start of its deletion.
pub(crate) struct ObjectChange {
    pub key: Box<[u8]>,
    pub revision: i64,
    pub time_ms: u64,
    pub action: ChangeAction,
    pub is_routine: bool,
    pub is_selected: bool,
    /// The field manager that made the change, if that is known.
    pub writer: Option<Box<str>>,
    /// The index of the deletion that caused this one.
    pub cause: Option<usize>,
    /// Whether the deletion began before the interval.
    pub began_earlier: bool,
    old: Option<VersionSummary>,
    new: Option<VersionSummary>,
}

#[derive(Clone, Copy)]
struct VersionSummary {
    is_routine: bool,
    /// A hash of the value without its status, and its place in the spool, unless nothing needs the value.
    content: Option<(u64, u64)>,
}

/// What a scan looks for.
pub(crate) struct ChangeScan<'a> {
    pub layout: &'a Installation,
    pub selector: &'a ChangeSelector,
    /// Whether to find only deletions, including those of the pods in a cascade.
    pub is_deletions_only: bool,
}

/// The changes in a contiguous part of the history, oldest first.
pub(crate) struct ChangeLog {
    pub timeline: Option<u32>,
    pub changes: Vec<ObjectChange>,
    /// The details of the changes that are deletions, in the same order.
    pub(super) deletions: Vec<Deletion>,
    pub(super) clock: InferredClock,
    /// The time of the last write, routine or not.
    pub end_ms: u64,
    values: VersionSpool,
    first_revision: i64,
    tracker: DeletionTracker,
    earlier: HashMap<usize, LastValueState>,
    /// The last version of each object, by a hash of its key.
    latest: HashMap<u64, VersionSummary>,
}

/// Holds values as they are stored, so that no plaintext reaches the disk.
struct VersionSpool {
    stored: Spool<Bytes>,
    layout: Installation,
}

/// The result of a scan. The changes before a failure are still there.
pub(crate) struct ScanOutcome {
    pub logs: Vec<ChangeLog>,
    pub notices: Vec<String>,
    pub failure: Option<CommandError>,
    /// Why the versions from before the interval are unknown.
    pub unread: Option<CommandError>,
}

impl ChangeScan<'_> {
    pub(crate) async fn run(&self, source: &HistorySource<'_>) -> Result<ScanOutcome, CommandError> {
        let (mut logs, mut notices, mut unread) = (Vec::new(), Vec::new(), None);
        let failure = self.read(source, &mut logs, &mut notices).await.err();
        for log in &mut logs {
            unread = self.read_earlier(source, log).await.err().or(unread);
            self.classify(log)?;
        }
        notices.dedup();
        Ok(ScanOutcome {
            logs,
            notices,
            failure,
            unread,
        })
    }

    async fn read(
        &self,
        source: &HistorySource<'_>,
        logs: &mut Vec<ChangeLog>,
        notices: &mut Vec<String>,
    ) -> Result<(), CommandError> {
        let query = HistoryQuery {
            skips_routine: !self.is_deletions_only && !self.selector.objects.includes_routine,
            skipped: SKIPPED.map(|name| self.layout.directory(name)).into(),
            ..self.selector.query.clone()
        };
        let (mut next_timeline, mut progress) = (Some(None), ProgressReporter::new());
        let mut visit = |item: HistoryItem<'_>| {
            match item {
                HistoryItem::Notice(notice) => notices.push(notice.to_owned()),
                HistoryItem::Timeline(number) => next_timeline = Some(Some(number)),
                HistoryItem::Revision(part)
                    if includes_time(&query, part.time_ms)
                        && (query.first_revision..=query.last_revision).contains(&part.revision) =>
                {
                    let point = || format_point(part.revision, part.time_ms);
                    progress.show(|| format!("reading {}", point()));
                    if logs.iter().map(|log| log.changes.len()).sum::<usize>() > CHANGES_MAX {
                        return Err(CommandError::failed(format!(
                            "the interval has more than {CHANGES_MAX} changes; select a namespace, or continue at {} \
                             with --since or --written-in",
                            point()
                        )));
                    }
                    if let Some(timeline) = next_timeline.take() {
                        logs.push(ChangeLog::new(self.layout, timeline, part.revision)?);
                    }
                    let log = logs.last_mut().expect("the first revision starts a log");
                    for change in &part.changes {
                        let Some(pair) = &change.kv else { continue };
                        if part.time_ms == 0 && !self.is_deletions_only {
                            log.clock.observe(self.layout, &self.layout.decrypt_pair(pair));
                        }
                        if !query
                            .skipped
                            .iter()
                            .any(|prefix| pair.key.starts_with(prefix.as_bytes()))
                        {
                            self.observe(log, pair, change.previous.as_ref(), part.time_ms)?;
                        }
                    }
                }
                _ => {}
            }
            Ok(ControlFlow::Continue(()))
        };
        source.changes(&query, &mut visit).await
    }

    pub(super) fn observe(
        &self,
        log: &mut ChangeLog,
        pair: &KeyValue,
        previous: Option<&KeyValue>,
        time_ms: u64,
    ) -> Result<(), CommandError> {
        log.end_ms = time_ms;
        let Some(object) = self
            .layout
            .parse(&pair.key)
            .filter(|object| self.is_tracked(*object))
        else {
            return Ok(());
        };
        let hash = log.latest.hasher().hash_one(&pair.key);
        let old = log.latest.remove(&hash);
        let new = (pair.version > 0)
            .then(|| self.summarize(log, object, pair, old))
            .transpose()?;
        log.latest.extend(new.map(|new| (hash, new)));
        let is_hidden =
            !self.selector.objects.includes_routine && new.or(old).is_some_and(|last| last.is_routine);
        if is_hidden && !self.is_deletions_only && object.resource == "pods" {
            return Ok(());
        }
        let deletion_count = log.tracker.deletions.len();
        let is_deleted = log.tracker.observe(&self.layout.decrypt_pair(pair), time_ms);
        let action = match pair.version {
            _ if log.tracker.deletions.len() > deletion_count => ChangeAction::Deleted,
            _ if is_deleted || is_hidden || self.is_deletions_only || has_same_content(old, new) => {
                return Ok(());
            }
            1 => ChangeAction::Created,
            _ => ChangeAction::Changed,
        };
        log.changes.push(ObjectChange {
            key: pair.key[..].into(),
            revision: pair.mod_revision,
            time_ms,
            action,
            is_routine: false,
            is_selected: false,
            writer: None,
            cause: None,
            began_earlier: false,
            old,
            new,
        });
        previous.filter(|_| old.is_none()).map_or(Ok(()), |previous| {
            self.set_earlier(log, log.changes.len() - 1, previous)
        })
    }

    /// Records the version that the first change of an object has replaced.
    fn set_earlier(&self, log: &mut ChangeLog, at: usize, pair: &KeyValue) -> Result<(), CommandError> {
        let object = self.layout.parse(&pair.key).expect("only objects are tracked");
        log.changes[at].old = Some(self.summarize(log, object, pair, log.changes[at].new)?);
        let index = log.tracker.unseen_index(&pair.key);
        log.earlier
            .extend(index.map(|index| (index, LastValueState::of(&self.layout.decrypt_pair(pair)))));
        Ok(())
    }

    /// Cluster-scoped objects count in every namespace, because their deletion can cascade to it.
    fn is_tracked(&self, object: ObjectKey<'_>) -> bool {
        let wanted = &self.selector.objects;
        (self.is_deletions_only || wanted.includes_routine || !is_routine_resource(object.resource))
            && object
                .namespace
                .zip(wanted.namespace.as_deref())
                .is_none_or(|(own, wanted)| own == wanted)
    }

    /// Spools the value if it is needed, unless `known` has the same content.
    fn summarize(
        &self,
        log: &mut ChangeLog,
        object: ObjectKey<'_>,
        pair: &KeyValue,
        known: Option<VersionSummary>,
    ) -> Result<VersionSummary, CommandError> {
        let value = &self.layout.decrypt(&pair.key, &pair.value);
        let (is_routine, wanted) = (is_routine(object, value), &self.selector.objects);
        if is_routine && !wanted.includes_routine || self.is_deletions_only && !wanted.needs_content() {
            return Ok(VersionSummary {
                is_routine,
                content: None,
            });
        }
        let without = |value: Bytes, path| edit(&value, path, None).map_or(value, Bytes::from);
        let hash = log
            .latest
            .hasher()
            .hash_one(STATUS_FIELDS.into_iter().fold(value.clone(), without));
        let content = match known.and_then(|known| known.content) {
            Some(content) if content.0 == hash => content,
            _ => (hash, log.values.stored.append(&pair.value)?),
        };
        Ok(VersionSummary {
            is_routine,
            content: Some(content),
        })
    }

    /// Reads the replaced versions that the source has not sent with the changes.
    async fn read_earlier(
        &self,
        source: &HistorySource<'_>,
        log: &mut ChangeLog,
    ) -> Result<(), CommandError> {
        let changes = log.changes.iter().enumerate();
        let unseen =
            changes.filter(|(_, change)| change.old.is_none() && change.action != ChangeAction::Created);
        let unseen = BTreeMap::from_iter(unseen.map(|(at, change)| (Bytes::from(change.key.clone()), at)));

        if unseen.is_empty() {
            return Ok(());
        }
        let point = source
            .resolve(RequestedPoint::Revision(log.first_revision - 1), log.timeline)
            .await?;
        let mut visit = |pair: &KeyValue| {
            unseen
                .get(&pair.key)
                .map_or(Ok(()), |at| self.set_earlier(log, *at, pair))
        };
        source.state_of_keys(point, unseen.keys(), &mut visit).await
    }

    /// Drops the writes that changed no content, and decides which of the others are routine and selected.
    pub(super) fn classify(&self, log: &mut ChangeLog) -> Result<(), CommandError> {
        (log.deletions, log.latest) = (
            std::mem::take(&mut log.tracker).finish(std::mem::take(&mut log.earlier)),
            HashMap::new(),
        );
        log.changes
            .retain(|one| one.action != ChangeAction::Changed || !has_same_content(one.old, one.new));
        let (wanted, is_in_revisions) = (&self.selector.objects, contained_in(&self.selector.revisions));
        let (mut deleted, mut progress, count) = (Vec::new(), ProgressReporter::new(), log.changes.len());
        for (at, change) in log.changes.iter_mut().enumerate() {
            progress.show(|| format!("comparing change {at} of {count}"));
            let is_match = self.judge(change, &mut log.values)?;
            change.is_selected = is_match
                && (wanted.includes_routine || !change.is_routine)
                && (self.selector.revisions.is_empty() || is_in_revisions(change.revision));
            deleted.extend((change.action == ChangeAction::Deleted).then_some(at));
        }
        for (index, cause) in causes(&log.deletions, self.layout).into_iter().enumerate() {
            let is_hidden = log.changes[deleted[cause]].is_routine && !wanted.includes_routine;
            let change = &mut log.changes[deleted[index]];
            change.cause = (cause != index).then_some(deleted[cause]);
            change.began_earlier = log.deletions[cause].began_earlier;
            change.is_selected &= !is_hidden;
        }
        Ok(())
    }

    /// Finds the author of a change. Returns whether the selector's filters match it.
    fn judge(&self, change: &mut ObjectChange, values: &mut VersionSpool) -> Result<bool, CommandError> {
        let (object, wanted) = (change.object(self.layout), &self.selector.objects);
        let (old, new) = (
            values.plain(&change.key, change.old)?,
            values.plain(&change.key, change.new)?,
        );
        let author = match change.action {
            ChangeAction::Deleted => authors::ChangeAuthor::default(),
            ChangeAction::Changed => authors::of_change(&old, &new),
            ChangeAction::Created => authors::of_creation(object, &new),
        };
        let has_content = |value: &Bytes| {
            let object = decode(value).unwrap_or_default();
            let managers = author
                .writer
                .clone()
                .map_or_else(|| content_managers(&object), |name| vec![name]);
            wanted.matches_content(&object, &managers)
        };
        let is_match =
            wanted.matches_key(object) && (!wanted.needs_content() || has_content(&old) || has_content(&new));
        change.is_routine =
            author.is_controller || change.old.iter().chain(&change.new).any(|one| one.is_routine);
        change.writer = author.writer.map(Into::into);
        Ok(is_match)
    }
}

impl ScanOutcome {
    /// Returns the logs, unless the scan was incomplete.
    pub(crate) fn complete(self) -> Result<Vec<ChangeLog>, CommandError> {
        self.failure.or(self.unread).map_or(Ok(self.logs), Err)
    }
}

impl ChangeLog {
    pub(super) fn new(
        layout: &Installation,
        timeline: Option<u32>,
        first_revision: i64,
    ) -> Result<Self, CommandError> {
        Ok(Self {
            timeline,
            changes: Vec::new(),
            deletions: Vec::new(),
            clock: InferredClock::default(),
            end_ms: 0,
            values: VersionSpool {
                stored: SpoolWriter::new().finish()?,
                layout: layout.clone(),
            },
            first_revision,
            tracker: DeletionTracker::default(),
            earlier: HashMap::new(),
            latest: HashMap::new(),
        })
    }

    /// The value that a change wrote or deleted, perhaps with an older status. Empty if it is unknown or hidden.
    pub(crate) fn value(&mut self, at: usize) -> Result<Bytes, CommandError> {
        let change = &self.changes[at];
        self.values.plain(&change.key, change.new.or(change.old))
    }

    /// The value that a change wrote, as it was stored.
    pub(crate) fn stored(&mut self, at: usize) -> Result<Bytes, CommandError> {
        self.values.read(self.changes[at].new)
    }

    /// Like [`Self::value`], but decoded, and `null` if it is unreadable.
    pub(crate) fn object(&mut self, at: usize) -> Result<Value, CommandError> {
        Ok(decode(&self.value(at)?).unwrap_or_default())
    }

    /// Returns the fewest intervals that select the changes at these ascending indexes, and no unrelated change.
    pub(crate) fn intervals(&self, own: &[usize]) -> Vec<RevisionInterval> {
        let is_harmless = |change: &ObjectChange| {
            change.is_routine && !change.is_selected
                || change.cause.is_some_and(|at| own.binary_search(&at).is_ok())
        };
        let runs = own.chunk_by(|one, next| self.changes[one + 1..*next].iter().all(is_harmless));
        runs.map(|run| self.changes[run[0]].revision..=self.changes[run[run.len() - 1]].revision)
            .collect()
    }
}

impl VersionSpool {
    fn read(&mut self, version: Option<VersionSummary>) -> Result<Bytes, CommandError> {
        let content = version.and_then(|version| version.content);
        content.map_or(Ok(Bytes::new()), |(_, offset)| self.stored.read_at(offset))
    }

    fn plain(&mut self, key: &[u8], version: Option<VersionSummary>) -> Result<Bytes, CommandError> {
        self.read(version).map(|stored| self.layout.decrypt(key, &stored))
    }
}

impl ObjectChange {
    pub(crate) fn object(&self, layout: &Layout) -> ObjectKey<'_> {
        layout.parse(&self.key).expect("only objects are tracked")
    }
}

fn has_same_content(old: Option<VersionSummary>, new: Option<VersionSummary>) -> bool {
    old.zip(new).is_some_and(|(old, new)| old.content == new.content)
}
