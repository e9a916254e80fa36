//! Serves the real API layer over an in-memory backend, for tests.
//!
//! [`FakeBackend`] is a store without consensus. The API layer is instantiated for it only in this crate, behind
//! [`FakeApi`] and [`serve`]. [`FakeMember`] adds request recording and scripted failures for tests of clients.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod backend;
pub mod http2;
mod interceptor;
mod member;

pub use api::{FakeApi, listen, serve, serve_starting};
pub use backend::cluster::{ADDED, FakeMembership, MembershipRequest};
pub use backend::overview::MonitorCounts;
pub use backend::{BackendFaults, CLUSTER, FakeBackend, MEMBER, TERM};
pub use interceptor::{FakeBehavior, HASHING};
pub use member::FakeMember;
