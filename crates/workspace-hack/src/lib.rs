//! Unifies the features of third-party crates across all test builds.
//!
//! Cargo enables only the features that the selected packages request, so `cargo test -p CRATE` would compile other
//! variants of tokio, syn and everything above them. This crate depends on every library of the workspace, and is a
//! dev-dependency of the other crates. It has no code and is never linked. `scripts/tests/shared-build.py` checks the
//! result.
