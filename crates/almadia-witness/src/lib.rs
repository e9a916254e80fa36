//! Defines the witness: one record that lets either of two members continue alone.
//!
//! This crate has the record, the rules for claiming it, and the interface and self-test of its store. It opens no
//! socket and knows nothing of the Raft library. `docs/internals/witness.md` has the protocol and its safety argument.

mod memory;
mod record;
mod rules;
mod self_test;
mod status;
mod store;

pub use memory::MemoryStore;
pub use record::{LogPosition, Record};
pub use rules::{ClaimStep, Claimant, Ineligible, PairRole, must_detach};
pub use self_test::{SelfTestError, self_test};
pub use status::{WitnessState, WitnessStatus};
pub use store::{REQUEST_TIMEOUT, StoreFuture, StoredValue, VALUE_BYTES_MAX, WitnessStore, with_timeout};
