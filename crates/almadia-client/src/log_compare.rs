//! Compares the members' logs entry by entry, up to the lowest commit index.

use std::collections::BTreeSet;

#[doc(hidden)]
pub use self::EntrySummary as Place;

/// The fields of a log entry that are compared between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntrySummary {
    /// Log index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The entry type, as encoded on the wire.
    pub kind: i32,
    /// Checksum of the data.
    pub checksum: u32,
    /// Size of the data.
    pub bytes: u64,
}

/// A member's log up to its commit index.
#[derive(Clone, Debug, Default)]
pub struct MemberLog {
    /// The member's name, or its address when it did not respond.
    pub name: String,
    /// The member's oldest log index.
    pub first: u64,
    /// The member's commit index.
    pub committed: u64,
    /// The committed entries, in order and without gaps.
    pub places: Vec<EntrySummary>,
    /// The error, if the log could not be fetched.
    pub failure: Option<String>,
}

/// The result of the comparison. Members that did not respond are left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All logs are equal in this range.
    Same {
        /// First log index compared.
        from: u64,
        /// Last log index compared.
        to: u64,
    },
    /// No log index is stored and known to be committed on all members.
    NothingInCommon,
    /// The logs differ.
    Different {
        /// The lowest log index with a difference.
        index: u64,
        /// Each member's entry at that index.
        places: Vec<(String, Option<EntrySummary>)>,
    },
}

/// Compares all logs.
pub fn compare(logs: &[MemberLog]) -> Verdict {
    let logs: Vec<&MemberLog> = logs.iter().filter(|log| log.failure.is_none()).collect();
    let at = |log: &MemberLog, index: u64| {
        let first = log.places.first()?.index;
        log.places
            .get(usize::try_from(index.checked_sub(first)?).ok()?)
            .copied()
    };
    let starts: BTreeSet<u64> = logs
        .iter()
        .filter_map(|log| Some(log.places.first()?.index))
        .collect();
    let ends: BTreeSet<u64> = logs
        .iter()
        .filter_map(|log| Some(log.places.last()?.index))
        .collect();
    let all_have_some = logs.iter().all(|log| !log.places.is_empty());
    let (Some(from), Some(to), true) = (starts.last().copied(), ends.first().copied(), all_have_some) else {
        return Verdict::NothingInCommon;
    };
    if from > to {
        return Verdict::NothingInCommon;
    }
    for index in from..=to {
        let places: Vec<(String, Option<EntrySummary>)> = logs
            .iter()
            .map(|log| (log.name.clone(), at(log, index)))
            .collect();
        let first = places[0].1;
        // The index itself is compared too, which detects a member that skips one.
        if first.is_none_or(|place| place.index != index) || places.iter().any(|place| place.1 != first) {
            return Verdict::Different { index, places };
        }
    }
    Verdict::Same { from, to }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(name: &str, from: u64, terms: &[u64]) -> MemberLog {
        let place = |(at, term): (usize, &u64)| EntrySummary {
            index: from + at as u64,
            term: *term,
            kind: 1,
            checksum: *term as u32,
            bytes: 1,
        };
        MemberLog {
            name: name.to_owned(),
            first: from,
            committed: from + terms.len() as u64 - 1,
            places: terms.iter().enumerate().map(place).collect(),
            failure: None,
        }
    }

    #[test]
    fn only_common_range_is_compared() {
        let logs = [
            log("a", 1, &[1, 1, 2, 2]),
            log("b", 2, &[1, 2]),
            log("c", 1, &[9, 1, 2]),
        ];
        assert_eq!(compare(&logs), Verdict::Same { from: 2, to: 3 });
    }

    #[test]
    fn reports_first_difference() {
        let logs = [log("a", 1, &[1, 1, 2]), log("b", 1, &[1, 3, 3])];
        let Verdict::Different { index, places } = compare(&logs) else {
            panic!("they differ")
        };
        assert_eq!((index, places[1].1.expect("has one").term), (2, 3));
    }

    #[test]
    fn gap_counts_as_difference() {
        let mut gap = log("b", 1, &[1, 1, 1]);
        gap.places.remove(1);
        assert!(matches!(
            compare(&[log("a", 1, &[1, 1, 1]), gap]),
            Verdict::Different { index: 2, .. }
        ));
    }

    #[test]
    fn disjoint_logs_have_no_common_range() {
        assert_eq!(
            compare(&[log("a", 1, &[1]), log("b", 5, &[1])]),
            Verdict::NothingInCommon
        );
        assert_eq!(compare(&[]), Verdict::NothingInCommon);
        assert_eq!(
            compare(&[log("a", 1, &[1]), MemberLog::default()]),
            Verdict::NothingInCommon
        );
        let down = MemberLog {
            failure: Some("down".to_owned()),
            ..MemberLog::default()
        };
        assert_eq!(
            compare(&[log("a", 1, &[1]), down]),
            Verdict::Same { from: 1, to: 1 }
        );
    }
}
