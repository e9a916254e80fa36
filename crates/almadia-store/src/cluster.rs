//! Stores the cluster version and the log time, and applies control commands.
//!
//! Below [`ClusterVersion::HISTORY`] the table is empty and nothing here has an effect, so that the state equals that
//! of a member of an earlier release.

use crate::auth::RequiredPermission;
use crate::journal::EventContent;
use crate::outcome::{CommandResponse, Refusal};
use crate::provenance;
use crate::quota;
use crate::retention;
use crate::table::{MetadataTable, TableError};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{Actor, AlarmKind, Cause, ClusterVersion, Control, ControlKind, Revision};
use bytes::Bytes;
use prost::Message;

/// Replicated cluster-wide state.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ClusterTable {
    /// The cluster version, or 0 if it was never raised.
    #[prost(uint32, tag = "1")]
    version: u32,
    /// The log time, which is the latest timestamp of any applied entry.
    #[prost(uint64, tag = "2")]
    time_ms: u64,
    /// The revision and the time at which the version reached [`ClusterVersion::HISTORY`].
    #[prost(int64, tag = "3")]
    start_revision: i64,
    #[prost(uint64, tag = "4")]
    start_ms: u64,
    #[prost(message, optional, tag = "5")]
    announcement: Option<PendingMembershipProvenance>,
    /// The first log time, which permanently identifies this history.
    #[prost(uint64, tag = "6")]
    lineage: u64,
}

/// The provenance to attach to the next membership entry of the same term.
#[derive(Clone, PartialEq, Eq, Message)]
struct PendingMembershipProvenance {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(bytes = "bytes", tag = "2")]
    provenance: Bytes,
}

impl ClusterTable {
    /// Whether times, authors and the journal are kept.
    pub(crate) fn has_history(&self) -> bool {
        self.version >= ClusterVersion::HISTORY.0
    }

    /// Returns the last revision without provenance, and the time at which recording began (0 if unknown).
    pub(crate) fn history_start(&self) -> Option<(Revision, u64)> {
        (self.has_history()).then_some((Revision(self.start_revision), self.start_ms))
    }

    /// Advances the log time to that of an entry. Returns the time of the entry's changes; 0 if it is unknown.
    pub(crate) fn advance(&mut self, time_ms: u64) -> u64 {
        if time_ms == 0 {
            return 0;
        }
        if self.lineage == 0 {
            self.lineage = time_ms;
        }
        if time_ms > self.time_ms || Mutant::LogTimeGoesBack.is_planted() {
            self.time_ms = time_ms;
        }
        self.time_ms
    }

    /// Returns the stored provenance for a membership entry of this term. An announcement is used only once.
    pub(crate) fn take_announced(&mut self, term: u64) -> Vec<u8> {
        let announcement = self
            .announcement
            .take()
            .filter(|announced| announced.term == term);
        let mut stored = Vec::new();
        match announcement.and_then(|announced| crate::Provenance::decode(&announced.provenance)) {
            // Entries between the announcement and the change may have advanced the time.
            Some(announced) => {
                provenance::encode(
                    self.advance(announced.time_ms),
                    &announced.author,
                    None,
                    &mut stored,
                );
            }
            None => provenance::encode(0, &[], Some(Cause::Cluster), &mut stored),
        }
        stored
    }
}

impl MetadataTable for ClusterTable {
    const SECTION: &'static str = "cluster";

    fn encode(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let table: Self = Message::decode(bytes).map_err(|error| TableError::new(Self::SECTION, error))?;
        if !table.has_history() || table.version > ClusterVersion::LATEST.0 {
            let why = format!("this release does not support cluster version {}", table.version);
            return Err(TableError::new(Self::SECTION, why));
        }
        if !(1..i64::MAX).contains(&table.start_revision) {
            return Err(TableError::new(Self::SECTION, "invalid revision"));
        }
        Ok(table)
    }
}

impl View {
    /// The cluster version.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.cluster.version).max(ClusterVersion::INITIAL)
    }

    /// Returns the log time: the latest timestamp of any applied entry, in milliseconds since the Unix epoch. It is 0
    /// below [`ClusterVersion::HISTORY`].
    pub fn time_ms(&self) -> u64 {
        self.cluster.time_ms
    }

    /// Returns an identifier for this history that is stable even if a restore changes the cluster ID. It is the first
    /// log time, or 0 if there is none yet.
    pub fn lineage(&self) -> u64 {
        self.cluster.lineage
    }
}

/// Applies a control command with its entry's encoded provenance. [`CommandResponse`] has no variant for control
/// commands, so they reuse the empty `LeaseCheckpoint` response.
pub(crate) fn apply(
    state: &mut View,
    actor: Option<&Actor>,
    control: &Control,
    provenance: &[u8],
) -> Result<CommandResponse, Refusal> {
    state.permits(actor, RequiredPermission::Root)?;
    let is_setting = matches!(
        control.kind,
        Some(
            ControlKind::SetQuota(_)
                | ControlKind::DeleteQuota(_)
                | ControlKind::InitialQuotas(_)
                | ControlKind::Retention(_)
        )
    );
    if is_setting && state.alarms.is_raised(AlarmKind::Corrupt) {
        return Err(Refusal::Corrupt);
    }
    match &control.kind {
        Some(ControlKind::InitialQuotas(list)) if state.cluster.has_history() => {
            if !state.quotas.is_configured() {
                for quota in &list.quotas {
                    // The command has no client to report an invalid quota to, so that one is skipped.
                    let _ = apply(
                        state,
                        actor,
                        &ControlKind::SetQuota(quota.clone()).into(),
                        provenance,
                    );
                }
            }
        }
        _ => {
            let version = state.cluster_version();
            execute(state, control, provenance)?;
            if is_setting || state.cluster_version() != version {
                state.record_event(EventContent::Control(control.clone()), provenance, false);
            }
        }
    }
    Ok(CommandResponse::LeaseCheckpoint)
}

/// Executes a permitted control command, without journaling it.
pub(crate) fn execute(state: &mut View, control: &Control, provenance: &[u8]) -> Result<(), Refusal> {
    match &control.kind {
        Some(ControlKind::RaiseVersion(version)) if *version <= ClusterVersion::LATEST.0 => {
            raise(state, ClusterVersion(*version), provenance::time_ms(provenance));
            Ok(())
        }
        _ if !state.cluster.has_history() => Err(Refusal::EmptyOperation),
        Some(ControlKind::SetQuota(quota)) => quota::set(state, quota),
        Some(ControlKind::DeleteQuota(prefix)) => quota::delete(state, prefix),
        Some(ControlKind::Retention(change)) => {
            retention::apply(state, change, provenance::time_ms(provenance))
        }
        Some(ControlKind::AdvanceTime(())) => Ok(()),
        Some(ControlKind::AnnounceMembership(_)) => {
            state.cluster.announcement = Some(PendingMembershipProvenance {
                term: state.applied.1.0,
                provenance: Bytes::copy_from_slice(provenance),
            });
            Ok(())
        }
        _ => Err(Refusal::EmptyOperation),
    }
}

fn raise(state: &mut View, version: ClusterVersion, time_ms: u64) {
    if version <= state.cluster_version() {
        return;
    }
    let table = &mut state.cluster;
    // The users of an existing cluster may rely on compaction to remove deleted values.
    let is_new = !table.has_history() && state.revision == Revision(1);
    if !table.has_history() {
        (table.start_revision, table.start_ms) = (state.revision.0, table.advance(time_ms));
    }
    table.version = version.0;
    if is_new && version >= ClusterVersion::RETENTION {
        retention::initialize(state);
    }
}
