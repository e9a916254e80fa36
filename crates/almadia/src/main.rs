//! Runs the `almadia` program: the server, the client commands, the benchmark and the demo.
//!
//! It only parses the command line and dispatches to the library crates.

#[cfg(test)]
mod argument_tests;
mod command_groups;
#[cfg(test)]
mod command_reference;
#[cfg(test)]
mod reference_page;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use almadia::{completions, renew_secrets, server, usage};
use almadia_cli::internal as commands;
use almadia_client::command_line::{self, Dialect};
use almadia_client::internal::{ManifestArguments, SpaceArguments, named_path};
use almadia_client::{cert, error, etcdutl, global, login};
use almadia_testbed::demo;
use almadia_witness_stores::command as witness;
use clap::{ArgMatches, CommandFactory, Parser, Subcommand};

/// Replaces the default allocator, whose locking and delayed release of memory slow down small-value workloads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A strongly consistent key/value store that speaks the etcd v3 API.
#[derive(Debug, Parser)]
#[command(
    name = "almadia",
    version = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("BUILD_COMMIT"), ")"),
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Exit codes:
  0  success
  1  the request was rejected or failed
  2  invalid command line
  3  the cluster is unreachable or has no leader; nothing was changed
  4  key not found
  5  a write was sent, but its outcome is unknown

Examples:
  almadia demo
  almadia put color red && almadia get color
  almadia status --cluster --endpoints almadia-0.almadia-peers:2379"
)]
struct AlmadiaCli {
    #[command(flatten)]
    global: global::GlobalOptions,
    #[command(flatten)]
    login: login::LoginArguments,
    #[command(flatten)]
    manifest: ManifestArguments,
    /// Authenticate with this JWT instead of a user name and password.
    #[arg(
        long,
        global = true,
        hide = true,
        env = "ALMADIA_AUTH_JWT_TOKEN",
        hide_env_values = true
    )]
    auth_jwt_token: Option<String>,
    #[command(flatten)]
    space: SpaceArguments,
    #[command(subcommand)]
    command: Command,
}

/// Inspect and restore snapshot files (Almadia's replacement for etcdutl).
#[derive(Debug, Parser)]
#[command(name = "etcdutl", subcommand_required = true, arg_required_else_help = true)]
// etcdutl's --timeout is for a file lock, and may be 0.
#[command(mut_arg("timeout", |flag| flag.value_parser(almadia_client::parse::duration)))]
struct EtcdutlCli {
    #[command(flatten)]
    global: global::GlobalOptions,
    #[command(flatten)]
    space: SpaceArguments,
    #[command(subcommand)]
    command: etcdutl::EtcdutlCommand,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster member, configured with etcd's flags and environment variables.
    #[command(after_help = "\
Every flag can also be set with its environment variable, or as a key in the file that --config-file names. Other etcd
flags are accepted and ignored with a warning, except those of the discovery service. A DURATION is written like 250ms
or 1h30m, and BYTES as a number or like 8GiB.

Examples:
  # Run a single-member cluster for clients on this machine
  almadia server
  # Run one member of a three-member cluster
  almadia server --name a --data-dir /var/lib/almadia \\
    --listen-peer-urls http://10.0.0.1:2380 --listen-client-urls http://10.0.0.1:2379 \\
    --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
  # Read all settings from a file
  almadia server --config-file almadia.yaml")]
    Server(server::Flags),
    /// Run a local demo cluster.
    Demo(demo::DemoArguments),
    #[command(flatten)]
    Client(commands::ClientCommand),
    /// Manage backups in a directory or an S3 bucket.
    Backup(almadia_backup::BackupArguments),
    /// Show the changes to keys, with their time and author.
    History(Box<almadia_undo::HistoryArguments>),
    /// Return keys or a Kubernetes namespace to an earlier state.
    Undo(Box<almadia_undo::UndoArguments>),
    /// Inspect and recover Kubernetes objects by kind and name.
    Kube(Box<almadia_undo::KubeArguments>),
    /// Benchmark an Almadia or etcd cluster, or compare two clusters.
    Bench(Box<almadia_bench::BenchCommand>),
    /// Test the witness of a two-member cluster.
    #[command(subcommand)]
    Witness(witness::WitnessCommand),
    /// Generate and inspect TLS certificates.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Print a shell completion script.
    #[command(visible_alias = "completion")]
    Completions(completions::CompletionsArguments),
    /// Write the man pages to a directory (used for packaging).
    #[command(hide = true)]
    ManPages {
        #[arg(value_parser = named_path())]
        directory: std::path::PathBuf,
    },
    /// Issue and renew certificates in Kubernetes Secrets (used by the Helm chart).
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
    let outcome = if etcdutl::is_called_etcdutl() {
        parse(EtcdutlCli::command(), arguments)
            .map(|(program, _)| almadia_client::finish(run_etcdutl(&program)))
    } else {
        let command = match arguments.iter().any(|word| word == "help") {
            true => command_groups::with_grouped_help(AlmadiaCli::command()),
            false => command_groups::with_overview(AlmadiaCli::command()),
        };
        parse(command, arguments).map(|(program, matches)| run(program, &matches))
    };
    outcome.unwrap_or_else(|error| usage::complain(&error))
}

