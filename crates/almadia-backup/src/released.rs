//! Re-exports names from earlier releases for backward compatibility.

pub use almadia_undo::{HistoryArguments, KubeArguments, UndoArguments, run_history, run_kube, run_undo};
