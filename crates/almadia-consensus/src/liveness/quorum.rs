//! Computes majorities and quorum values over the voters.
//!
//! `voters` has two sets during joint consensus, and then a majority of each is needed.

use std::collections::BTreeSet;

/// Whether the members that satisfy `counts` are a majority.
pub(crate) fn is_majority(voters: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    let has_majority = |set: &BTreeSet<u64>| 2 * set.iter().filter(|id| counts(**id)).count() > set.len();
    !voters.is_empty() && voters.iter().all(has_majority)
}

/// Returns the smallest upper bound on the values of a majority, or `None` if no majority has values.
pub(crate) fn majority_bound<T: Copy + Ord>(
    voters: &[BTreeSet<u64>],
    value: impl Fn(u64) -> Option<T>,
) -> Option<T> {
    let values = voters.iter().flatten().filter_map(|id| value(*id));
    values
        .filter(|bound| is_majority(voters, |id| value(id).is_some_and(|own| own <= *bound)))
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_ignores_slow_minority_and_requires_joint_majority() {
        let bound = |sets: &[&[u64]], missing: &[u64]| {
            let sets: Vec<BTreeSet<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            majority_bound(&sets, |id| (!missing.contains(&id)).then_some(id * 10))
        };
        assert_eq!(bound(&[&[1]], &[]), Some(10));
        assert_eq!(bound(&[&[1, 2, 3]], &[]), Some(20));
        assert_eq!(bound(&[&[1, 2, 3]], &[2]), Some(30));
        assert_eq!(bound(&[&[1, 2, 3]], &[2, 3]), None);
        assert_eq!(bound(&[&[1, 2, 3, 4]], &[]), Some(30));
        assert_eq!(bound(&[&[1, 2, 3], &[1, 4, 5]], &[]), Some(40));
        assert_eq!(bound(&[], &[]), None);
    }
}
