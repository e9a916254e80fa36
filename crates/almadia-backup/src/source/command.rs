//! Starts `almadia history`, `almadia undo` and `almadia kube`.
//!
//! None of them handles signals: their temporary files have no names, and an undo is resumed after any interruption.

use std::process::ExitCode;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::etcdctl::Kind;
use almadia_client::foreground::Foreground;
use almadia_client::global::{Global, Output};
use almadia_client::login::Login;

use crate::history::{self, HistoryArguments};
use crate::kube::{self, KubeArguments};
use crate::undo::{self, UndoArguments};

/// Runs `almadia history` as the user that `login` returns.
pub fn run_history(
    arguments: &HistoryArguments,
    global: &Global,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(global, login, async |cluster, output| {
        history::run(arguments, cluster, output).await
    })
}

/// Runs `almadia undo` as the user that `login` returns.
pub fn run_undo(
    arguments: &UndoArguments,
    global: &Global,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(global, login, async |cluster, output| {
        undo::run(arguments, cluster, output).await
    })
}

/// Runs `almadia kube` as the user that `login` returns.
pub fn run_kube(
    arguments: &KubeArguments,
    global: &Global,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(global, login, async |cluster, output| {
        kube::run(arguments, cluster, output).await
    })
}

fn run(
    global: &Global,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
    command: impl AsyncFnOnce(&Cluster, Output) -> Result<u8, CommandError>,
) -> ExitCode {
    let command = async {
        // etcdctl has no such commands, so its `--write-out json` means Almadia's JSON.
        let output = match global.print_as()? {
            Output::Etcdctl(form) if form.kind == Kind::Json => Output::Json,
            Output::Etcdctl(_) => Output::Text,
            output => output,
        };
        command(&Cluster::new(global)?.with_login(login()?), output).await
    };
    almadia_client::finish(Foreground::new().and_then(|foreground| foreground.block_on(command)))
}
