//! Generates the settings and steps of an amplifying history from a seed.

use super::fault::{FaultKind, VolumeFault, VolumeKind};
use crate::rng::SeededRng;

/// The sizes of the keys and values in one history.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordShape {
    /// A prefix of all keys, which the index and the segments store compactly.
    pub(super) shared_key_bytes: usize,
    pub(super) random_key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) is_compressible: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum HistoryStep {
    /// Puts new keys, most with a new lease, until the member rejects them or this share of the maximum is stored.
    Fill {
        percent: usize,
    },
    /// Rewrites keys with `ignore_value`, in concurrent transactions.
    Copy {
        prev_kv: bool,
    },
    /// Overwrites one key, so that the log grows and the live data does not.
    Churn,
    Delete {
        prev_kv: bool,
    },
    Revoke,
    Compact,
    /// Kills all members, or cuts their power.
    Restart,
    BeginFault(VolumeFault),
    /// After a crash, the member replays everything that it could not checkpoint.
    EndFault {
        crashes: bool,
    },
    DeleteAll,
    /// Compacts, after which every member must accept puts.
    Resume,
}

/// The members' flags and volumes, and the data that they store.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistorySettings {
    pub(super) member_count: usize,
    pub(super) budget_mib: u64,
    pub(super) data_mib: u64,
    pub(super) wal_mib: Option<u64>,
    /// Whether nothing is compacted before the end, as with a long retention.
    pub(super) keeps_history: bool,
    pub(super) shape: RecordShape,
}

/// Generates a history. There are 13 faults, including none, and 4 shapes, so 52 consecutive seeds cover all pairs.
pub(super) fn draw(seed: u64) -> (HistorySettings, Vec<HistoryStep>) {
    let mut rng = SeededRng::new(seed, "amplification plan");
    let fault = fault_of(seed);
    let has_wal_dir = fault.map_or(rng.per_mille(500), |fault| fault.volume != VolumeKind::Shared);
    let mut settings = HistorySettings {
        member_count: *rng.pick(&[1, 3]),
        budget_mib: *rng.pick(&[2, 4, 8, 16]),
        data_mib: rng.between(12, 64),
        wal_mib: has_wal_dir.then(|| *rng.pick(&[12, 32, 256])),
        keeps_history: rng.per_mille(500),
        shape: draw_shape(seed, &mut rng),
    };
    if seed % 8 == 2 {
        // Long random keys would otherwise always exhaust the budget before the volume.
        (settings.budget_mib, settings.data_mib) = (128, 12 + settings.data_mib % 16);
    }
    (settings, draw_steps(fault, settings.keeps_history, &mut rng))
}

fn fault_of(seed: u64) -> Option<VolumeFault> {
    let number = (seed % 13) as usize;
    Some(VolumeFault {
        kind: [
            FaultKind::Full,
            FaultKind::Slow,
            FaultKind::Hung,
            FaultKind::Failing,
        ][number % 4],
        volume: *[VolumeKind::Data, VolumeKind::Wal, VolumeKind::Shared].get(number / 4)?,
    })
}

fn draw_shape(seed: u64, rng: &mut SeededRng) -> RecordShape {
    let mut shape = RecordShape {
        random_key_bytes: 8,
        value_bytes: 1,
        is_compressible: rng.per_mille(500),
        shared_key_bytes: 0,
    };
    match seed % 4 {
        0 => {}
        1 => shape.value_bytes = *rng.pick(&[4, 32, 120]) << 10,
        2 => {
            (shape.random_key_bytes, shape.value_bytes) = (*rng.pick(&[200, 500, 4000]), *rng.pick(&[1, 100]))
        }
        _ => shape.shared_key_bytes = *rng.pick(&[1000, 4000, 30_000]),
    }
    shape
}

fn draw_steps(fault: Option<VolumeFault>, keeps_history: bool, rng: &mut SeededRng) -> Vec<HistoryStep> {
    let draw_command = |rng: &mut SeededRng| {
        let prev_kv = rng.per_mille(400);
        match rng.below(if keeps_history { 8 } else { 9 }) {
            0..=2 => HistoryStep::Copy { prev_kv },
            3 | 4 => HistoryStep::Delete { prev_kv },
            5 => HistoryStep::Revoke,
            6 => HistoryStep::Churn,
            7 => HistoryStep::Fill { percent: 100 },
            _ => HistoryStep::Compact,
        }
    };
    let (percent, crashes) = (*rng.pick(&[5, 20, 100, 100]), rng.per_mille(333));
    let mut steps = vec![HistoryStep::Fill { percent }, draw_command(rng)];
    steps.extend(rng.per_mille(200).then_some(HistoryStep::Restart));
    let mut during = [
        HistoryStep::Churn,
        HistoryStep::Copy { prev_kv: false },
        draw_command(rng),
        draw_command(rng),
    ];
    rng.shuffle(&mut during);
    steps.extend(fault.map(HistoryStep::BeginFault));
    steps.extend(during);
    steps.extend(fault.map(|_| HistoryStep::EndFault { crashes }));
    steps.push(HistoryStep::DeleteAll);
    steps.extend(rng.per_mille(333).then_some(HistoryStep::Restart));
    steps.extend([HistoryStep::Resume, HistoryStep::Restart, HistoryStep::Resume]);
    steps
}
