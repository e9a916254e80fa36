//! Streams each change of all timelines once, and reports missing parts.
//!
//! Like a restore, a walk resumes at the next snapshot after corruption, and fails only if the newest changes are lost.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;

use almadia_client::error::CommandError;

use super::Archive;
use super::catalog::{Catalog, RestorableInterval, RestorePoint, TimelineGap};
use super::changes::{ChangeReader, HistoryItem};
use super::format::ChangeQuery;
use super::name::Timeline;
use super::resolve::{RestoreTarget, TimelineFilter};
use super::timelines::IntervalTransition;
use crate::key_range::overlaps;

/// The requested range of history. A walk may also return items outside it.
#[derive(Clone, Debug)]
pub struct HistoryWindow {
    /// The bounds on the revision.
    pub revisions: RangeInclusive<i64>,
    /// The bounds on the cluster time.
    pub times_ms: RangeInclusive<u64>,
}

/// An element of a walk.
#[derive(Debug)]
pub enum WalkItem {
    /// Starts a contiguous run of items after this point.
    Start(RestorePoint),
    /// A revision or an event.
    Item(HistoryItem),
    /// A notice that a new history branch begins.
    Branch(String),
    /// A notice about changes that cannot be read.
    Missing(String),
}

/// An iterator over the changes of several timelines.
pub struct HistoryWalker<'a> {
    archive: &'a Archive,
    query: &'a ChangeQuery,
    window: HistoryWindow,
    /// The catalog before any corruption was found.
    listed: Rc<Catalog>,
    /// The catalog from which the current span was chosen.
    planned: Rc<Catalog>,
    newest: Option<Timeline>,
    /// The current branch and the later ones. Where timelines overlap, the one with the lowest rank is read.
    branches: VecDeque<(Option<String>, BTreeMap<Timeline, usize>)>,
    /// The read position in the current branch.
    reached: Option<RestorePoint>,
    /// The open change stream starting at `reached`, and the point from which to resume when it ends.
    reading: Option<(ChangeReader<'a>, RestorePoint)>,
    pending: VecDeque<WalkItem>,
}

impl Archive {
    /// Streams the matching changes of the selected timelines, oldest first.
    pub async fn walk<'a>(
        &'a self,
        is_wanted: impl Fn(Timeline) -> bool,
        window: HistoryWindow,
        query: &'a ChangeQuery,
    ) -> Result<HistoryWalker<'a>, CommandError> {
        let (listed, mut intervals) = (self.catalog(), self.intervals());
        intervals.retain(|interval| is_wanted(interval.first.timeline));
        if intervals.is_empty() {
            return Err(self.outside(RestoreTarget::Newest, TimelineFilter::default()));
        }
        let mut branches = VecDeque::new();
        for (interval, transition) in intervals.iter().zip(IntervalTransition::of_each(&intervals)) {
            if transition.starts_branch() {
                branches.push_back((window.branch_notice(transition, interval.first), BTreeMap::new()));
            }
            let timeline = interval.first.timeline;
            let (_, ranks) = branches.back_mut().expect("the first interval starts a branch");
            let rank = ranks.entry(timeline).or_insert(0);
            if intervals.iter().any(|other| other.meets(interval)) {
                *rank = self.rank(timeline, query).await?;
            }
        }
        let restorable = intervals.iter().map(|interval| interval.first.timeline);
        let is_missed = |timeline: &Timeline| {
            is_wanted(*timeline)
                && !restorable.clone().any(|other| other == *timeline)
                && listed
                    .extent(*timeline)
                    .is_some_and(|(first, last)| window.overlaps(first, last))
        };
        let missed = listed.timelines().into_iter().filter(is_missed);
        Ok(HistoryWalker {
            pending: missed
                .filter_map(|timeline| self.incompleteness(timeline))
                .map(WalkItem::Missing)
                .collect(),
            newest: restorable.max_by_key(|timeline| listed.recency(*timeline)),
            planned: self.catalog(),
            archive: self,
            query,
            window,
            listed,
            branches,
            reached: None,
            reading: None,
        })
    }

    /// Ranks a timeline by the number of its excluded prefixes that overlap the query. Lower ranks are preferred.
    async fn rank(&self, timeline: Timeline, query: &ChangeQuery) -> Result<usize, CommandError> {
        if self.is_locked(timeline).await {
            return Ok(usize::MAX);
        }
        let excluded = self.excluded(timeline).await?.into_iter();
        Ok(excluded
            .filter(|prefix| query.ranges.iter().any(|range| overlaps(range, prefix)))
            .count())
    }
}

