//! Computes digests of revision sets, to compare received revisions with written ones.

/// An order-independent digest of a set of revisions: their count and the sum of their hashes. The collision
/// probability is 1 in 2^64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionDigest {
    /// The number of revisions.
    pub count: u64,
    sum: u64,
}

impl RevisionDigest {
    /// Adds a revision. The order of calls does not matter.
    pub fn add(&mut self, revision: u64) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(mixed(revision));
    }

    /// Merges another digest into this one.
    pub fn add_all(&mut self, other: Self) {
        self.count += other.count;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Hashes a number with the splitmix64 finalizer, so that different sets have different sums.
fn mixed(number: u64) -> u64 {
    let mut mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(revisions: &[u64]) -> RevisionDigest {
        let mut digest = RevisionDigest::default();
        revisions.iter().for_each(|revision| digest.add(*revision));
        digest
    }

    #[test]
    fn digest_depends_on_revisions_but_not_order() {
        assert_eq!(digest(&[5, 9, 7]), digest(&[7, 5, 9]));
        assert_ne!(digest(&[5, 9, 7]), digest(&[5, 8, 8]));
        assert_ne!(digest(&[5, 9]), digest(&[5, 9, 9]));
        let mut sum = digest(&[1, 2]);
        sum.add_all(digest(&[3]));
        assert_eq!(sum, digest(&[1, 2, 3]));
    }
}
