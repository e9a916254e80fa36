//! Builds the command line of `almadia server` from the table of settings.
//!
//! It also accepts etcd's single-dash flags. It validates only flag names, not values.

use super::table::{self, SettingSupport, ValueKind};
use std::collections::BTreeMap;
use std::ffi::OsString;

/// Client flags that clap accepts globally, as (ID, name, hint about the server's equivalent). The server rejects them,
/// because ignoring them could leave TLS disabled unintentionally.
const OF_CLIENTS: [(&str, &str, &str); 8] = [
    ("tls_cert", "cert", "use --cert-file for the server certificate"),
    ("tls_key", "key", "use --key-file for the server's private key"),
    (
        "tls_cacert",
        "cacert",
        "use --trusted-ca-file for the CA of client certificates",
    ),
    (
        "insecure_skip_tls_verify",
        "insecure-skip-tls-verify",
        "use --client-cert-auth=false to accept clients without a certificate",
    ),
    (
        "insecure_transport",
        "insecure-transport",
        "use http:// or https:// in --listen-client-urls to disable or enable TLS",
    ),
    (
        "login_user",
        "user",
        "use 'almadia user add' to create users on a running cluster",
    ),
    (
        "login_password",
        "password",
        "use 'almadia user add' to create users on a running cluster",
    ),
    (
        "endpoints",
        "endpoints",
        "use --listen-client-urls to set the addresses for clients",
    ),
];

/// The given flags and their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flags {
    /// The values by setting name.
    pub given: BTreeMap<&'static str, String>,
}

impl clap::FromArgMatches for Flags {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        if let Some((_, name, instead)) = OF_CLIENTS.iter().find(|(id, ..)| is_given(matches, id)) {
            let message = format!("--{name} is only valid for client commands; {instead}\n");
            return Err(clap::Error::raw(clap::error::ErrorKind::UnknownArgument, message));
        }
        for setting in table::settings() {
            if let Some(text) = matches.get_one::<String>(setting.name) {
                self.given.insert(setting.name, text.clone());
            }
        }
        Ok(())
    }
}

impl clap::Args for Flags {
    fn augment_args(command: clap::Command) -> clap::Command {
        // The last of several values counts, as with etcd.
        command
            .args_override_self(true)
            .args(table::settings().map(argument))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

/// Returns whether the flag is on the command line. Ignores environment variables, which may be meant for clients.
fn is_given(matches: &clap::ArgMatches, id: &str) -> bool {
    matches.try_contains_id(id).unwrap_or(false)
        && matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine)
}

fn argument(setting: &'static table::Setting) -> clap::Arg {
    let argument = clap::Arg::new(setting.name)
        .long(setting.name)
        .action(clap::ArgAction::Set);
    let argument = match setting.value {
        ValueKind::Text(word) => argument.value_name(word).allow_hyphen_values(true),
        ValueKind::Switch => argument
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
    };
    if setting.treatment != SettingSupport::Used {
        return argument.hide(true);
    }
    let default = match setting.default {
        "" => String::new(),
        default => format!(" [default: {default}]"),
    };
    let section = table::SECTIONS
        .iter()
        .find(|(_, settings)| settings.contains(setting));
    argument
        .help(format!(
            "{}{default} [env: {}]",
            setting.help,
            setting.environment()
        ))
        .help_heading(section.map(|(heading, _)| *heading))
}

/// Inserts the `server` command if the binary was invoked as `etcd`, as installers and manifests do.
pub fn called_as_etcd(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    let program = arguments.first().map(std::path::Path::new);
    if program.and_then(std::path::Path::file_name) == Some("etcd".as_ref()) {
        arguments.insert(1, "server".into());
    }
    arguments
}

/// Returns etcd-compatible output if the binary was invoked as `etcd` to print its version, as installers do.
pub fn version_as_etcd(arguments: &[OsString]) -> Option<String> {
    let is_asked = arguments
        .get(2)
        .is_some_and(|first| first == "--version" || first == "-version");
    (is_asked && called_as_etcd(arguments.iter().take(1).cloned()).len() > 1).then(|| {
        let api = almadia_etcd::Config::default().version;
        format!(
            "etcd Version: {api}\nAlmadia Version: {}\nGit SHA: {}",
            env!("CARGO_PKG_VERSION"),
            env!("BUILD_COMMIT")
        )
    })
}

/// Normalizes etcd-style flags: adds the second dash, and strips etcd 3.5's `experimental-` prefix. Only flags after
/// the `server` subcommand are rewritten, never their values.
pub fn with_two_dashes(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut result = Vec::new();
    let mut inside = false;
    let mut value_next = false;
    for argument in arguments {
        let is_value = std::mem::take(&mut value_next);
        let flag = argument
            .to_str()
            .filter(|_| inside && !is_value)
            .and_then(known_flag);
        inside = inside || argument == "server";
        let Some((setting, value)) = flag else {
            result.push(argument);
            continue;
        };
        value_next = value.is_none() && matches!(setting.value, ValueKind::Text(_));
        let name = setting.name;
        result.push(
            value
                .map_or_else(|| format!("--{name}"), |value| format!("--{name}={value}"))
                .into(),
        );
    }
    result
}

/// Returns the setting that an argument names with one dash or two, and the value after the equals sign.
fn known_flag(argument: &str) -> Option<(&'static table::Setting, Option<&str>)> {
    let name = argument
        .strip_prefix("--")
        .or_else(|| argument.strip_prefix('-'))?;
    let (name, value) = name
        .split_once('=')
        .map_or((name, None), |(name, value)| (name, Some(value)));
    Some((table::find(name)?, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_client::{global::GlobalOptions, login::LoginArguments};
    use clap::{Args, FromArgMatches};

    /// Ignoring them could start the server without the TLS or authentication that the operator intended.
    #[test]
    fn client_flags_are_rejected_with_server_equivalent() {
        let server = Flags::augment_args(clap::Command::new("server"));
        let command =
            LoginArguments::augment_args(GlobalOptions::augment_args(clap::Command::new("almadia")))
                .subcommand(server);
        for (id, name, instead) in OF_CLIENTS {
            assert!(
                command.get_arguments().any(|argument| argument.get_id() == id),
                "{id}"
            );
            let given = command
                .clone()
                .try_get_matches_from(["almadia", "server", &format!("--{name}=true")])
                .expect("a client's flag");
            let (_, given) = given.subcommand().expect("the server");
            let error = Flags::from_arg_matches(given).expect_err(name).to_string();
            assert!(error.contains(name) && error.contains(instead), "{error}");
        }
    }
}
