//! Keeps the names from earlier releases.

pub use crate::PowerLossMode as Loss;
