//! Chooses the snapshot that has a point, among the backups of a location.

use std::cell::RefCell;
use std::rc::Rc;

use almadia_archive::encryption::{Identities, IdentityArguments};
use almadia_archive::location::{self, BackupLocation};
use almadia_archive::point::{RequestedPoint, format_point, format_time, now_ms};
use almadia_client::error::CommandError;
use almadia_client::output::tell_line;

use super::reach::describe_start;
use super::snapshot::SnapshotHistory;
use super::{HistoryPoint, HistoryQuery, HistoryVisitor, PointOrigin};

/// The snapshots that `--from` names. Each is identified by its index, oldest first.
pub(crate) struct BackupSeries {
    place: BackupLocation,
    identities: Identities,
    /// The names of the backups. Empty if the location is itself a snapshot, which has the index 0.
    names: Vec<String>,
    pub newest: Rc<SnapshotHistory>,
    /// The lineage ID of the cluster that an undo writes to, or 0 if unknown.
    pub(super) cluster_lineage: u64,
    /// The older backup that was used last. No more are kept, because each can take temporary space.
    older: RefCell<Option<(usize, Rc<SnapshotHistory>)>>,
}

impl BackupSeries {
    /// Opens the newest snapshot. Returns `None` if the location has none.
    pub(crate) async fn find(
        place: BackupLocation,
        identity: &IdentityArguments,
    ) -> Result<Option<Self>, CommandError> {
        let (identities, names) = (identity.load()?, Vec::from_iter(place.list().await?.into_keys()));
        let newest = open(&place, names.last().map(String::as_str), &identities).await?;
        Ok(newest.map(|newest| Self {
            place,
            identities,
            names,
            newest,
            cluster_lineage: 0,
            older: RefCell::default(),
        }))
    }

    pub(super) async fn snapshot(&self, index: usize) -> Result<Rc<SnapshotHistory>, CommandError> {
        if index == self.last() {
            return Ok(Rc::clone(&self.newest));
        }
        let (known, name) = (
            self.older.take().filter(|(at, _)| *at == index),
            &self.names[index],
        );
        let snapshot = match known {
            Some((_, snapshot)) => Some(snapshot),
            None => open(&self.place, Some(name), &self.identities).await?,
        };
        let snapshot = snapshot
            .ok_or_else(|| CommandError::failed(format!("{}/{name} was just deleted", self.place)))?;
        self.older.replace(Some((index, Rc::clone(&snapshot))));
        Ok(snapshot)
    }

    /// The point at which the newest snapshot was taken.
    pub(super) fn latest(&self) -> HistoryPoint {
        point(self.last(), self.newest.revision, self.taken_ms(self.last()))
    }

    pub(super) async fn resolve(&self, target: RequestedPoint) -> Result<HistoryPoint, CommandError> {
        match target {
            RequestedPoint::Revision(revision) => self.at_revision(revision).await,
            _ => self.at_time(target.time_ms(now_ms()).unwrap_or(0)).await,
        }
    }

    /// Reads the changes in the newest backup, or in the first one after the end of the query.
    pub(super) async fn changes(
        &self,
        query: &HistoryQuery,
        visit: HistoryVisitor<'_>,
    ) -> Result<(), CommandError> {
        let index = query.until_ms.and_then(|until_ms| self.first_after(until_ms));
        self.snapshot(index.unwrap_or(self.last()))
            .await?
            .changes(query, visit)
    }

    /// Describes the start of the newest snapshot's history, without opening another one.
    pub(super) fn describe_start(&self) -> String {
        let start = describe_start(self.newest.compacted, self.newest.oldest_time_ms.get());
        match self.last() {
            0 => start,
            _ => format!("{start}, and older backups to {}", format_time(self.taken_ms(0))),
        }
    }

