//! Reads settings as etcd does and runs one member with them: `almadia server`.
//!
//! It contains no cluster logic.

mod allocator;
mod auth_token;
#[cfg(test)]
mod command_lines;
mod config;
mod data_dir;
mod discovery;
mod distributed_tracing;
mod faults;
mod file;
mod flags;
#[cfg(test)]
mod fuzz;
mod host;
mod host_inspection;
mod leader_priority;
mod log;
mod metrics;
mod ordinals;
mod read_replica;
mod redaction;
#[cfg(test)]
mod reference;
mod released;
mod restart_test;
mod retention;
mod root_password;
mod run;
mod suggestion;
mod systemd;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod typed;
mod values;
mod variables;
mod witness;
mod yaml;

use almadia_server::config::ApiObject;
pub use flags::{Flags, called_as_etcd, version_as_etcd, with_two_dashes};
pub use log::{LogFormat, LogOutput};
pub use released::{Settings, fit_allocator_to_budget, load};
use root_password::RootPasswordSetting;
use values::RawSettings;
use variables::environment;

/// A one-line configuration error that names the setting and its allowed values. The process exits with code 2.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConfigError {
    message: String,
}

impl ConfigError {
    fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
        }
    }
}

/// Loads the settings from flags and environment, or from the config file that one of them names. The root password is
/// kept out of the settings, which may be printed.
fn load_for_start(flags: &Flags) -> Result<(config::Settings, Option<RootPasswordSetting>), ConfigError> {
    let mut values = RawSettings::gather(&flags.given, &environment(), |path| std::fs::read(path))?;
    let mut settings = load_settings(&mut values)?;
    variables::check_encoding(&mut settings.warnings)?;
    let bcrypt_cost = settings.edge.auth.bcrypt_cost;
    let password = RootPasswordSetting::load(&values, &environment(), bcrypt_cost, &mut settings.warnings)?;
    if let Some(config) = settings.witness.take() {
        settings.checked = settings
            .checked
            .with_witness(config.open().map_err(witness::invalid)?);
    }
    Ok((settings, password))
}

/// Validates the values, and reads the keys of the tokens.
fn load_settings(values: &mut RawSettings) -> Result<config::Settings, ConfigError> {
    values.host = host::own_address(|path| std::fs::read_to_string(path).ok());
    let mut settings = config::Settings::from_values(values)?;
    config::read_keys(&settings.auth_token, &mut settings.edge, |path| {
        std::fs::read(path)
    })?;
    Ok(settings)
}

/// Returns a handle to a Kubernetes object in this pod's namespace.
pub(crate) fn object_beside_pod(name: &str) -> Result<ApiObject, &'static str> {
    values::PodInfo::of(&environment()).object(name)
}

/// Runs a member until shutdown. Returns exit code 2 if the settings are invalid.
pub fn run(flags: Flags) -> std::process::ExitCode {
    run::run(&flags)
}
