//! Generates random numbers and values.

use std::sync::Arc;

/// Size of the random buffer from which compressible values are sliced.
const POOL_BYTES: usize = 1 << 16;

/// A small PRNG (splitmix64), used only to pick keys and fill values.
#[derive(Clone, Debug)]
pub struct SplitMix64(pub u64);

impl SplitMix64 {
    /// Draws the next number.
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// Draws an exponentially distributed number with a mean of 1.
    pub fn exponential(&mut self) -> f64 {
        const STEPS: u64 = 1 << 53;
        (STEPS as f64 / (1 + self.below(STEPS)) as f64).ln()
    }

    /// Draws a number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }
}

/// The source of values.
#[derive(Clone, Debug)]
pub enum ValueSource {
    /// Fully random values, which do not compress individually or together. Generating eight bytes takes about a
    /// nanosecond.
    Random,
    /// Slices of a shared random buffer, which compress across values.
    Compressible(Arc<[u8]>),
}

impl ValueSource {
    /// Creates a source of values of up to `value_bytes` that are compressible across values.
    pub fn compressible(value_bytes: usize) -> Self {
        let mut pool = vec![0; POOL_BYTES.max(2 * value_bytes)];
        Self::Random.fill(&mut SplitMix64(7), &mut pool);
        Self::Compressible(pool.into())
    }

    /// Fills `value`.
    pub fn fill(&self, random: &mut SplitMix64, value: &mut [u8]) {
        match self {
            Self::Random => {
                let (words, rest) = value.as_chunks_mut();
                words.fill_with(|| random.next().to_le_bytes());
                let last = random.next().to_le_bytes();
                rest.copy_from_slice(&last[..rest.len()]);
            }
            Self::Compressible(pool) => {
                let start = random.below((pool.len() - value.len()) as u64) as usize;
                value.copy_from_slice(&pool[start..start + value.len()]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn random_numbers_are_evenly_distributed() {
        let mut random = SplitMix64(1);
        let mut seen = [0_u32; 10];
        for _ in 0..10_000 {
            seen[random.below(10) as usize] += 1;
        }
        assert!(seen.iter().all(|count| (800..1200).contains(count)), "{seen:?}");
    }

    /// Counts the repeated eight-byte sequences in 256 KiB of values, which LZ4 and similar algorithms can compress.
    fn repeats(values: &ValueSource) -> usize {
        let mut random = SplitMix64(3);
        let mut block = vec![0; 256 * 1024];
        block
            .chunks_mut(256)
            .for_each(|value| values.fill(&mut random, value));
        let positions = block.len() - 7;
        let distinct: BTreeSet<&[u8]> = block.windows(8).collect();
        positions - distinct.len()
    }

    #[test]
    fn values_are_compressible_only_on_request() {
        assert_eq!(repeats(&ValueSource::Random), 0);
        assert!(repeats(&ValueSource::compressible(256)) > 100_000);
    }

    #[test]
    fn values_of_all_sizes_are_filled() {
        for values in [ValueSource::Random, ValueSource::compressible(60_000)] {
            let mut random = SplitMix64(1);
            for bytes in [1, 7, 8, 9, 60_000] {
                let (mut one, mut other) = (vec![0; bytes], vec![0; bytes]);
                values.fill(&mut random, &mut one);
                values.fill(&mut random, &mut other);
                assert!(bytes < 7 || one != other, "{bytes}");
            }
        }
    }

    #[test]
    fn exponential_numbers_have_the_right_mean_and_tail() {
        let mut random = SplitMix64(1);
        let numbers = Vec::from_iter((0..10_000).map(|_| random.exponential()));
        assert!((9700.0..10_300.0).contains(&numbers.iter().sum::<f64>()));
        assert!((430..570).contains(&numbers.iter().filter(|number| **number > 3.0).count()));
    }
}