impl HistoryWalker<'_> {
    /// Returns the next item, or `None` at the end of the walk.
    pub async fn next(&mut self) -> Result<Option<WalkItem>, CommandError> {
        while self.pending.is_empty() && !self.branches.is_empty() {
            if self.reading.is_none() {
                self.planned = self.archive.catalog();
            }
            if let Err(error) = self.advance().await {
                // Without the discarded objects, other timelines or a later snapshot may lead on.
                if !self.archive.has_changed_since(&self.planned) {
                    return Err(error);
                }
                self.reading = None;
            }
        }
        Ok(self.pending.pop_front())
    }

    async fn advance(&mut self) -> Result<(), CommandError> {
        let (Some((changes, end)), Some(reached)) = (&mut self.reading, &mut self.reached) else {
            return self.open_span().await;
        };
        let Some(item) = changes.next().await? else {
            *reached = *end;
            self.reading = None;
            return Ok(());
        };
        match &item {
            HistoryItem::Revision(part) if part.is_partial => {}
            HistoryItem::Revision(part) => {
                (reached.revision, reached.time_ms) = (part.revision, part.time_ms)
            }
            HistoryItem::Event(event) => {
                (reached.revision, reached.sequence) = (event.revision, event.sequence)
            }
        }
        self.pending.push_back(WalkItem::Item(item));
        Ok(())
    }

    async fn open_span(&mut self) -> Result<(), CommandError> {
        self.pending
            .extend(self.branches[0].0.take().map(WalkItem::Branch));
        let Some((first, last)) = next_span(&self.archive.intervals(), &self.branches[0].1, self.reached)
        else {
            return self.close_branch();
        };
        if let Some(before) = self.reached.replace(first) {
            self.pending
                .extend(self.missing(before, first).map(WalkItem::Missing));
        }
        if !self.window.overlaps(first, last) {
            self.reached = Some(last);
            return Ok(());
        }
        let (from, to) = self.narrow(first, last).await?;
        self.pending.push_back(WalkItem::Start(from));
        self.reached = Some(from);
        self.reading = Some((self.archive.changes(from, to, self.query), last));
        Ok(())
    }

    fn close_branch(&mut self) -> Result<(), CommandError> {
        let (_, ranks) = self.branches.pop_front().expect("a branch is being read");
        let extents = ranks.keys().filter_map(|timeline| self.listed.extent(*timeline));
        let reached = self.reached.take();
        if let Some((first, end)) = extents.max_by_key(|(_, end)| end.position())
            && let Some(notice) = self.missing(reached.unwrap_or(first), end)
        {
            if self.newest.is_some_and(|newest| ranks.contains_key(&newest)) {
                return Err(self.archive.lost(end));
            }
            self.pending.push_back(WalkItem::Missing(notice));
        }
        Ok(())
    }

    /// Returns a notice about the unreadable changes between two points, if any of them were requested.
    fn missing(&self, after: RestorePoint, until: RestorePoint) -> Option<String> {
        let is_wanted = self.window.overlaps(after, until) && self.window.begins_before(until);
        (is_wanted && after.position() < until.position()).then(|| match self.archive.damage() {
            _ if after.timeline != until.timeline => format!("the archive has a gap from {after} to {until}"),
            Some(damage) => format!("the archive has a gap from {after} to {until}: {damage}"),
            None => TimelineGap { after, until }.to_string(),
        })
    }

    /// Clips a span to the window. The start is exclusive and the end is inclusive.
    async fn narrow(
        &self,
        first: RestorePoint,
        last: RestorePoint,
    ) -> Result<(RestorePoint, RestorePoint), CommandError> {
        let scope = TimelineFilter {
            timeline: Some(first.timeline.number),
            cluster_id: Some(first.timeline.cluster_id),
        };
        let resolve = async |target| {
            let point = self.archive.resolve(target, scope).await?.on(first.timeline);
            let point = std::cmp::max_by_key(first, point, |point| point.position());
            Ok::<_, CommandError>(std::cmp::min_by_key(point, last, |point| point.position()))
        };
        let (mut from, mut to, HistoryWindow { revisions, times_ms }) = (first, last, &self.window);
        if *times_ms.start() > from.time_ms {
            from = resolve(RestoreTarget::Time(times_ms.start() - 1)).await?;
        }
        if *times_ms.end() < to.time_ms {
            to = resolve(RestoreTarget::Time(*times_ms.end())).await?;
        }
        if (from.revision + 2..=to.revision).contains(revisions.start()) {
            from = resolve(RestoreTarget::Revision(revisions.start() - 1)).await?;
        }
        // Events that follow the last revision carry its number, and are wanted too.
        if (from.revision..to.revision - 1).contains(revisions.end()) {
            to = resolve(RestoreTarget::Revision(revisions.end() + 1)).await?;
        }
        Ok((from, to))
    }
}

