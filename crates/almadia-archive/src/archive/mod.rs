//! Reads the archive that `almadia backup follow` writes: snapshots, and chunks of changes between them.
//!
//! The archive may change while it is read. If an object is missing or corrupt, the reader falls back to others with
//! the same changes. If there are none, the error reports the cause and the nearest restorable point.

mod catalog;
mod changes;
mod chunk;
mod etcd;
mod format;
mod leases;
mod name;
mod object;
mod replay;
mod resolve;
pub(crate) mod retention;
mod snapshot;
#[cfg(test)]
mod tests;
mod timelines;
mod verify;
mod walk;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use almadia_client::error::CommandError;
use bytes::Bytes;

pub use self::catalog::{Catalog, RestorableInterval, RestorePoint};
pub use self::changes::HistoryItem;
use self::chunk::ChunkReader;
pub use self::format::{ChangeQuery, EncodedRecords, encode as encode_chunk, encode_permanent_chunk};
pub use self::leases::{ASSUMED_TTL_SECONDS, is_placeholder, placeholder};
pub use self::name::{Chunk, HistoryFingerprint, Snapshot, TimedPosition, Timeline, TimelinePosition};
pub(crate) use self::object::ReadError;
pub use self::replay::RestoreSummary;
pub use self::resolve::{RestoreTarget, TimelineFilter};
pub use self::retention::expired;
pub use self::timelines::IntervalTransition;
use self::timelines::RestoreRoute;
pub use self::walk::{HistoryWindow, WalkItem};
use crate::encryption::{Identities, IdentityArguments};
use crate::location::BackupLocation;

/// The archive's subfolder within a backup location. `backup create --keep` ignores it.
pub const FOLDER: &str = "archive";

/// An archive that is open for reading. `Display` prints its backup location.
pub struct Archive {
    location: String,
    folder: BackupLocation,
    identities: Identities,
    /// The catalog, excluding the objects in `unusable`.
    catalog: RefCell<Rc<Catalog>>,
    /// The unreadable objects by name, with a description of the corruption, if any.
    unusable: RefCell<BTreeMap<String, Option<String>>>,
}

impl Archive {
    /// Opens the archive of a backup location.
    pub async fn open(
        location: &Path,
        identity: &IdentityArguments,
        retry_for: Duration,
    ) -> Result<Self, CommandError> {
        let place = BackupLocation::open(location, retry_for)?;
        Self::find(&place, identity).await?.ok_or_else(|| absent(&place))
    }

    /// Opens the archive of a backup location, or returns `None` if it has none.
    pub async fn find(
        place: &BackupLocation,
        identity: &IdentityArguments,
    ) -> Result<Option<Self>, CommandError> {
        let (folder, identities) = (place.subfolder(FOLDER), identity.load()?);
        let catalog = Self::list(&folder).await?;
        Ok((!catalog.timelines().is_empty()).then(|| Self {
            location: place.to_string(),
            folder,
            identities,
            catalog: RefCell::new(Rc::new(catalog)),
            unusable: RefCell::default(),
        }))
    }

    /// Lists the archive again, to include what `backup follow` has stored since it was opened.
    pub async fn refresh(&self) -> Result<(), CommandError> {
        self.set_catalog(Self::list(&self.folder).await?);
        Ok(())
    }

    async fn list(folder: &BackupLocation) -> Result<Catalog, CommandError> {
        let catalog = Catalog::load(folder).await?;
        // A listing is not atomic: it can miss both a merged chunk and the chunks that it replaces.
        match catalog.holes().is_empty() {
            true => Ok(catalog),
            false => Catalog::load(folder).await,
        }
    }

    fn set_catalog(&self, mut catalog: Catalog) {
        catalog.remove(|name| self.unusable.borrow().contains_key(name));
        self.catalog.replace(Rc::new(catalog));
    }

    /// Returns the catalog, excluding objects that were found to be unreadable.
    pub fn catalog(&self) -> Rc<Catalog> {
        Rc::clone(&self.catalog.borrow())
    }

    /// The restorable intervals, oldest first.
    pub fn intervals(&self) -> Vec<RestorableInterval> {
        self.catalog().intervals()
    }

