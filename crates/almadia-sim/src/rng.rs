//! Generates random numbers from a seed.
//!
//! Each component has its own stream, so that removing one fault changes the rest of the run as little as possible.

#[doc(hidden)]
pub use self::SeededRng as Chance;

/// A SplitMix64 generator (Steele, Lea and Flood 2014), chosen because it is small and platform-independent.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates the generator for the stream named `concern`.
    pub fn new(seed: u64, concern: &str) -> Self {
        let salt = concern.bytes().fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        let mut rng = Self(seed ^ salt);
        rng.draw();
        rng
    }

    /// Returns the next random number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.draw() % bound }
    }

    /// Returns a random number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// Returns true with a probability of `share` / 1000.
    pub fn per_mille(&mut self, share: u64) -> bool {
        self.below(1000) < share
    }

    /// Picks one element. The slice must not be empty.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        assert!(!of.is_empty(), "there is nothing to pick from");
        &of[self.below(of.len() as u64) as usize]
    }

    /// Shuffles a slice.
    pub fn shuffle<T>(&mut self, these: &mut [T]) {
        for last in (1..these.len()).rev() {
            these.swap(last, self.below(last as u64 + 1) as usize);
        }
    }
}

/// Mixes the bits: each input bit affects all output bits.
pub fn mix(number: u64) -> u64 {
    let z = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_independent_and_reproducible() {
        let draw = |seed, concern| SeededRng::new(seed, concern).draw();
        assert_eq!(draw(1, "net"), draw(1, "net"));
        assert_ne!(draw(1, "net"), draw(1, "disk"));
        assert_ne!(draw(1, "net"), draw(2, "net"));
    }

    #[test]
    fn between_covers_exactly_the_inclusive_range() {
        let mut rng = SeededRng::new(3, "bounds");
        let drawn: Vec<u64> = (0..200).map(|_| rng.between(4, 6)).collect();
        assert!((4..=6).all(|wanted| drawn.contains(&wanted)));
        assert!(drawn.iter().all(|number| (4..=6).contains(number)));
        assert_eq!(rng.below(0), 0);
    }
}
