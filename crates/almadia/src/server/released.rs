//! Adapts the server settings of earlier releases to the current ones.

use super::auth_token::AuthToken;
use super::values::RawSettings;
use super::{ConfigError, Flags, LogFormat, LogOutput, config, load_for_start};
use almadia_server::config::ServerConfig;

/// The validated settings of a member, grouped by component.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Settings of the member and its listeners.
    pub server: ServerConfig,
    /// Settings of the API layer.
    pub edge: almadia_etcd::Config,
    /// The token type, which is copied to `edge` once its keys have been read.
    pub auth_token: AuthToken,
    /// The minimum log level.
    pub log_level: tracing::Level,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log destinations.
    pub log_outputs: Vec<LogOutput>,
    /// Whether clients may isolate or kill the member through the fault injection API.
    pub fault_injection: bool,
    /// Warnings for the operator, one line each.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Validates the raw values.
    ///
    /// # Errors
    /// Describes the first invalid setting in one line.
    pub fn from_values(values: &RawSettings) -> Result<Self, ConfigError> {
        config::Settings::from_values(values).map(subset)
    }

    /// Reads the keys that `--auth-token` names.
    ///
    /// # Errors
    /// Returns a one-line error if a key is unreadable or invalid.
    pub fn read_keys(&mut self, read: impl Fn(&str) -> std::io::Result<Vec<u8>>) -> Result<(), ConfigError> {
        config::read_keys(&self.auth_token, &mut self.edge, read)
    }
}

/// Loads the settings from flags and environment, or from the config file that one of them names.
///
/// # Errors
/// Describes the first invalid setting.
pub fn load(flags: &Flags) -> Result<Settings, ConfigError> {
    load_for_start(flags).map(|(settings, _)| subset(settings))
}

fn subset(settings: config::Settings) -> Settings {
    Settings {
        server: settings.server,
        edge: settings.edge,
        auth_token: settings.auth_token,
        log_level: settings.log_level,
        log_format: settings.log_format,
        log_outputs: settings.log_outputs,
        fault_injection: settings.fault_injection,
        warnings: settings.warnings,
    }
}

/// Does nothing, because [`run`](super::run()) fits the allocator to the memory budget itself.
pub fn fit_allocator_to_budget(_flags: &Flags) {}