impl HistoryWindow {
    /// Selects everything starting at this time.
    pub fn since(time_ms: u64) -> Self {
        Self {
            revisions: 0..=i64::MAX,
            times_ms: time_ms..=u64::MAX,
        }
    }

    /// Whether the point is after the window.
    pub fn ends_before(&self, point: RestorePoint) -> bool {
        *self.times_ms.end() < point.time_ms || *self.revisions.end() < point.revision
    }

    fn begins_before(&self, point: RestorePoint) -> bool {
        *self.times_ms.start() < point.time_ms.max(1) && *self.revisions.start() <= point.revision
    }

    fn overlaps(&self, first: RestorePoint, last: RestorePoint) -> bool {
        !self.ends_before(first)
            && *self.times_ms.start() <= last.time_ms
            && *self.revisions.start() <= last.revision
    }

    fn branch_notice(&self, transition: IntervalTransition, first: RestorePoint) -> Option<String> {
        let what = match transition {
            IntervalTransition::First => {
                return (first.revision > 1 && self.begins_before(first))
                    .then(|| format!("the archive begins after {first}"));
            }
            IntervalTransition::Rollback => {
                "repeats revision numbers, as after a rollback of the cluster's disks".to_owned()
            }
            _ => format!("is of another cluster ({:x})", first.timeline.cluster_id),
        };
        let number = first.timeline.number;
        (*self.times_ms.start() < first.time_ms)
            .then(|| format!("timeline {number} of the archive begins at {first}, and {what}"))
    }
}

/// Returns the next restorable span of one timeline after `reached`, ending where a lower-ranked timeline begins.
fn next_span(
    intervals: &[RestorableInterval],
    ranks: &BTreeMap<Timeline, usize>,
    reached: Option<RestorePoint>,
) -> Option<(RestorePoint, RestorePoint)> {
    let rests = intervals
        .iter()
        .filter_map(|&RestorableInterval { first, last, .. }| {
            let rank = ranks.get(&first.timeline)?;
            match reached {
                Some(reached) if reached.position() >= last.position() => None,
                Some(reached) if reached.position() > first.position() => {
                    Some((rank, reached.on(first.timeline), last))
                }
                _ => Some((rank, first, last)),
            }
        });
    let (rank, first, last) = rests
        .clone()
        .min_by_key(|(rank, first, _)| (first.position(), **rank))?;
    let better = rests
        .filter(|(other, ..)| *other < rank)
        .map(|(_, start, _)| start.on(first.timeline));
    let end = std::iter::once(last)
        .chain(better)
        .min_by_key(|end| end.position())?;
    Some((first, end))
}
