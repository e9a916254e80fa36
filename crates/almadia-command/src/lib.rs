//! Defines the contents of log entries and their encoding.
//!
//! Every member applies a [`Command`] deterministically. Each command is wrapped in a [`Proposal`], which identifies
//! the proposer so that it can match the outcome to its request. The proposal also carries an end-to-end checksum,
//! which protects it on the network and on every disk.
//!
//! The encoding is stable across releases: fields may be added, but field numbers are never reused.

mod auth;
mod command;
mod control;
mod entry;
mod ids;
mod import;
mod lease;
pub mod membership;
pub mod planted;
mod proposal;
mod released;
mod retention;

pub use auth::{
    Actor, AuthChange, AuthChangeKind, AuthDisable, AuthEnable, Permission, RoleGrantPermission, RoleName,
    RoleRevokePermission, UserAdd, UserChangePassword, UserName, UserRole,
};
pub use command::{
    AlarmChange, AlarmKind, COMMANDS_VERSION, Command, Compact, Compare, CompareResult, CompareTarget,
    DecodeError, DeleteRange, DowngradeChange, Kind, Operation, OperationKind, Put, Range, SortOrder,
    SortTarget, Txn,
};
pub use control::{ClusterVersion, Control, ControlKind, MembershipAnnouncement, Priority, Quota, QuotaList};
pub use entry::{Author, Cause, Entry};
pub use ids::{ClusterId, GroupId, LeaseId, LogIndex, MemberId, Revision, Term};
pub use import::{
    Import, ImportBatch, ImportedAuth, ImportedLease, ImportedRecord, ImportedRole, ImportedUser,
};
pub use lease::{LeaseCheckpoint, LeaseGrant, LeaseRemaining, LeaseRevoke};
pub use proposal::{Proposal, ProposalError, Ticket};
pub use retention::{RetentionChange, RetentionPolicy};
