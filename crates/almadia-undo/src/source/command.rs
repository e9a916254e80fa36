//! Starts `almadia history`, `almadia undo` and `almadia kube`.
//!
//! They need no signal handlers, because their temporary files are anonymous and an interrupted undo can be resumed.

use std::process::ExitCode;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::etcdctl::Kind;
use almadia_client::foreground::Foreground;
use almadia_client::global::{GlobalOptions, Output};
use almadia_client::login::{Login, LoginSource};

use crate::history::{self, HistoryArguments};
use crate::kube::{self, KubeArguments};
use crate::undo::{self, UndoArguments};

/// Runs `almadia history` as the user that `login` returns.
pub fn run_history(
    arguments: &HistoryArguments,
    global: &GlobalOptions,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(Command::History(arguments), global, Box::new(login))
}

/// Runs `almadia undo` as the user that `login` returns.
pub fn run_undo(
    arguments: &UndoArguments,
    global: &GlobalOptions,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(Command::Undo(arguments), global, Box::new(login))
}

/// Runs `almadia kube` as the user that `login` returns.
pub fn run_kube(
    arguments: &KubeArguments,
    global: &GlobalOptions,
    login: impl FnOnce() -> Result<Option<Login>, CommandError>,
) -> ExitCode {
    run(Command::Kube(arguments), global, Box::new(login))
}

enum Command<'a> {
    History(&'a HistoryArguments),
    Undo(&'a UndoArguments),
    Kube(&'a KubeArguments),
}

fn run(command: Command<'_>, global: &GlobalOptions, login: LoginSource<'_>) -> ExitCode {
    let command = async {
        // etcdctl has no such commands, so its `--write-out json` means Almadia's JSON.
        let output = match global.print_as()? {
            Output::Etcdctl(form) if form.kind == Kind::Json => Output::Json,
            Output::Etcdctl(_) => Output::Text,
            output => output,
        };
        let (cluster, login) = (Cluster::new(global)?, login()?);
        let connection = undo::flags::connection(global, login.as_ref());
        let cluster = cluster.with_login(login);
        match command {
            Command::History(arguments) => history::run(arguments, &cluster, output).await,
            Command::Undo(arguments) => undo::run(arguments, &cluster, output).await,
            Command::Kube(arguments) => kube::run(arguments, &cluster, &connection, output).await,
        }
    };
    let command = super::etcd::with_shared_reader(Box::pin(command));
    almadia_client::finish(Foreground::new().and_then(|foreground| foreground.block_on(command)))
}
