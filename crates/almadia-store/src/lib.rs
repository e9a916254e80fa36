//! Turns committed commands into revisions, outcomes and views.
//!
//! A [`Store`] applies commands in log order and publishes an immutable [`View`] after each batch, which readers
//! use without locks. The result depends only on the log: there is no clock, no randomness and no hash map order, and no command makes it
//! panic. `docs/internals/store.md` describes the parts.
//!
//! Only [`disk`], which keeps checkpoints, uses files. With [`PagingBudget`], checkpointed records may be evicted.

mod alarm;
mod apply;
mod auth;
mod bounds;
mod changes;
mod cluster;
mod compaction;
mod cost;
mod deletion;
pub mod disk;
mod downgrade;
mod growth;
mod hash;
mod import;
mod index;
mod journal;
mod lease;
mod outcome;
mod paging;
mod provenance;
mod quota;
mod read;
mod record;
mod released;
mod restore;
mod retention;
mod revision_log;
mod sequence;
mod steps;
mod store;
mod table;
mod timeline;
mod txn;
mod usage;
mod versions;
mod view;
mod view_age;
pub mod watch;

pub use alarm::{Alarm, AlarmTable};
pub use apply::stores;
pub use auth::{AuthTable, RequiredPermission, Role, User};
pub use bounds::prefix_end;
pub use changes::{Change, ChangePage, ChangeQuery};
pub use downgrade::Downgrade;
pub use growth::Growth;
pub use hash::{CompactionHashState, HistoryHash};
pub use journal::{EventKind, Journal, JournalEvent};
pub use lease::{HeldKey, Lease, LeaseChange, LeaseTable};
pub use outcome::{
    AuthRefusal, CommandResponse, ImportRefusal, OpResult, Outcome, RangeResult, Refusal, TxnResult,
};
pub use paging::{BlockingRunner, Memory, MemoryConsumer, MemoryPlan, PagingBudget};
pub use provenance::Provenance;
pub use quota::{QuotaExceeded, QuotaStatus, QuotaTable};
pub use record::{KEY_BYTES_MAX, Position, Record, RecordError, RecordParts};
pub use restore::{RestoreError, RestoredState};
pub use store::{Store, UnreadableValueError, ViewHandle};
pub use table::TableError;
pub use txn::{NESTING_MAX, is_read_only};
pub use usage::{SpaceConsumers, Usage, UsageQuery, UsageReport};
pub use view::{Sizes, View};
pub use view_age::ViewAges;
pub use watch::WatchHub;

/// For Almadia's own crates; may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::auth::may_read_some;
    pub use crate::disk::checkpoint_files::{CheckpointFile, checkpoint_files};
    pub use crate::disk::lost_files::{detach, lost_file};
    pub use crate::disk::retained::filter::ChangeFilter;
    pub use crate::quota::enforce::for_each_put;
    pub use crate::retention::{PolicyOrigin, policy_origin};
    pub use crate::watch::grace::{advance_watch_clock, report_space_shortage};
}

#[doc(hidden)]
pub use released::*;
