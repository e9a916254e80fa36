//! Keeps the names from earlier releases.

pub use crate::{
    BlockingRunner as Blocking, CommandResponse as Answer, CompactionHashState as Sealed,
    MemoryConsumer as MemoryShare, OpResult as OpAnswer, PagingBudget as Paging, RangeResult as RangeAnswer,
    RequiredPermission as Need, TxnResult as TxnAnswer, UnreadableValueError as Unreadable,
    ViewHandle as Views,
};
