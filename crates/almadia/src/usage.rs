//! Formats usage errors as one line, and wraps help text to the terminal width.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use almadia_client::command_line::Dialect;
use almadia_client::error::{ETCDCTL_BAD_ARGUMENTS, EXIT_FAILED, EXIT_USAGE};
use almadia_client::output::{tell_line, without_controls};
use almadia_client::parse;

use crate::server;

/// Prints clap's error, or the help or version that was requested.
pub fn complain(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        error.exit();
    }
    let wrong = in_one_line(&rendered(error));
    if Dialect::of_program() == Dialect::Etcd {
        tell_line(&format!("Error: {wrong}"));
        return ExitCode::from(match error.kind() {
            ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => EXIT_FAILED,
            _ => ETCDCTL_BAD_ARGUMENTS,
        });
    }
    let wrong = lease_hint(error).unwrap_or(wrong);
    tell_line(&format!("almadia: {wrong}; see --help"));
    ExitCode::from(EXIT_USAGE)
}

/// Explains leases if the unknown argument is another store's flag for an expiring key.
fn lease_hint(error: &clap::Error) -> Option<String> {
    let flag = error.get(ContextKind::InvalidArg)?.to_string();
    let is_expiry = ["--ttl", "--ex", "--expire", "--expires", "--expiry"].contains(&flag.as_str());
    (error.kind() == ErrorKind::UnknownArgument && is_expiry).then(|| {
        format!(
            "unexpected argument '{flag}' found; a key expires with its lease, as in 'almadia put KEY VALUE --lease \
             $(almadia lease grant SECONDS)'"
        )
    })
}

/// Renders clap's error with user input escaped, so that embedded newlines are not mistaken for clap's own.
fn rendered(error: &clap::Error) -> String {
    let words = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(word) => Some(word),
        _ => None,
    });
    // With the styles, because removing them would also remove the user's escape sequences.
    let styled = error.render().ansi().to_string();
    let escaped = words.fold(styled, |text, word| match without_controls(word) {
        escaped if escaped == *word || word.chars().count() == 1 => text,
        escaped => text.replace(word, &escaped),
    });
    clap::builder::StyledStr::from(escaped).to_string()
}

/// etcdctl's environment variables, used as fallbacks for Almadia's.
const ETCDCTL_VARIABLES: [(&str, &str); 5] = [
    ("ALMADIA_AUTH_JWT_TOKEN", "ETCDCTL_AUTH_JWT_TOKEN"),
    ("ALMADIA_ENDPOINTS", "ETCDCTL_ENDPOINTS"),
    ("ALMADIA_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"),
    ("ALMADIA_USER", "ETCDCTL_USER"),
    ("ALMADIA_PASSWORD", "ETCDCTL_PASSWORD"),
];

/// Adapts the commands to this process's command line and environment: help as wide as the terminal, empty variables
/// count as unset, and switches also accept `--flag=true`.
pub fn flowing(command: clap::Command) -> clap::Command {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    // An incomplete command prints the help, also when variables are set; the server has its own variables.
    let is_server = server::called_as_etcd(std::env::args_os())
        .get(1)
        .is_some_and(|word| word == "server");
    let is_deaf = is_server || is_unfinished(&command, &words);
    let command = command.mut_args(|argument| {
        // The client flags are global, but do not apply to the server.
        let is_hidden = is_server || argument.is_hide_set();
        argument.hide(is_hidden)
    });
    with_truth(in_flow(with_variables(command, is_deaf)), &words)
}

fn with_variables(command: clap::Command, is_deaf: bool) -> clap::Command {
    command
        .mut_args(|argument| with_variable(argument, is_deaf, |name| std::env::var_os(name)))
        .mut_subcommands(|command| with_variables(command, is_deaf))
}

/// Returns true if the arguments consist only of command names and a required subcommand is missing.
fn is_unfinished(command: &clap::Command, words: &[OsString]) -> bool {
    let last = words
        .iter()
        .try_fold(command, |at, word| at.find_subcommand(word));
    last.is_some_and(|last| last.is_subcommand_required_set())
}

