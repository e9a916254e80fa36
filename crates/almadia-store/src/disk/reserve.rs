//! Reserves disk space for the manifests and segments that free a full volume.

use almadia_disk::internal::VolumePlan;
use almadia_disk::{Disk, DiskError};

use super::names::RESERVE;

const PIECE_BYTES: usize = 1 << 20;

/// Creates the reserve file if it is missing and space allows. Errors are ignored, because the reserve is optional.
pub(super) fn keep(disk: &dyn Disk, bytes_max: u64) {
    make_if_free(disk, bytes_max, |plan| plan.background_bytes_max);
}

/// Takes back the reserved space after it was released in vain.
pub(super) fn restore(disk: &dyn Disk, bytes_max: u64) {
    make_if_free(disk, bytes_max, |plan| plan.free_bytes);
}

/// Returns the size of the reserve.
pub(super) fn bytes(disk: &dyn Disk) -> u64 {
    disk.open(RESERVE).and_then(|file| file.len()).unwrap_or(0)
}

fn make_if_free(disk: &dyn Disk, bytes_max: u64, available: fn(&VolumePlan) -> u64) {
    if bytes_max == 0 {
        return;
    }
    if let Err(error) = make(disk, bytes_max, available) {
        tracing::debug!(%error, "failed to reserve disk space");
        give_up(disk);
    }
}

fn make(disk: &dyn Disk, bytes_max: u64, available: fn(&VolumePlan) -> u64) -> Result<(), DiskError> {
    let plan = VolumePlan::new(disk.space()?, 0);
    let wanted = bytes_max.min(plan.reserve_bytes_max);
    if bytes(disk) >= wanted || available(&plan) < wanted {
        return Ok(());
    }
    let _ = disk.remove(RESERVE);
    let file = disk.create(RESERVE)?;
    // Writes zeros instead of setting the length: a hole in a file occupies no blocks.
    let zeros = vec![0; PIECE_BYTES.min(wanted as usize)];
    let mut at = 0;
    while at < wanted {
        let len = (wanted - at).min(PIECE_BYTES as u64) as usize;
        file.write_at(at, &zeros[..len])?;
        at += len as u64;
    }
    file.sync_all()
}

/// Releases the reserved space. Returns true if there was any.
pub(super) fn give_up(disk: &dyn Disk) -> bool {
    disk.remove(RESERVE).is_ok()
}
