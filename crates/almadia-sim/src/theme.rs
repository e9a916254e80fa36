//! Gives some seeds a theme: faults and clients that fit together.
//!
//! Four of twenty seeds have one; all others draw at random.

/// Seeds come in rounds of this size.
const ROUND: u64 = 20;

/// These of each round have a theme.
const THEMED: std::ops::RangeInclusive<u64> = 9..=11;

/// This one of each round has [`Theme::Eviction`].
const EVICTING: u64 = 8;

/// The focus of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    /// A member loses power right after it has voted.
    Votes,
    /// A bit flips in the middle of the newest log file.
    LogRot,
    /// A bit flips in a file from which a member restores its state.
    SegmentRot,
    /// The leader, which keeps the leases, is cut off; clients on both sides renew theirs.
    Leases,
    /// Watchers use a member that misses so much that it gets a snapshot; they ask for progress and for the oldest revision.
    Watches,
    /// Clients read from a member that restarts and receives messages late.
    Restarts,
    /// Members keep hardly a record in memory, while blocks rot, reads fail and disks fill.
    Eviction,
}

impl Theme {
    /// Those that take turns.
    pub const ALL: [Theme; 6] = [
        Theme::Votes,
        Theme::LogRot,
        Theme::SegmentRot,
        Theme::Leases,
        Theme::Watches,
        Theme::Restarts,
    ];

    /// A seed's theme.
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
    fn four_of_twenty_seeds_have_a_theme_and_forty_have_all() {
        let (evicting, others): (Vec<_>, Vec<_>) = (0..40)
            .filter_map(Theme::of)
            .partition(|theme| *theme == Theme::Eviction);
        assert_eq!((evicting.len(), others), (2, Theme::ALL.to_vec()));
    }
}
