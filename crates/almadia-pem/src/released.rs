//! Keeps the names from earlier releases.

pub use crate::PemBlock as Part;