    /// Returns the fingerprint of the snapshot that has the point. If one is `required`, it moves the point to that
    /// snapshot, because a backup that was added since can have the same revision.
    pub(crate) async fn pin(
        &self,
        point: &mut HistoryPoint,
        required: Option<u64>,
    ) -> Result<u64, CommandError> {
        let PointOrigin::Backup(found) = point.origin else {
            unreachable!("the series has resolved the point")
        };
        for index in (0..=found).rev() {
            let snapshot = self.snapshot(index).await?;
            if !(snapshot.compacted..=snapshot.revision).contains(&point.revision) {
                break;
            }
            let fingerprint = snapshot.fingerprint()?;
            if required.is_none_or(|required| required == fingerprint) {
                point.origin = PointOrigin::Backup(index);
                return Ok(fingerprint);
            }
        }
        Err(CommandError::failed(format!(
            "the snapshot at {} was replaced after the plan was made, so nothing was written; put it back, or make a new \
             plan with --replan and without --plan-snapshot",
            self.place
        )))
    }

    async fn at_revision(&self, revision: i64) -> Result<HistoryPoint, CommandError> {
        let mut nearest = self.newest.revision;
        for index in (0..=self.last()).rev() {
            let snapshot = self.snapshot(index).await?;
            let closest = revision.max(snapshot.compacted).min(snapshot.revision);
            if closest == revision {
                let time_ms = if revision == snapshot.revision {
                    self.taken_ms(index)
                } else {
                    0
                };
                return Ok(point(index, revision, time_ms));
            }
            nearest = std::cmp::min_by_key(nearest, closest, |other| other.abs_diff(revision));
            if closest < revision {
                break;
            }
        }
        let cause = if revision > self.newest.revision {
            "after the end of"
        } else {
            "compacted in"
        };
        Err(CommandError::failed(format!(
            "revision {revision} is {cause} {}; the nearest restorable point is revision {nearest}",
            self.place
        )))
    }

    /// Returns the exact state if the next snapshot still has it, and otherwise the last snapshot before the time.
    async fn at_time(&self, time_ms: u64) -> Result<HistoryPoint, CommandError> {
        if self.taken_ms(self.last()) == 0 {
            return Err(self.newest.no_times());
        }
        let (next, time) = (self.first_after(time_ms), format_time(time_ms.max(1)));
        if let Some(index) = next
            && let Some(revision) = self.snapshot(index).await?.revision_at(time_ms)?
        {
            return Ok(point(index, revision, time_ms));
        }
        let Some(index) = next.map_or(Some(self.last()), |next| next.checked_sub(1)) else {
            return Err(CommandError::failed(format!(
                "{time} is before the history in {}; the nearest restorable point is revision {}",
                self.place,
                self.snapshot(0).await?.compacted
            )));
        };
        let found = point(index, self.snapshot(index).await?.revision, self.taken_ms(index));
        let shown = format_point(found.revision, found.time_ms);
        tell_line(&format!(
            "almadia: using {shown}, the last snapshot before {time}"
        ));
        Ok(found)
    }

    fn first_after(&self, time_ms: u64) -> Option<usize> {
        (0..=self.last()).find(|index| self.taken_ms(*index) > time_ms)
    }

    /// When a snapshot was taken, or 0 if that is unknown.
    fn taken_ms(&self, index: usize) -> u64 {
        let named = self.names.get(index).and_then(|name| location::time_ms(name));
        named.map_or(self.newest.time_ms, |time_ms| time_ms.max(0).cast_unsigned())
    }

    fn last(&self) -> usize {
        self.names.len().saturating_sub(1)
    }
}

async fn open(
    place: &BackupLocation,
    name: Option<&str>,
    identities: &Identities,
) -> Result<Option<Rc<SnapshotHistory>>, CommandError> {
    let path = place.path_of(name);
    if name.is_some() {
        tell_line(&format!("almadia: reading the backup {path}"));
    }
    let reader = place.open_backup(name, identities).await?;
    if reader.as_ref().is_some_and(|reader| !reader.has_digest) {
        place.warn_without_digest(name);
    }
    Ok(reader.map(|reader| Rc::new(SnapshotHistory::new(path, reader))))
}

fn point(index: usize, revision: i64, time_ms: u64) -> HistoryPoint {
    HistoryPoint {
        revision,
        time_ms,
        origin: PointOrigin::Backup(index),
    }
}