    /// Fails unless the archive belongs to this cluster, or to one related to it by a restore.
    pub fn check_cluster(&self, cluster_id: u64, lineage: u64) -> Result<(), CommandError> {
        let timelines = self.catalog().timelines();
        let is_related = |timeline: &Timeline| timeline.is_related(cluster_id, lineage);
        match timelines.last() {
            Some(other) if !timelines.iter().any(is_related) => Err(self.error_near(
                RestoreTarget::Newest,
                TimelineFilter::default(),
                format!(
                    "{self} is the archive of another cluster ({:016x}, not {cluster_id:016x})",
                    other.cluster_id
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Fails if a chunk is missing anywhere.
    fn check_complete(&self) -> Result<(), CommandError> {
        match self.catalog().holes().first() {
            Some(hole) => Err(self.error_at(hole.after, format!("{self}: {hole}"))),
            None => Ok(()),
        }
    }

    /// Returns a timeline's excluded prefixes. Empty if no chunk is readable, because snapshots contain all keys.
    pub async fn excluded(&self, timeline: Timeline) -> Result<Vec<Bytes>, CommandError> {
        loop {
            let Some(chunk) = self.catalog().head(timeline) else {
                return Ok(Vec::new());
            };
            match ChunkReader::open(self, chunk).await {
                Ok(reader) => return Ok(reader.excluded()),
                Err(error) => self.discard(chunk.name(), error).await?,
            }
        }
    }

    /// Returns the excluded prefixes, whose keys cannot be restored at the given point.
    pub async fn excluded_at(&self, point: RestorePoint) -> Result<Vec<Bytes>, CommandError> {
        self.excluded_on(&self.route(point)?).await
    }

    async fn excluded_on(&self, route: &RestoreRoute) -> Result<Vec<Bytes>, CommandError> {
        let mut excluded = Vec::new();
        for (_, to) in &route.legs {
            excluded.extend(self.excluded(to.timeline).await?);
        }
        excluded.sort_unstable();
        excluded.dedup_by(|later, earlier| later.starts_with(earlier));
        Ok(excluded)
    }

    fn route(&self, point: RestorePoint) -> Result<RestoreRoute, CommandError> {
        self.catalog().route(point).ok_or_else(|| self.lost(point))
    }

    /// Whether the private key of a timeline is missing.
    async fn is_locked(&self, timeline: Timeline) -> bool {
        match self.catalog().head(timeline).filter(|_| timeline.is_encrypted) {
            Some(head) => matches!(ChunkReader::open(self, head).await, Err(ReadError::Locked(_))),
            None => false,
        }
    }

    /// Describes the corrupt objects found so far.
    pub fn damages(&self) -> Vec<String> {
        self.unusable.borrow().values().flatten().cloned().collect()
    }

    fn damage(&self) -> Option<String> {
        self.damages().pop()
    }

    /// Removes an unreadable object from the catalog, so that the caller can retry without it.
    async fn discard(&self, name: String, error: ReadError) -> Result<(), CommandError> {
        let (damage, catalog) = match error {
            ReadError::Failed(error) => return Err(error),
            ReadError::Locked(why) => {
                return Err(self.error_near(
                    RestoreTarget::Newest,
                    TimelineFilter::default(),
                    format!("{self} {why}"),
                ));
            }
            ReadError::Missing => (None, Catalog::load(&self.folder).await?),
            ReadError::Damaged(why) => {
                let kind = if name.contains(".chunk") {
                    "chunk"
                } else {
                    "snapshot"
                };
                let damage = format!("the {kind} {}/{name} is damaged: {why}", self.folder);
                (Some(damage), Catalog::clone(&self.catalog()))
            }
        };
        self.unusable.borrow_mut().insert(name, damage);
        self.set_catalog(catalog);
        Ok(())
    }

    /// Discards an unreadable base snapshot, and returns the error to report for `point`.
    async fn abandon(&self, base: Snapshot, point: RestorePoint, error: ReadError) -> CommandError {
        self.discard(base.name(), error)
            .await
            .err()
            .unwrap_or_else(|| self.lost(point))
    }

    /// Returns true if an object was discarded since `catalog` was obtained.
    fn has_changed_since(&self, catalog: &Rc<Catalog>) -> bool {
        !Rc::ptr_eq(catalog, &self.catalog())
    }

    /// Retries an operation whenever it fails after discarding an object, since others may hold the same data.
    async fn around_damage<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        loop {
            let catalog = self.catalog();
            match attempt().await {
                Err(_) if self.has_changed_since(&catalog) => {}
                outcome => return outcome,
            }
        }
    }

    /// Builds the error for a point that became unrestorable when an object was discarded.
    fn lost(&self, point: RestorePoint) -> CommandError {
        let holes = self.catalog().holes();
        let is_before =
            |after: RestorePoint| after.timeline == point.timeline && after.position() < point.position();
        let cause = self
            .damage()
            .unwrap_or_else(|| match holes.iter().rfind(|hole| is_before(hole.after)) {
                Some(hole) => format!("{self}: {hole}"),
                None => format!("{self}: an object that {point} needs is missing"),
            });
        self.error_at(point, cause)
    }

    fn error_at(&self, point: RestorePoint, cause: String) -> CommandError {
        let scope = TimelineFilter {
            timeline: Some(point.timeline.number),
            cluster_id: None,
        };
        self.error_near(RestoreTarget::Revision(point.revision), scope, cause)
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

/// The error for a location without an archive.
pub fn absent(place: &BackupLocation) -> CommandError {
    CommandError::failed(format!(
        "no archive found at {place}; specify the location that 'almadia backup follow' writes to"
    ))
}
