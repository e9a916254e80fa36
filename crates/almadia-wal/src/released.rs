//! Names of earlier releases, kept for programs written against them.

pub use crate::{RepairedBit as MendedBit, SegmentPool as Upkeep};

#[doc(hidden)]
pub use crate::{CompletionCallback as Done, RecoveredLog as Recovered};
