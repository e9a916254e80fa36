//! Re-exports items under their former names for backward compatibility.

pub use crate::PowerLossMode as Loss;
