//! Shows and reverts past changes: `almadia history`, `almadia undo` and `almadia kube`.
//!
//! `source` reads the changes from Almadia, etcd, an archive or a snapshot.

mod history;
mod installation;
mod kube;
mod source;
mod undo;
mod usage;

pub use history::HistoryArguments;
pub use kube::KubeArguments;
pub use source::command::{run_history, run_kube, run_undo};
pub use undo::UndoArguments;
pub use usage::snapshot_usage;
