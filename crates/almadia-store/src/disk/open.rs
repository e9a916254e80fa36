//! Recovers the state at startup from the newest valid manifest with readable segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use almadia_command::Revision;
use almadia_disk::Disk;

use super::disk_store::{DiskStore, Options};
use super::error::{Damage, StorageError};
use super::full_volume::FailedAttempt;
use super::garbage::GarbageStats;
use super::key_file;
use super::load::load;
use super::manifest::{self, Manifest};
use super::names::{self, INCOMING_DIR, OUTGOING_DIR, SEGMENT_DIR};
use super::reserve;
use super::segment_reader::open_whole;
use crate::{PagingBudget, Store};

/// A loaded manifest with its segments, and the corrupt files that were skipped.
struct LoadedManifest {
    manifest: Manifest,
    store: Store,
    damages: Vec<Damage>,
}

impl DiskStore {
    /// Opens the state on `disk` and builds the store from the newest usable manifest. An empty disk yields an empty
    /// store. The caller must then apply the log entries after [`DiskStore::checkpointed`].
    ///
    /// If the newest manifest or one of its segments is corrupt, the previous manifest is used, and [`DiskStore::damages`]
    /// lists the corrupt files. Files left by a crash are removed. Only an empty disk requires free space.
    ///
    /// # Errors
    /// [`StorageError::NothingValid`], [`StorageError::ManifestMissing`], [`StorageError::Newer`], or a disk error.
    pub fn open(disk: Arc<dyn Disk>, options: Options) -> Result<(Self, Store), StorageError> {
        Self::open_paged(disk, options, None)
    }

    /// Like [`DiskStore::open`]. With `paging` set, evicts records to fit that budget and keeps all segments open.
    ///
    /// # Errors
    /// See [`DiskStore::open`].
    pub fn open_paged(
        disk: Arc<dyn Disk>,
        options: Options,
        paging: Option<&Arc<PagingBudget>>,
    ) -> Result<(Self, Store), StorageError> {
        assert!(
            options.load_threads > 0 && options.slice_blocks > 0 && options.slice_keys > 0,
            "at least one thread must load"
        );
        for dir in [SEGMENT_DIR, INCOMING_DIR, OUTGOING_DIR] {
            disk.create_dir(dir)?;
        }
        let root = disk.list("")?;
        let mut numbers: Vec<u64> = root
            .iter()
            .filter_map(|name| names::manifest_number(name))
            .collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        let attempt = || find(disk.as_ref(), &numbers, &options, paging);
        let found = match attempt() {
            // A cache must never be the reason why a member does not start.
            Err(StorageError::NothingValid(_)) if key_file::remove_all(disk.as_ref()) => attempt(),
            found => found,
        };
        let found = match found? {
            Some(found) => found,
            None => found_fresh(disk.as_ref(), paging)?,
        };
        let is_fresh = numbers.is_empty();
        let mut disk_store = Self::with(disk, options, found.manifest, found.damages)?;
        disk_store.pager = found.store.pager();
        disk_store.next_number = numbers.first().map_or(1, |newest| newest + 1);
        if is_fresh {
            // An earlier first start may have ended while it wrote its manifest.
            for name in root.iter().filter(|name| names::is_temporary_manifest(name)) {
                disk_store.disk.remove(name)?;
            }
            // From now on segments without a manifest mean a lost manifest, not an empty store.
            disk_store.commit(Manifest::empty(0))?;
            disk_store.previous = None;
        } else {
            disk_store.previous = disk_store.find_previous(&numbers);
            disk_store.remove_leftovers(&numbers);
        }
        reserve::keep(disk_store.disk.as_ref(), options.reserve_bytes_max);
        let mut store = found.store;
        // Before the first command: compaction must not drop what the segments do not hold.
        store
            .publish()
            .note_checkpointed(Revision(disk_store.current.revision));
        Ok((disk_store, store))
    }

    fn with(
        disk: Arc<dyn Disk>,
        options: Options,
        current: Manifest,
        damages: Vec<Damage>,
    ) -> Result<Self, StorageError> {
        let files = disk.list(SEGMENT_DIR)?;
        let key_files: BTreeSet<u64> = files
            .iter()
            .filter_map(|name| names::key_file_generation(name))
            .collect();
        let segments = files.iter().filter_map(|name| names::generation(name));
        let seen = segments.chain(key_files.last().copied()).max().unwrap_or(0);
        // Startup does not verify segments that have key files. Begin scrubbing at a different one each time, because a
        // round may outlast the process.
        let first = crc32c::crc32c(&current.number.to_le_bytes()) as usize % key_files.len().max(1);
        let scrubbed = key_files.iter().nth(first).copied().unwrap_or(0);
        Ok(Self {
            disk,
            options,
            next_number: 1,
            next_generation: current.next_generation.max(seen + 1),
            previous: None,
            leftovers: Vec::new(),
            garbage: GarbageStats::default(),
            rewrite: None,
            tombstone_scan: None,
            failed_attempt: FailedAttempt::default(),
            headroom_bytes: 0,
            key_files,
            pager: None,
            history: None,
            scrubbed,
            snapshots_made: 0,
            incoming: None,
            manifest_bytes: current.encode().len() as u64,
            damages,
            current,
        })
    }

