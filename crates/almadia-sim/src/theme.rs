//! Assigns some seeds a theme, which is a matching combination of faults and clients.
//!
//! Four in twenty seeds have a theme; the others are random.

#[doc(hidden)]
pub use self::RunProfile as Theme;

/// Length of the seed cycle.
const ROUND: u64 = 20;

/// The seeds of each cycle that rotate through the themes.
const THEMED: std::ops::RangeInclusive<u64> = 9..=11;

/// The seed of each cycle that uses [`RunProfile::Eviction`].
const EVICTING: u64 = 8;

/// The focus of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunProfile {
    /// A member loses power right after it has voted.
    Votes,
    /// A bit flips in the middle of the newest log file.
    LogRot,
    /// A bit flips in a file from which a member restores its state.
    SegmentRot,
    /// The leader, which tracks leases, is partitioned while clients on both sides renew theirs.
    Leases,
    /// Watchers request progress and the oldest revision from a member that lags enough to need a snapshot.
    Watches,
    /// Clients read from a member that restarts and receives messages late.
    Restarts,
    /// Members evict almost all records from memory, while blocks are corrupted, reads fail and disks fill up.
    Eviction,
}

impl RunProfile {
    /// The themes used in rotation.
    pub const ALL: [RunProfile; 6] = [
        RunProfile::Votes,
        RunProfile::LogRot,
        RunProfile::SegmentRot,
        RunProfile::Leases,
        RunProfile::Watches,
        RunProfile::Restarts,
    ];

    /// Returns the theme of a seed, if any.
    pub fn of(seed: u64) -> Option<Self> {
        if seed % ROUND == EVICTING {
            return Some(Self::Eviction);
        }
        let place = THEMED
            .contains(&(seed % ROUND))
            .then(|| seed % ROUND - THEMED.start())?;
        let number = seed / ROUND * 3 + place;
        Some(Self::ALL[number as usize % Self::ALL.len()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forty_seeds_cover_all_themes() {
        let (evicting, others): (Vec<_>, Vec<_>) = (0..40)
            .filter_map(RunProfile::of)
            .partition(|theme| *theme == RunProfile::Eviction);
        assert_eq!((evicting.len(), others), (2, RunProfile::ALL.to_vec()));
    }
}
