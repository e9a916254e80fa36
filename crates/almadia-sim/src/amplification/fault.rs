//! Makes one volume of a machine full, slow, hung or failing.

use crate::rng::SeededRng;
use crate::world::host::Host;
use almadia_disk::{Disk, Failure, Fault, MemDisk, Operation};

const SLOW_MS: u64 = 500;

/// Longest duration of a job on a hung data volume. A job that has begun outlasts the end of the fault.
const HUNG_JOB_MS_MAX: u64 = 60_000;

/// Longer than any history. The end of the fault completes the sync.
const HUNG_SYNC_MS: u64 = 3_600_000;

/// The unrelated file that fills a volume.
const FILLER: &str = "filler";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Full,
    Slow,
    Hung,
    Failing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VolumeKind {
    Data,
    Wal,
    /// The only volume of a member without `--wal-dir`.
    Shared,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct VolumeFault {
    pub(super) kind: FaultKind,
    pub(super) volume: VolumeKind,
}

impl VolumeFault {
    pub(super) fn name(self) -> &'static str {
        match self.kind {
            FaultKind::Full => "full volume",
            FaultKind::Slow => "slow volume",
            FaultKind::Hung => "hung volume",
            FaultKind::Failing => "failing volume",
        }
    }

    /// Returns whether the member may exit, and fail to start, during the fault.
    pub(super) fn is_fatal(self) -> bool {
        self.kind == FaultKind::Failing && self.volume != VolumeKind::Data
    }

    pub(super) fn fails_checkpoints(self) -> bool {
        matches!(self.kind, FaultKind::Full | FaultKind::Failing) && self.volume != VolumeKind::Wal
    }

    pub(super) fn begin(self, host: &mut Host, rng: &mut SeededRng) {
        match self.kind {
            FaultKind::Full => drop(self.disk(host).create(FILLER).expect("an empty file fits")),
            FaultKind::Slow => self.delay(host, SLOW_MS, 4 * SLOW_MS),
            FaultKind::Hung => self.delay(host, HUNG_SYNC_MS, HUNG_JOB_MS_MAX),
            FaultKind::Failing => self.disk(host).inject(Fault {
                forever: true,
                ..Fault::once(*rng.pick(&[Operation::Write, Operation::Sync]), 0, Failure::Io)
            }),
        }
    }

    /// Takes the free space of a full volume, including what the member has freed since the last step.
    pub(super) fn sustain(self, host: &Host) {
        if self.kind == FaultKind::Full {
            let disk = self.disk(host);
            let grown = disk
                .open(FILLER)
                .and_then(|filler| filler.set_len(filler.len()? + disk.space()?.free_bytes));
            grown.expect("the volume has no other fault");
        }
    }

    pub(super) fn end(self, host: &mut Host) {
        host.restore_pace();
        let disk = self.disk(host);
        disk.clear_faults();
        if self.kind == FaultKind::Full {
            disk.remove(FILLER).expect("the volume has no other fault");
        }
    }

    fn delay(self, host: &mut Host, sync_ms: u64, job_ms_max: u64) {
        if self.volume != VolumeKind::Data {
            (host.pace.stall_per_mille, host.pace.stall_ms) = (1000, sync_ms);
        }
        if self.volume != VolumeKind::Wal {
            host.pace.keeper_ms_max = job_ms_max;
        }
    }

    fn disk(self, host: &Host) -> &MemDisk {
        let wal_disk = host.wal_disk.as_ref().filter(|_| self.volume == VolumeKind::Wal);
        wal_disk.unwrap_or(&host.disk)
    }
}
