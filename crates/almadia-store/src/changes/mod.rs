//! Reads the changes of a key range in order, for watchers and history queries.
//!
//! The cost follows the changes returned, not the length of the history. A reader scans the history while a good part
//! of it matches. Otherwise it gets the positions of its next changes from the index, and reads only those records.

mod compacted;
mod lists;
mod page;
mod reader;

pub(crate) use lists::ChangeLists;
pub use page::{Change, ChangePage, ChangeQuery};
pub(crate) use page::{PageContent, SCANNED_BYTES_MAX};
pub(crate) use reader::ChangeSelection;