fn parse<P: Parser>(
    command: clap::Command,
    mut arguments: Vec<OsString>,
) -> Result<(P, ArgMatches), clap::Error> {
    let dialect = Dialect::of_program();
    let parser = command_line::lenient(command, dialect);
    match command_line::normalize(&parser, arguments.get(1..).unwrap_or_default(), dialect) {
        Some(line) if line.command != "server" => drop(arguments.splice(1.., line.words)),
        // The server's flags follow the rules of Go's flag package instead.
        _ => arguments = server::with_two_dashes(arguments),
    }
    let matches = usage::flowing(parser).try_get_matches_from(arguments)?;
    Ok((P::from_arg_matches(&matches)?, matches))
}

fn run_etcdutl(program: &EtcdutlCli) -> Result<u8, error::CommandError> {
    program.space.apply();
    let output = program.global.print_as()?;
    let report = etcdutl::run(&program.command, output)?;
    report.print(output).map(|()| report.exit_code)
}

fn run(mut program: AlmadiaCli, matches: &ArgMatches) -> ExitCode {
    if let Err(error) = program.manifest.apply(&mut program.global, matches) {
        return almadia_client::finish(Err(error));
    }
    program.space.apply();
    let token = program.auth_jwt_token.as_deref();
    let log_in = || match token.filter(|token| !token.is_empty()) {
        Some(token) => login::Login::with_token(token).map(Some),
        None => login::Login::new(&program.login),
    };
    match program.command {
        Command::Server(flags) => server::run(flags),
        Command::Demo(arguments) => demo::run_with(&arguments, program.global.output),
        Command::Client(command) => {
            almadia_client::finish(commands::run(&command, &program.global, Box::new(log_in)))
        }
        Command::History(arguments) => almadia_undo::run_history(&arguments, &program.global, log_in),
        Command::Undo(arguments) => almadia_undo::run_undo(&arguments, &program.global, log_in),
        Command::Kube(arguments) => almadia_undo::run_kube(&arguments, &program.global, log_in),
        Command::Bench(command) => {
            if cfg!(unoptimized) {
                almadia_client::output::tell(
                    "warning: this build is not optimized, which distorts the results; use `cargo build --release`",
                );
            }
            command.run(&program.global, &program.login)
        }
        Command::Backup(arguments) => almadia_backup::run(&arguments, &program.global, &program.login),
        Command::RenewSecrets(arguments) => almadia_client::finish(renew_secrets::run(arguments)),
        Command::ManPages { directory } => {
            let written = clap_mangen::generate_to(AlmadiaCli::command(), directory);
            almadia_client::finish(
                written
                    .map(|()| error::EXIT_OK)
                    .map_err(error::CommandError::failed),
            )
        }
        Command::Witness(command) => almadia_client::finish(witness::run(command, program.global.output)),
        Command::Cert(command) => cert::run(&command, program.global.output),
        Command::Completions(arguments) => {
            let printed = completions::run(&arguments, &mut AlmadiaCli::command());
            almadia_client::finish(printed.map(|()| error::EXIT_OK))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        AlmadiaCli::command().debug_assert();
        EtcdutlCli::command().debug_assert();
        command_line::lenient(AlmadiaCli::command(), Dialect::Etcd).debug_assert();
    }

    #[test]
    fn kube_workload_is_not_parsed_as_kubernetes_command() {
        let words = ["bench".into(), "kube".into()];
        assert!(command_line::normalize(&AlmadiaCli::command(), &words, Dialect::Etcd).is_none());
    }

    #[test]
    fn global_flags_work_before_and_after_command() {
        for line in ["almadia --timeout 1s get a", "almadia get a --timeout 1s"] {
            let program = AlmadiaCli::try_parse_from(line.split(' ')).expect("valid");
            assert_eq!(program.global.timeout, std::time::Duration::from_secs(1));
        }
    }
}
