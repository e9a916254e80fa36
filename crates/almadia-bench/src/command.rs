//! Parses and runs the whole command line of `almadia bench`.
//!
//! `BenchArguments` and `SpecialBenchmark` are exhaustive public types, so further flags and subcommands are added here.

use std::process::ExitCode;

use almadia_client::global::GlobalOptions;
use almadia_client::login::LoginArguments;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::BenchArguments;
use crate::engine::load::ArrivalDistribution;
use crate::kubernetes::{self, KubernetesArguments};

const KUBERNETES: &str = "kubernetes";

/// The arguments of `almadia bench`, with all its subcommands.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BenchCommand(BenchmarkSelection);

#[derive(Clone, Debug)]
enum BenchmarkSelection {
    Workloads(Box<BenchArguments>, ArrivalArguments),
    Kubernetes(KubernetesArguments),
}

#[derive(Clone, Debug, Args)]
struct ArrivalArguments {
    /// Distribution of the requests of a fixed rate; not for compaction, lease-expiry and slow-watcher.
    #[arg(
        long,
        value_enum,
        default_value_t,
        ignore_case = true,
        help_heading = "Workload options"
    )]
    arrivals: ArrivalDistribution,
}

impl BenchCommand {
    /// Runs the benchmark. The user needs read and write permission for the prefix `almadia-bench`.
    pub fn run(&self, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
        match &self.0 {
            BenchmarkSelection::Workloads(arguments, more) => {
                crate::run_with_arrivals(arguments, more.arrivals, global, login)
            }
            BenchmarkSelection::Kubernetes(arguments) => {
                crate::finish(kubernetes::run(arguments, global, login), global)
            }
        }
    }
}

impl Args for BenchCommand {
    fn augment_args(command: Command) -> Command {
        ArrivalArguments::augment_args(BenchArguments::augment_args(command))
            .subcommand(KubernetesArguments::augment_args(Command::new(KUBERNETES)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for BenchCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(match matches.subcommand_matches(KUBERNETES) {
            Some(matches) => BenchmarkSelection::Kubernetes(KubernetesArguments::from_arg_matches(matches)?),
            None => BenchmarkSelection::Workloads(
                Box::new(BenchArguments::from_arg_matches(matches)?),
                ArrivalArguments::from_arg_matches(matches)?,
            ),
        }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
