//! Checks that the arguments of all commands treat `-` and empty variables alike.

use std::convert::identity;
use std::path::PathBuf;

use clap::{Arg, Command, CommandFactory};

use super::{AlmadiaCli, EtcdutlCli, usage};

/// Returns every argument of both programs, after the name of its command.
fn all_arguments(adapt: fn(Command) -> Command) -> Vec<(String, Arg)> {
    let mut commands = vec![adapt(AlmadiaCli::command()), adapt(EtcdutlCli::command())];
    let mut arguments = Vec::new();
    while let Some(command) = commands.pop() {
        let named = |argument: &Arg| {
            (
                format!("{} {}", command.get_name(), argument.get_id()),
                argument.clone(),
            )
        };
        arguments.extend(command.get_arguments().map(named));
        commands.extend(command.get_subcommands().cloned());
    }
    arguments
}

/// `tests/interop/test_files.py` runs the commands whose help makes the promise.
#[test]
fn dash_is_a_documented_stream_or_is_rejected() {
    let mut paths = all_arguments(identity);
    paths.retain(|(_, argument)| {
        argument.get_value_parser().type_id() == clap::value_parser!(PathBuf).type_id()
    });
    assert!(paths.len() > 40);
    paths.retain(|(_, argument)| {
        let probe =
            Command::new("probe").arg(Arg::new("path").value_parser(argument.get_value_parser().clone()));
        let is_promised = argument
            .get_help()
            .is_some_and(|help| help.to_string().contains("- for standard"));
        probe.try_get_matches_from(["probe", "-"]).is_ok() != is_promised
    });
    let names = Vec::from_iter(paths.iter().map(|(name, _)| name));
    assert!(
        names.is_empty(),
        "{names:?}: use named_path(), or support and document -"
    );
}

/// clap reads the environment itself, so the test runs again in a process in which every variable is empty.
#[test]
fn empty_variable_counts_as_unset() {
    const IS_CHILD: &str = "ARGUMENT_TEST_CHILD";
    let is_child = std::env::var_os(IS_CHILD).is_some();
    let arguments = all_arguments(if is_child { usage::flowing } else { identity });
    let variables = Vec::from_iter(arguments.iter().filter_map(|(_, argument)| argument.get_env()));
    if is_child {
        return assert!(variables.is_empty(), "{variables:?} are still read");
    }
    assert!(variables.len() > 10);
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("empty_variable_counts_as_unset")
        .env_clear()
        .envs(variables.iter().map(|name| (name, "")))
        .env(IS_CHILD, "1")
        .output();
    let output = String::from_utf8(child.unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
}
