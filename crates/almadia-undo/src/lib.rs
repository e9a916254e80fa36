//! Shows and reverts past changes: `almadia history`, `almadia undo` and `almadia kube`.
//!
//! `source` reads the changes from a cluster or from an archive.

mod history;
mod kube;
mod source;
mod undo;

pub use history::HistoryArguments;
pub use kube::KubeArguments;
pub use source::command::{run_history, run_kube, run_undo};
pub use undo::UndoArguments;
