//! Keeps the names from earlier releases.

pub use crate::ModelResponse as Answer;
