//! Keeps the files that the tools write from taking the last of a volume.
//!
//! The volume may also hold an etcd, which exits when it cannot allocate its next WAL file.

mod disk;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use almadia_metrics::format_size;

pub use self::disk::GuardedDisk;

/// The free space that always remains, except on a very small volume: four of etcd's WAL files.
const RESERVE_BYTES_MIN: u64 = 256 << 20;

/// The highest of the kubelet's default eviction thresholds, `imagefs.available`, plus one point.
const RESERVE_PERCENT: u64 = 16;

/// The number of bytes that a [`SpaceGuard`] writes between two measurements of the volume.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

static CHOSEN_RESERVE: OnceLock<SpaceReserve> = OnceLock::new();

/// The free space that the user wants to remain, instead of the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceReserve {
    /// A fixed size.
    Bytes(u64),
    /// A share of each volume, below 100.
    Percent(u64),
}

/// One measurement of a volume.
#[derive(Clone, Copy, Debug)]
pub struct VolumeSpace {
    /// The bytes that an unprivileged process can still write.
    pub free_bytes: u64,
    /// The bytes that must remain free.
    pub reserve_bytes: u64,
}

/// A writer that fails with [`io::ErrorKind::StorageFull`] instead of writing into the reserve of a volume.
#[derive(Debug)]
pub struct SpaceGuard<W> {
    out: W,
    path: PathBuf,
    written_bytes: u64,
    /// The bytes that may be written before the next measurement.
    allowed_bytes: u64,
}

impl SpaceReserve {
    /// Makes this the reserve for the rest of the process. Only the first call has an effect.
    pub fn choose(self) {
        CHOSEN_RESERVE.get_or_init(|| self);
    }
}

impl VolumeSpace {
    /// Measures the volume of `path`, which need not exist yet, for a task that already occupies `own_bytes` there.
    /// A volume of unknown size, such as ramfs and some FUSE file systems, has no limit.
    pub fn of(path: &Path, own_bytes: u64) -> Self {
        let mut places = path.ancestors().chain([Path::new(".")]);
        let volume = places
            .find(|place| place.exists())
            .and_then(|place| rustix::fs::statvfs(place).ok());
        let Some(volume) = volume.filter(|volume| volume.f_blocks > 0 && volume.f_frsize > 0) else {
            return Self {
                free_bytes: u64::MAX,
                reserve_bytes: 0,
            };
        };
        let [free_bytes, total_bytes] =
            [volume.f_bavail, volume.f_blocks].map(|blocks| blocks.saturating_mul(volume.f_frsize));
        let usable_bytes = free_bytes.saturating_add(own_bytes);
        Self {
            free_bytes,
            reserve_bytes: reserve_bytes(CHOSEN_RESERVE.get().copied(), total_bytes, usable_bytes),
        }
    }

    /// Returns the bytes that must be freed before `bytes` more fit.
    pub fn missing_bytes(self, bytes: u64) -> u64 {
        (self.reserve_bytes.saturating_add(bytes)).saturating_sub(self.free_bytes)
    }

    /// Fails with [`io::ErrorKind::StorageFull`] unless `bytes` more fit. The message does not name the path.
    pub fn check(self, bytes: u64) -> io::Result<()> {
        if self.missing_bytes(bytes) == 0 {
            return Ok(());
        }
        let [needed, free, reserve] = [bytes, self.free_bytes, self.reserve_bytes]
            .map(|bytes| format_size(bytes.try_into().unwrap_or(i64::MAX)));
        let message = format!(
            "not enough free space for {needed} more: the volume has {free} free, and {reserve} must remain for \
             other programs; use another volume, or lower ALMADIA_MIN_FREE_SPACE"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }
}

/// Checks, before the work starts, that `bytes` fit on the volume of `path`.
pub fn check_space(path: &Path, bytes: u64) -> io::Result<()> {
    VolumeSpace::of(path, 0).check(bytes)
}

impl<W> SpaceGuard<W> {
    /// Guards `out`, which writes to the file `path`, or to a file in the directory `path`.
    pub fn new(out: W, path: &Path) -> Self {
        Self {
            out,
            path: path.to_owned(),
            written_bytes: 0,
            allowed_bytes: 0,
        }
    }

    /// Accounts for `bytes` that are about to be written by other means than [`Write`].
    pub fn admit(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.allowed_bytes {
            let space = VolumeSpace::of(&self.path, self.written_bytes);
            space.check(bytes)?;
            self.allowed_bytes = (space.free_bytes - space.reserve_bytes).min(CHECK_EVERY_BYTES);
        }
        self.allowed_bytes = self.allowed_bytes.saturating_sub(bytes);
        self.written_bytes += bytes;
        Ok(())
    }

    /// Returns the guarded writer.
    pub fn into_inner(self) -> W {
        self.out
    }
}

impl<W: Write> Write for SpaceGuard<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.admit(bytes.len() as u64)?;
        self.out.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// `usable_bytes` is what would be free without the task. By default the task may take a quarter of that even below
/// [`RESERVE_PERCENT`], so that a large volume that is nearly full still takes a backup.
fn reserve_bytes(chosen: Option<SpaceReserve>, total_bytes: u64, usable_bytes: u64) -> u64 {
    match chosen {
        Some(SpaceReserve::Bytes(bytes)) => bytes,
        Some(SpaceReserve::Percent(percent)) => total_bytes / 100 * percent,
        None => (total_bytes / 100 * RESERVE_PERCENT)
            .min(usable_bytes / 4 * 3)
            .max(RESERVE_BYTES_MIN.min(total_bytes / 3)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_suits_small_large_and_nearly_full_volumes() {
        for (chosen, total_mib, usable_mib, expected_mib) in [
            (None, 330, 190, 110),
            (None, 1000, 1000, 256),
            (None, 100_000, 60_000, 16_000),
            (None, 4_000_000, 40_000, 30_000),
            (None, 4_000_000, 200, 256),
            (Some(SpaceReserve::Bytes(0)), 1000, 10, 0),
            (Some(SpaceReserve::Percent(20)), 100_000, 10, 20_000),
        ] {
            let reserve = reserve_bytes(chosen, total_mib << 20, usable_mib << 20);
            assert_eq!(reserve >> 20, expected_mib, "{usable_mib} of {total_mib} MiB");
        }
    }

    #[test]
    fn last_of_volume_is_refused_before_and_during_the_work() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("not/created/yet");
        let space = VolumeSpace::of(&path, 0);
        let too_much = space.free_bytes - space.reserve_bytes / 2;
        let mut guard = SpaceGuard::new(Vec::new(), &path);
        guard.write_all(b"fits").unwrap();
        for outcome in [check_space(&path, too_much), guard.admit(too_much)] {
            assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
        assert_eq!(guard.into_inner(), b"fits");
    }
}
