//! Defines everything that a log entry can contain, as types and as bytes.
//!
//! Every member applies a [`Command`] in the same way. It travels inside a [`Proposal`], which names the member that proposed it, so that
//! this member finds the outcome when it applies the entry. It also carries the checksum that protects the bytes from the proposer over the
//! network to every disk.
//!
//! Released bytes never change their meaning: fields may be added, never reused.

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
