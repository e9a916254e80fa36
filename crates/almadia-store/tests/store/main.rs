//! Tests the store through its public API.

mod disk;
mod model;
mod rules;
