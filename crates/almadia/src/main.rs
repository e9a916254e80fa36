//! Runs the `almadia` program: the server, the client commands, the benchmark and the demo.
//!
//! It parses the command line and calls the crates below; it decides nothing.

use std::io::Write;
use std::process::ExitCode;

use almadia::{commands, completions, renew_secrets, server, usage};
use almadia_client::{cert, error, global, login};
use almadia_testbed::demo;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

/// Rust's default allocator returns memory late and takes locks; both slow down a server with many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A strongly consistent key/value store that speaks the etcd v3 API.
#[derive(Debug, Parser)]
#[command(
    name = "almadia",
    version,
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Exit codes: 0 done, 1 refused or failed, 2 wrong command line, 3 cluster not reachable or without leader (nothing was
changed), 4 no such key, 5 a write was sent and its outcome is unknown.

Examples:
  almadia demo                                a cluster to play with
  almadia put color red && almadia get color
  almadia status --cluster --endpoints almadia-0.almadia-peers:2379"
)]
struct Program {
    #[command(flatten)]
    global: global::Global,
    #[command(flatten)]
    login: login::LoginArguments,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a member of a cluster; takes etcd's flags and environment.
    #[command(after_help = "\
Every flag is also a variable and a name in the file of --config-file. A command line, environment or file for etcd starts this server.

Examples:
  almadia server                                   a cluster of one, for clients on this machine
  almadia server --name a --data-dir /var/lib/almadia --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380 \\
    --listen-peer-urls http://10.0.0.1:2380 --listen-client-urls http://10.0.0.1:2379
  almadia server --config-file almadia.yaml")]
    Server(server::Flags),
    /// Run a whole cluster on this machine, to try it.
    Demo(demo::Flags),
    #[command(flatten)]
    Client(commands::ClientCommand),
    /// Keep snapshots in a directory or an S3 bucket.
    Backup(almadia_backup::BackupArguments),
    /// Measure any etcd v3 cluster, or two side by side.
    Bench(Box<almadia_bench::BenchArguments>),
    /// Make certificates for tests and small set-ups, and show them.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Print the completion script of a shell.
    #[command(visible_alias = "completion")]
    Completions(completions::CompletionsArguments),
    /// Write the man pages into a directory, for packages.
    #[command(hide = true)]
    ManPages { directory: std::path::PathBuf },
    /// Issue and renew certificates in Secrets, for the chart.
    #[command(hide = true)]
    RenewSecrets(renew_secrets::Arguments),
}

fn main() -> ExitCode {
    let arguments = server::called_as_etcd(std::env::args_os());
    if let Some(version) = server::version_as_etcd(&arguments) {
        // The reader may have closed the pipe already.
        let _ = writeln!(std::io::stdout(), "{version}");
        return ExitCode::SUCCESS;
    }
    let known = usage::flowing(Program::command());
    let given = known.try_get_matches_from(server::with_two_dashes(arguments));
    let program = match given.and_then(|given| Program::from_arg_matches(&given)) {
        Ok(program) => program,
        Err(error) => return usage::complain(&error),
    };
    match program.command {
        Command::Server(flags) => server::run(flags),
        Command::Demo(flags) => demo::run(flags, program.global.output),
        Command::Client(command) => commands::run(&command, &program.global, &program.login),
        Command::Bench(arguments) => almadia_bench::run(&arguments, &program.global),
        Command::Backup(arguments) => almadia_backup::run(&arguments, &program.global, &program.login),
        Command::RenewSecrets(arguments) => almadia_client::finish(renew_secrets::run(arguments)),
        Command::ManPages { directory } => {
            let written = clap_mangen::generate_to(Program::command(), directory);
            almadia_client::finish(
                written
                    .map(|()| error::EXIT_OK)
                    .map_err(error::CommandError::failed),
            )
        }
        Command::Cert(command) => cert::run(&command, program.global.output),
        Command::Completions(arguments) => {
            let printed = completions::run(&arguments, &mut Program::command());
            almadia_client::finish(printed.map(|()| error::EXIT_OK))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: no two flags contradict each other.
    #[test]
    fn the_command_line_is_consistent() {
        Program::command().debug_assert();
    }

    /// Promise: flags of the client may stand before or after the command.
    #[test]
    fn client_flags_stand_anywhere() {
        for line in ["almadia --timeout 1s get a", "almadia get a --timeout 1s"] {
            let program = Program::try_parse_from(line.split(' ')).expect("valid");
            assert_eq!(program.global.timeout, std::time::Duration::from_secs(1));
        }
    }
}