fn with_variable(
    argument: clap::Arg,
    is_deaf: bool,
    variable: impl Fn(&str) -> Option<OsString>,
) -> clap::Arg {
    let Some(own) = argument
        .get_env()
        .and_then(|name| name.to_str())
        .map(str::to_owned)
    else {
        return argument;
    };
    let is_said = |name: &str| variable(name).is_some_and(|value| !value.is_empty());
    let other = ETCDCTL_VARIABLES.iter().find(|(name, _)| *name == own);
    match other {
        _ if is_deaf => argument.env(None::<&'static str>),
        _ if is_said(&own) => argument,
        Some((_, other)) if is_said(other) => argument.env(*other),
        _ if variable(&own).is_some() => argument.env(None::<&'static str>),
        _ => argument,
    }
}

/// Makes boolean flags and variables accept every spelling of true and false, and `--flag=value` as in etcdctl. A flag
/// is redefined only if it is given a value, so its help is otherwise unchanged.
fn with_truth(command: clap::Command, words: &[OsString]) -> clap::Command {
    let has_value = |flag: &str| {
        let mut words = words.iter().filter_map(|word| word.to_str());
        words.any(|word| {
            word.strip_prefix("--")
                .and_then(|word| word.split_once('='))
                .is_some_and(|word| word.0 == flag)
        })
    };
    let truth = clap::value_parser!(bool).type_id();
    let command = command.mut_args(|argument| {
        let is_set = matches!(argument.get_action(), clap::ArgAction::Set);
        if is_set && argument.get_value_parser().type_id() == truth {
            return argument.value_parser(parse::boolean);
        }
        let is_switch = matches!(argument.get_action(), clap::ArgAction::SetTrue);
        if !is_switch || !argument.get_long().is_some_and(has_value) {
            return argument;
        }
        argument
            .action(clap::ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .value_parser(parse::boolean)
    });
    command.mut_subcommands(|command| with_truth(command, words))
}

/// Unwraps the trailing help text of all commands, because clap would keep its line breaks when wrapping it.
fn in_flow(command: clap::Command) -> clap::Command {
    let text = command
        .get_after_help()
        .map(|text| in_paragraphs(&text.to_string()));
    let command = match text {
        Some(text) => command.after_help(text),
        None => command,
    };
    command.mut_subcommands(in_flow)
}

/// Joins each paragraph into one line; indented lines stay as they are.
fn in_paragraphs(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let mut joined = String::new();
    let mut previous = "";
    for line in text.lines() {
        match (is_prose(previous), is_prose(line)) {
            (true, true) => joined.push(' '),
            _ if joined.is_empty() => {}
            _ => joined.push('\n'),
        }
        joined.push_str(line);
        previous = line;
    }
    joined
}

/// Condenses clap's error to one line, omitting the usage text.
fn in_one_line(block: &str) -> String {
    let lines = block
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .filter(|line| !line.is_empty());
    let mut text = String::new();
    for line in lines {
        match line.strip_prefix("tip: ") {
            Some(tip) => text.extend(["; ", tip]),
            None if text.is_empty() => text.push_str(line.strip_prefix("error: ").unwrap_or(line)),
            None => text.extend([" ", line]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty variable counts as unset.
    #[test]
    fn expiry_flag_points_to_leases() {
        let hint = |flag| {
            lease_hint(
                &clap::Command::new("put")
                    .try_get_matches_from(["put", flag])
                    .unwrap_err(),
            )
        };
        assert!(hint("--ttl=10").unwrap().contains("lease grant"));
        assert_eq!(hint("--other"), None);
    }

    #[test]
    fn etcdctl_variables_are_used_as_fallback() {
        let read = |own: Option<&str>, other: Option<&str>, is_deaf| {
            let variable = |name: &str| match name {
                "ALMADIA_USER" => own.map(OsString::from),
                "ETCDCTL_USER" => other.map(OsString::from),
                _ => None,
            };
            let argument = clap::Arg::new("user").env("ALMADIA_USER");
            let argument = with_variable(argument, is_deaf, variable);
            argument
                .get_env()
                .and_then(|name| name.to_str())
                .map(str::to_owned)
        };
        let name = |name: &str| Some(name.to_owned());
        assert_eq!(read(Some("a"), Some("b"), false), name("ALMADIA_USER"));
        assert_eq!(read(Some(""), Some("b"), false), name("ETCDCTL_USER"));
        assert_eq!(read(None, Some("b"), false), name("ETCDCTL_USER"));
        assert_eq!(read(Some(""), Some(""), false), None);
        assert_eq!(read(Some("a"), None, true), None);
        // For help.
        assert_eq!(read(None, None, false), name("ALMADIA_USER"));
    }

    #[test]
    fn boolean_flags_accept_explicit_value() {
        let prefix = |word: &str| {
            let words = ["almadia", "get", word].map(OsString::from);
            let get = clap::Command::new("get").arg(
                clap::Arg::new("prefix")
                    .long("prefix")
                    .action(clap::ArgAction::SetTrue),
            );
            let command = with_truth(clap::Command::new("almadia").subcommand(get), &words);
            let matches = command.try_get_matches_from(words).ok()?;
            matches.subcommand()?.1.get_one::<bool>("prefix").copied()
        };
        assert_eq!(prefix("--prefix"), Some(true));
        assert_eq!(
            (prefix("--prefix=true"), prefix("--prefix=F")),
            (Some(true), Some(false))
        );
        assert_eq!(prefix("--prefix=maybe"), None);
        let insecure = |text: &str| {
            let flag = clap::Arg::new("insecure")
                .long("insecure")
                .value_parser(clap::value_parser!(bool));
            let command = with_truth(clap::Command::new("almadia").arg(flag), &[]);
            let matches = command
                .try_get_matches_from(["almadia", "--insecure", text])
                .ok()?;
            matches.get_one::<bool>("insecure").copied()
        };
        assert_eq!(
            (insecure("1"), insecure("False"), insecure("2")),
            (Some(true), Some(false), None)
        );
    }

    #[test]
    fn clap_error_is_condensed_to_one_line() {
        let cases = [
            (
                "error: unexpected argument '--nam' found\n\n  tip: a similar argument exists: '--name'\n\nUsage: almadia server --name <NAME>\n\nFor more information, try '--help'.\n",
                "unexpected argument '--nam' found; a similar argument exists: '--name'",
            ),
            (
                "error: the following required arguments were not provided:\n  <KEY>\n  <VALUE>\n\nUsage: almadia put <KEY> <VALUE>\n",
                "the following required arguments were not provided: <KEY> <VALUE>",
            ),
            (
                "error: invalid value 'putt' for '[LOAD]...'\n  [possible values: put, get]\n\n  tip: a similar value exists: 'put'\n\nFor more information, try '--help'.\n",
                "invalid value 'putt' for '[LOAD]...' [possible values: put, get]; a similar value exists: 'put'",
            ),
        ];
        for (block, line) in cases {
            assert_eq!(in_one_line(block), line);
        }
    }
}
