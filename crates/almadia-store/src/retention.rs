//! Stores the replicated policy for the retained history, and applies changes to it.
//!
//! The history itself is local to each member; see [`crate::disk`].

use crate::outcome::Refusal;
use crate::table::{MetadataTable, TableError};
use crate::view::View;
use almadia_command::{ClusterVersion, RetentionChange, RetentionPolicy};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// The policy and the last erasure. It is empty below [`ClusterVersion::RETENTION`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RetentionTable {
    #[prost(message, optional, tag = "1")]
    policy: Option<RetentionPolicy>,
    /// Increases whenever the members must discard their files.
    #[prost(uint64, tag = "2")]
    pub(crate) series: u64,
    /// Only changes after this revision are retained. It was current at `since_ms`.
    #[prost(int64, tag = "3")]
    pub(crate) since_revision: i64,
    #[prost(uint64, tag = "4")]
    pub(crate) since_ms: u64,
    /// Whether a command has set the policy.
    #[prost(bool, tag = "5")]
    pub(crate) is_configured: bool,
}

impl RetentionTable {
    /// The policy, if it retains anything.
    pub(crate) fn active(&self) -> Option<&RetentionPolicy> {
        self.policy.as_ref().filter(|policy| policy.is_enabled())
    }
}

impl MetadataTable for RetentionTable {
    const SECTION: &'static str = "retention";

    fn encode(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        // A copy, so that the prefixes do not keep the manifest in memory.
        let table: Self =
            Message::decode(&bytes[..]).map_err(|error| TableError::new(Self::SECTION, error))?;
        let checked = table.policy.iter().try_for_each(RetentionPolicy::check);
        checked.map_err(|why| TableError::new(Self::SECTION, why))?;
        Ok(table)
    }
}

impl View {
    /// The retention policy. A cluster that never had one reports the initial policy with a duration of 0.
    pub fn retention_policy(&self) -> RetentionPolicy {
        self.retention.policy.clone().unwrap_or_else(|| {
            let mut policy = RetentionPolicy::initial();
            policy.duration_ms = 0;
            policy
        })
    }
}

/// How a cluster came to its retention policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyOrigin {
    /// The cluster has never had a policy, and retains nothing.
    Missing,
    /// The cluster was empty when it reached [`ClusterVersion::RETENTION`].
    Initial,
    /// A command has set the policy.
    Set,
}

/// Returns the origin of [`View::retention_policy`].
pub fn policy_origin(view: &View) -> PolicyOrigin {
    match view.retention.policy {
        None => PolicyOrigin::Missing,
        Some(_) if view.retention.is_configured => PolicyOrigin::Set,
        Some(_) => PolicyOrigin::Initial,
    }
}

/// Gives a new cluster the initial policy.
pub(crate) fn initialize(state: &mut View) {
    state.retention = Arc::new(RetentionTable {
        policy: Some(RetentionPolicy::initial()),
        series: 1,
        since_revision: state.revision.0,
        since_ms: state.time_ms(),
        is_configured: false,
    });
}

pub(crate) fn apply(state: &mut View, change: &RetentionChange, time_ms: u64) -> Result<(), Refusal> {
    let is_valid = change.policy.iter().all(|policy| policy.check().is_ok());
    if state.cluster_version() < ClusterVersion::RETENTION || !is_valid {
        return Err(Refusal::EmptyOperation);
    }
    let earlier = state.retention_policy();
    let table = Arc::make_mut(&mut state.retention);
    if change.erase || change.policy.iter().any(|policy| !policy.continues(&earlier)) {
        table.series = table.series.saturating_add(1);
    }
    if change.erase {
        (table.since_revision, table.since_ms) = (state.revision.0, time_ms);
    }
    if change.policy.is_some() {
        (table.policy, table.is_configured) = (change.policy.clone(), true);
    }
    Ok(())
}
