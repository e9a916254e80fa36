//! Reads random numbers from the operating system.
//!
//! This is the only source of randomness for the server and the layers below it.

use std::fs::File;
use std::io::{self, Read};

#[doc(hidden)]
pub use self::OsRng as Chance;

/// A random number generator backed by `/dev/urandom`.
#[derive(Debug)]
pub struct OsRng {
    source: File,
}

impl OsRng {
    /// Opens the random source.
    ///
    /// # Errors
    /// Fails if it is unavailable, for example if `/dev` is not mounted.
    pub fn open() -> io::Result<Self> {
        let mut rng = Self {
            source: File::open("/dev/urandom")?,
        };
        rng.try_draw()?;
        Ok(rng)
    }

    /// Returns the next random number.
    pub fn draw(&mut self) -> u64 {
        self.try_draw()
            .expect("a source that could be read once can be read again")
    }

    fn try_draw(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.source.read_exact(&mut bytes)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Identical sequences could give two members the same ID.
    #[test]
    fn generators_produce_different_numbers() {
        let (mut one, mut other) = (OsRng::open().unwrap(), OsRng::open().unwrap());
        let mut numbers: Vec<u64> = (0..100).flat_map(|_| [one.draw(), other.draw()]).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), 200);
    }
}