    /// Returns the previous manifest if it is a usable fallback. Checks only file sizes; scrubbing verifies contents.
    fn find_previous(&self, numbers: &[u64]) -> Option<Manifest> {
        let number = *numbers.iter().find(|number| **number < self.current.number)?;
        let older = manifest::read(self.disk.as_ref(), &names::manifest(number)).ok()?;
        let is_whole = |name: &str, bytes: u64| open_whole(self.disk.as_ref(), name, bytes).is_ok();
        older
            .segments
            .iter()
            .all(|segment| is_whole(&segment.name(), segment.bytes))
            .then_some(older)
    }

    /// Removes files left by a crash. If corruption was found, segments and manifests are kept for an operator to
    /// examine, until the next open that finds none.
    fn remove_leftovers(&mut self, numbers: &[u64]) {
        let mut remove: Vec<String> = Vec::new();
        let incoming = self.disk.list(INCOMING_DIR).unwrap_or_default();
        let wanted_until = incoming
            .iter()
            .filter_map(|name| names::incoming_marker_index(name));
        self.incoming = Some(wanted_until.max().unwrap_or(0));
        self.discard_obsolete_incoming();
        let outgoing = self.disk.list(OUTGOING_DIR).unwrap_or_default();
        remove.extend(outgoing.iter().map(|name| names::inside(OUTGOING_DIR, name)));
        let root = self.disk.list("").unwrap_or_default();
        remove.extend(root.into_iter().filter(|name| names::is_temporary_manifest(name)));
        if self.damages.is_empty() {
            let kept: Vec<u64> = self.kept().map(|manifest| manifest.number).collect();
            remove.extend(
                numbers
                    .iter()
                    .filter(|number| !kept.contains(number))
                    .map(|n| names::manifest(*n)),
            );
            let kept: BTreeSet<String> = self
                .kept()
                .flat_map(|manifest| &manifest.segments)
                .flat_map(|segment| [segment.name(), names::key_file(segment.generation)])
                .collect();
            let segments = self.disk.list(SEGMENT_DIR).unwrap_or_default();
            let named = segments.iter().map(|name| names::inside(SEGMENT_DIR, name));
            remove.extend(named.filter(|name| !kept.contains(name)));
        }
        for name in remove {
            tracing::debug!(name, "removing a file left over from an unclean shutdown");
            let _ = self.disk.remove(&name);
        }
    }
}

/// The newest manifest that can be read with all its segments. None when there are no manifests at all.
fn find(
    disk: &dyn Disk,
    numbers: &[u64],
    options: &Options,
    paging: Option<&Arc<PagingBudget>>,
) -> Result<Option<LoadedManifest>, StorageError> {
    let mut damages = Vec::new();
    for number in numbers {
        let name = names::manifest(*number);
        let read = manifest::read(disk, &name).and_then(|manifest| {
            let store = load(disk, &manifest, options.load_threads, paging)?;
            Ok((manifest, store))
        });
        match read {
            Ok((manifest, store)) => {
                return Ok(Some(LoadedManifest {
                    manifest,
                    store,
                    damages,
                }));
            }
            Err(error @ StorageError::Newer { .. }) => return Err(error),
            Err(StorageError::Damaged(damage)) => damages.push(damage),
            // Treat an unreadable file as corrupt: the older manifest may not need it.
            Err(error) => damages.push(Damage::new(&name, error.to_string())),
        }
    }
    if damages.is_empty() {
        Ok(None)
    } else {
        Err(StorageError::NothingValid(damages))
    }
}

fn found_fresh(disk: &dyn Disk, paging: Option<&Arc<PagingBudget>>) -> Result<LoadedManifest, StorageError> {
    let segments = disk.list(SEGMENT_DIR)?;
    if let Some(name) = segments.iter().find(|name| name.ends_with(".seg")) {
        return Err(StorageError::ManifestMissing(names::inside(SEGMENT_DIR, name)));
    }
    Ok(LoadedManifest {
        manifest: Manifest::empty(0),
        store: load(disk, &Manifest::empty(0), 1, paging)?,
        damages: Vec::new(),
    })
}
