//! Adapts the items of earlier releases to the current ones.

use crate::demo::{AFTER_HELP, DemoArguments, run_with};
use almadia_client::global::Output;
use std::path::PathBuf;
use std::process::ExitCode;

/// The arguments of `almadia demo`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct Flags {
    /// Number of members.
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(3..=9))]
    pub members: u8,
    /// Leave the cluster running after the demo, with fault injection enabled.
    #[arg(long)]
    pub keep: bool,
    /// Stop the cluster after the demo, but keep its data and logs.
    #[arg(long)]
    pub keep_data: bool,
    /// Directory for data and logs [default: a new temporary directory].
    #[arg(long, value_name = "DIR")]
    pub directory: Option<PathBuf>,
}

fn current(flags: Flags) -> DemoArguments {
    DemoArguments {
        members: flags.members,
        keep: flags.keep,
        keep_data: flags.keep_data,
        directory: flags.directory,
        witness: false,
    }
}

/// Runs the demo. The exit code indicates whether all checks passed.
pub fn run(flags: Flags, output: Output) -> ExitCode {
    run_with(&current(flags), output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: clap::Args>(line: &str) -> T {
        let matches = T::augment_args(clap::Command::new("demo")).try_get_matches_from(line.split(' '));
        T::from_arg_matches(&matches.unwrap()).unwrap()
    }

    #[test]
    fn released_flags_select_the_same_demo() {
        for line in [
            "demo",
            "demo --members 5 --keep",
            "demo --keep-data --directory d",
        ] {
            assert_eq!(
                format!("{:?}", current(parse(line))),
                format!("{:?}", parse::<DemoArguments>(line))
            );
        }
    }
}
