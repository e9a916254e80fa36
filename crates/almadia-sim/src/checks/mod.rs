//! Checks a cluster's guarantees on a recorded [`History`], with one module per guarantee.
//!
//! The checks are pure functions of the history. Most need the changes of each revision as reported by the members: the
//! [`Witness`]. A case that the witness cannot decide counts as a failure.

#[cfg(test)]
mod brute_force;
mod catalog;
pub mod cluster;
mod compaction;
mod durable;
mod execute;
mod explain;
#[cfg(test)]
mod large_history_tests;
mod leases;
mod linear;
mod linearization_point;
mod locks;
mod revisions;
#[cfg(test)]
mod sample;
mod watch;
mod witness;

pub(crate) use catalog::Check;
pub use leases::{CLOCK_LEAP, LeaseBounds};
pub use linear::Order;
pub use witness::Witness;

use crate::history::History;
use std::fmt;

#[doc(hidden)]
pub use self::Invariant as Promise;

/// Maximum number of findings kept per guarantee.
pub const FINDINGS_MAX: usize = 20;

/// A guarantee that a history violates or leaves undecided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The affected guarantee.
    pub promise: Invariant,
    /// Description of the violation, with revisions, keys and times.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.promise.name(), self.what)
    }
}

/// A checked guarantee. Each has its own module, except that the nine watch guarantees share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// All members report the same changes, without gaps (`witness.rs`).
    OneStory,
    /// Revisions and versions increase without gaps (`revisions.rs`).
    Revisions,
    /// Acknowledged writes are never lost (`durable.rs`).
    Durable,
    /// All responses are consistent with one order that respects real time (`linear.rs`).
    Linear,
    /// A watcher receives only matching events (`watch.rs`, like all watch guarantees).
    WatchFilter,
    /// Event revisions never decrease.
    WatchOrdered,
    /// No event is delivered twice.
    WatchUnique,
    /// No revision is split across responses.
    WatchAtomic,
    /// A progress notification implies that all earlier events were delivered.
    WatchBookmarkable,
    /// A watch delivers all events from its start revision.
    WatchResumable,
    /// No event is skipped.
    WatchReliable,
    /// A put event correctly reports whether it created the key.
    WatchIsCreate,
    /// `prev_kv` is the key's previous value.
    WatchPrevKv,
    /// Leases expire neither early nor later than documented (`leases.rs`).
    Leases,
    /// Exactly the compacted revisions are reported as compacted (`compaction.rs`).
    Compaction,
    /// A lock has at most one holder at a time (`locks.rs`).
    Locks,
}

impl Invariant {
    /// A short name for reports.
    pub fn name(self) -> &'static str {
        match self {
            Invariant::OneStory => "one story",
            Invariant::Revisions => "revisions",
            Invariant::Durable => "durable",
            Invariant::Linear => "linearizable",
            Invariant::WatchFilter => "watch: filter",
            Invariant::WatchOrdered => "watch: ordered",
            Invariant::WatchUnique => "watch: unique",
            Invariant::WatchAtomic => "watch: atomic",
            Invariant::WatchBookmarkable => "watch: bookmarkable",
            Invariant::WatchResumable => "watch: resumable",
            Invariant::WatchReliable => "watch: reliable",
            Invariant::WatchIsCreate => "watch: is_create",
            Invariant::WatchPrevKv => "watch: prev_kv",
            Invariant::Leases => "leases",
            Invariant::Compaction => "compaction",
            Invariant::Locks => "locks",
        }
    }
}

/// Collects a bounded number of findings per guarantee.
#[derive(Debug, Default)]
struct Findings {
    kept: Vec<Finding>,
}

impl Findings {
    fn add(&mut self, promise: Invariant, what: impl FnOnce() -> String) {
        let same = self.kept.iter().filter(|finding| finding.promise == promise);
        if same.count() < FINDINGS_MAX {
            let what = what();
            self.kept.push(Finding { promise, what });
        }
    }
}

/// Checks every guarantee on a history. An empty result means that the history shows no violation.
pub fn check_all(history: &History, bounds: LeaseBounds) -> Vec<Finding> {
    let mut findings = Findings::default();
    let witness = witness::merge(&history.changes, &mut findings);
    let model = execute::model_of(&witness);
    revisions::check(history, &witness, &mut findings);
    durable::check(history, &witness, &mut findings);
    let order = linear::check(history, &witness, &model, &mut findings);
    watch::check(history, &witness, &model, &mut findings);
    compaction::check(history, &order, &mut findings);
    leases::check(history, &order, bounds, &mut findings);
    locks::check(history, bounds, &mut findings);
    findings.kept
}
