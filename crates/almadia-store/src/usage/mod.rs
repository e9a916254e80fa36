//! Reports keys, live bytes and history bytes by prefix, without reading values.
//!
//! Index nodes store aggregates, so querying one prefix takes two root-to-leaf traversals.

mod consumers;
mod groups;
#[cfg(test)]
pub(crate) mod tests;

use crate::view::View;
use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub};

pub use consumers::SpaceConsumers;
pub use groups::{UsageQuery, UsageReport};

/// The space that a set of keys uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The number of live keys.
    pub keys: u64,
    /// Total size of the live keys and their values.
    pub live_bytes: u64,
    /// The encoded size of the superseded versions and tombstones that compaction has not dropped yet.
    pub history_bytes: u64,
}

impl Usage {
    /// Returns the sum of live and history bytes.
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}

impl View {
    /// The usage of the keys that start with `prefix`. The cost does not depend on their number, unless a
    /// [pending deletion](View::deletion_pending) includes them.
    pub fn usage(&self, prefix: &[u8]) -> Usage {
        self.with_expanded(prefix).index.usage(prefix)
    }

    /// The length of a key and its value, or `None` if the key does not exist. An evicted value is not loaded.
    pub fn live_bytes_of(&self, key: &[u8]) -> Option<u64> {
        Some(self.index.get(key)?.version_at(None)?.live_bytes(key.len()))
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            live_bytes: self.live_bytes + other.live_bytes,
            history_bytes: self.history_bytes + other.history_bytes,
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            keys: self.keys - other.keys,
            live_bytes: self.live_bytes - other.live_bytes,
            history_bytes: self.history_bytes - other.history_bytes,
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}
