//! Finds out how a Kubernetes API server uses the store.

pub(crate) mod manifest;
pub(crate) mod prefixes;
