//! Names of earlier releases, kept for programs written against them.

pub use almadia_undo::{HistoryArguments, KubeArguments, UndoArguments, run_history, run_kube, run_undo};
