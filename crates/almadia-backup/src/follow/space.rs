//! Keeps the archive within `--max-size`, and out of the reserve of its volume.
//!
//! The job asks for room before it stores an object. With `--keep-for`, the oldest points give way.

use std::cell::Cell;

use almadia_archive::archive::{Catalog, Chunk, Timeline, expired};
use almadia_archive::cannot_use;
use almadia_archive::internal::oldest_objects;
use almadia_archive::location::BackupLocation;
use almadia_client::error::CommandError;
use almadia_client::output::size;
use almadia_snapshot::internal::VolumeSpace;
use tokio::sync::Notify;

use super::FollowJob;
use super::maintenance::delete;

/// The archive grows by about this fraction of its capacity with one chunk, and between two rounds of maintenance.
const STEPS_COUNT: u64 = 16;

/// The size of the archive and its limits.
#[derive(Default)]
pub(super) struct ArchiveSpace {
    bytes_max: Option<u64>,
    /// The size at the last listing, and what this job has stored since that listing started.
    listed_bytes: Cell<Option<u64>>,
    added_bytes: Cell<u64>,
    /// The size that the archive could have at the last listing.
    capacity_bytes: Cell<Option<u64>>,
    /// The size of the snapshot in flight.
    reserved_bytes: Cell<u64>,
    /// The size of the last snapshot, or a higher guess after a failed download.
    pub snapshot_bytes: Cell<Option<u64>>,
    grown_bytes: Cell<u64>,
    /// Notified whenever the archive has grown by a step.
    pub grown: Notify,
}

/// Counts a snapshot against `--max-size` until it is dropped.
pub(super) struct SpaceReservation<'a>(&'a ArchiveSpace);

/// What an object needs.
#[derive(Clone, Copy)]
pub(super) struct SpaceNeed {
    /// Its own size.
    pub object_bytes: u64,
    /// What is still to be written to the archive's volume for it.
    pub volume_bytes: u64,
}

impl ArchiveSpace {
    pub(super) fn new(bytes_max: Option<u64>) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes.get().or(self.bytes_max).unwrap_or(u64::MAX)
    }

    pub(super) fn step_bytes(&self) -> u64 {
        (self.capacity_bytes() / STEPS_COUNT).max(64 << 10)
    }

    pub(super) fn reserve(&self, bytes: u64) -> SpaceReservation<'_> {
        self.reserved_bytes.set(bytes);
        SpaceReservation(self)
    }

    fn used_bytes(&self) -> u64 {
        self.listed_bytes.get().unwrap_or(0) + self.added_bytes.get()
    }
}

impl Drop for SpaceReservation<'_> {
    fn drop(&mut self) {
        self.0.reserved_bytes.set(0);
    }
}

impl FollowJob<'_> {
    /// Lists the archive, and measures it.
    pub(super) async fn list(&self) -> Result<Catalog, CommandError> {
        let (space, added_bytes) = (&self.space, self.space.added_bytes.get());
        let catalog = Catalog::load(&self.folder).await?;
        let chunks = catalog.chunks.iter().map(|one| one.bytes);
        let bytes = chunks.chain(catalog.snapshots.iter().map(|one| one.bytes)).sum();
        space.listed_bytes.set(Some(bytes));
        space
            .added_bytes
            .update(|added| added.saturating_sub(added_bytes));
        let on_volume = self.volume().map(|volume| {
            volume
                .free_bytes
                .saturating_add(bytes)
                .saturating_sub(volume.reserve_bytes)
        });
        space
            .capacity_bytes
            .set(on_volume.into_iter().chain(space.bytes_max).min());
        space
            .snapshot_bytes
            .update(|known| known.or(catalog.snapshots.last().map(|one| one.bytes)));
        self.monitor.note_size(bytes);
        Ok(catalog)
    }

    pub(super) fn note_stored(&self, bytes: u64) {
        let space = &self.space;
        self.monitor.note_stored(bytes);
        space.added_bytes.update(|added| added + bytes);
        space.grown_bytes.update(|grown| grown + bytes);
        if space.grown_bytes.get() >= space.step_bytes() {
            space.grown_bytes.set(0);
            space.grown.notify_one();
        }
    }

    /// Deletes as little as possible to fit an object of the timeline. The inner error says why it does not fit.
    pub(super) async fn make_room(
        &self,
        timeline: Timeline,
        need: SpaceNeed,
    ) -> Result<Result<(), CommandError>, CommandError> {
        if self.space.listed_bytes.get().is_some() && self.missing_bytes(need) == 0 {
            return Ok(Ok(()));
        }
        let mut catalog = self.list().await?;
        let mut obsolete = Vec::from_iter(catalog.covered().iter().map(Chunk::name));
        if let Some((head, keep_ms)) = catalog.head(timeline).zip(self.keep_ms) {
            obsolete.extend(expired(&catalog, &head, keep_ms));
        }
        if self.missing_bytes(need) > 0 && delete(self, obsolete.into_iter()).await? > 0 {
            catalog = self.list().await?;
        }
        if let (missing_bytes @ 1.., Some(_)) = (self.missing_bytes(need), self.keep_ms)
            && delete(
                self,
                oldest_objects(&catalog, timeline, missing_bytes).into_iter(),
            )
            .await?
                > 0
        {
            self.monitor.note_shortened();
            self.list().await?;
        }
        Ok(self.check_room(need))
    }

    fn check_room(&self, need: SpaceNeed) -> Result<(), CommandError> {
        if self.excess_bytes(need) > 0 {
            let [used, needed] =
                [self.space.used_bytes(), need.object_bytes].map(|bytes| size(bytes.cast_signed()));
            return Err(CommandError::failed(format!(
                "{} has {used}, and {needed} more would exceed --max-size",
                self.folder
            )));
        }
        let checked = self
            .volume()
            .map_or(Ok(()), |volume| volume.check(need.volume_bytes));
        checked.map_err(cannot_use(self.location.as_ref()))
    }

    fn missing_bytes(&self, need: SpaceNeed) -> u64 {
        let on_volume = self
            .volume()
            .map_or(0, |volume| volume.missing_bytes(need.volume_bytes));
        on_volume.max(self.excess_bytes(need))
    }

    fn excess_bytes(&self, need: SpaceNeed) -> u64 {
        let bytes = self.space.used_bytes() + self.space.reserved_bytes.get();
        bytes
            .saturating_add(need.object_bytes)
            .saturating_sub(self.space.bytes_max.unwrap_or(u64::MAX))
    }

    fn volume(&self) -> Option<VolumeSpace> {
        match &self.folder {
            BackupLocation::Directory(path) => Some(VolumeSpace::of(path, self.space.used_bytes())),
            BackupLocation::Bucket(_) => None,
        }
    }
}
