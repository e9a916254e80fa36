//! Collects raw setting values, each with its source for error messages.
//!
//! Flags override the environment, and a config file replaces both, as in etcd. Values are not validated here.

use super::ConfigError;
use super::file::{self, Entry};
use super::suggestion::{self, concerns_safety};
use super::table::{self, Setting, ValueKind};
use super::variables::{self, is_of_a_service};
use almadia_client::parse;
use almadia_server::config::ApiObject;
use std::collections::BTreeMap;

/// Maximum edit distance at which an unknown config file key is treated as a typo.
const FILE_TYPOS_MAX: usize = 2;

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ValueSource {
    /// A flag on the command line.
    Flag,
    /// The setting's environment variable.
    Environment,
    /// The config file at this path.
    File(String),
}

/// An unparsed value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawValue {
    /// The text; a switch is `true` or `false`.
    pub text: String,
    /// The source of the value.
    pub place: ValueSource,
}

/// Pod metadata from environment variables set through the Kubernetes downward API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodInfo {
    /// `POD_NAME`; by default the host name, which is the same in a pod.
    pub name: Option<String>,
    /// `POD_NAMESPACE`.
    pub namespace: Option<String>,
    /// The address of Kubernetes' API, from `KUBERNETES_SERVICE_HOST` and `KUBERNETES_SERVICE_PORT`.
    pub api: Option<String>,
}

/// The raw values of all explicitly configured settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawSettings {
    /// This process's pod. It is not a setting, so it is read from the environment even with a config file.
    pub pod: PodInfo,
    /// The address by which others can probably reach this machine, if it has one.
    pub host: Option<String>,
    /// The `OTEL_` variables that are not blank, which also apply with a config file.
    pub otel: BTreeMap<String, String>,
    given: BTreeMap<&'static str, RawValue>,
    /// Warnings for the operator about these settings.
    pub warnings: Vec<String>,
}

/// The directory where Kubernetes mounts the credentials of a pod's service account.
const ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

impl PodInfo {
    /// Returns a handle to an object in the pod's namespace. The error names the missing environment variable.
    pub(super) fn object(&self, name: &str) -> Result<ApiObject, &'static str> {
        Ok(ApiObject {
            namespace: self
                .namespace
                .clone()
                .ok_or("POD_NAMESPACE must be set in the environment (downward API: metadata.namespace)")?,
            api: self
                .api
                .clone()
                .ok_or("KUBERNETES_SERVICE_HOST is not set, so this process is not running in a pod")?,
            account: ACCOUNT_DIRECTORY.into(),
            name: name.to_owned(),
        })
    }

    pub(super) fn of(environment: &[(String, String)]) -> Self {
        let find = |wanted: &str| {
            let found = environment
                .iter()
                .find(|(name, text)| name == wanted && !text.is_empty());
            found.map(|(_, text)| text.clone())
        };
        Self {
            name: find("POD_NAME").or_else(|| find("HOSTNAME")),
            namespace: find("POD_NAMESPACE"),
            api: find("KUBERNETES_SERVICE_HOST").map(|host| {
                let port = find("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
                let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
                let host = if is_bare_ipv6 { format!("[{host}]") } else { host };
                format!("https://{host}:{port}")
            }),
        }
    }
}

impl RawSettings {
    /// Combines flags and environment, or reads the config file that one of them names. `environment` has every
    /// variable of the process.
    pub fn gather(
        flags: &BTreeMap<&'static str, String>,
        environment: &[(String, String)],
        read_file: impl Fn(&str) -> std::io::Result<Vec<u8>>,
    ) -> Result<Self, ConfigError> {
        let mut values = Self {
            pod: PodInfo::of(environment),
            otel: super::distributed_tracing::variables(environment),
            ..Self::default()
        };
        let unknown = values.take_environment(environment);
        for (name, text) in flags {
            values.take_flag(name, text)?;
        }
        let path = values.text("config-file").filter(|path| !path.is_empty());
        let Some(path) = path.map(str::to_owned) else {
            for (key, _) in unknown.iter().filter(|(_, text)| !says_no(text)) {
                variables::check_unknown(key, |name| values.text(name).is_some())?;
            }
            if flags.contains_key("config-file") {
                values
                    .warnings
                    .push("ignoring --config-file: its value is empty".to_owned());
            }
            values.warn_of_unknown(&unknown);
            return Ok(values);
        };
        let wrong = |reason: String| ConfigError::new(format!("--config-file {path}: {reason}"));
        let document = read_file(&path).map_err(|error| wrong(format!("cannot read the file: {error}")))?;
        let mut from_file = Self {
            pod: values.pod.clone(),
            otel: values.otel.clone(),
            ..Self::default()
        };
        for entry in file::read(&document).map_err(wrong)? {
            from_file.take_entry(&path, entry)?;
        }
        if from_file.given.is_empty() {
            from_file.warnings.push(format!(
                "--config-file {path} contains no settings; starting with the defaults"
            ));
        }
        let others: Vec<&str> = values
            .given
            .keys()
            .copied()
            .filter(|name| *name != "config-file")
            .collect();
        if !others.is_empty() {
            let message = format!(
                "ignoring these flags and environment variables because --config-file is set: {}",
                others.join(", ")
            );
            from_file.warnings.push(message);
        }
        from_file.warn_of_unknown(&unknown);
        Ok(from_file)
    }

    /// Adds a flag, overriding the corresponding environment variable.
    fn take_flag(&mut self, name: &'static str, text: &str) -> Result<(), ConfigError> {
        if self.text(name).is_some_and(|variable| variable != text) {
            let variable = table::find(name).map(Setting::environment).unwrap_or_default();
            self.warnings
                .push(format!("--{name} overrides the different value in {variable}"));
        }
        self.put(name, text.to_owned(), ValueSource::Flag);
        self.check_switch(name)
    }

    /// Rejects an empty boolean value (`--client-cert-auth=$FORGOTTEN`) instead of treating it as false.
    fn check_switch(&self, name: &str) -> Result<(), ConfigError> {
        let is_switch = table::find(name).is_some_and(|setting| setting.value == ValueKind::Switch);
        if is_switch && self.text(name).is_some_and(str::is_empty) {
            let wording = self.wording(name);
            return Err(ConfigError::new(format!("{wording}: expected true or false")));
        }
        Ok(())
    }

    /// Adds a setting from the file. As in etcd, unknown keys are ignored and the last duplicate wins, except where
    /// that could weaken access control, which is an error.
    fn take_entry(&mut self, path: &str, entry: Entry) -> Result<(), ConfigError> {
        let Entry { name, typed, text } = entry;
        let Some(setting) = table::find(&name) else {
            let meant = suggestion::meant(&name, FILE_TYPOS_MAX);
            let asks_for_nothing = text.is_some_and(|text| says_no(&text));
            let question = meant.map_or_else(String::new, |meant| format!("; did you mean {meant}?"));
            let is_safety = concerns_safety(&typed.to_lowercase()) || meant.is_some_and(concerns_safety);
            if !asks_for_nothing && is_safety {
                return Err(ConfigError::new(format!(
                    "{path}: unknown setting {name}{question}"
                )));
            }
            self.warnings
                .push(format!("{path}: ignoring unknown setting {typed}{question}"));
            return Ok(());
        };
        let text = text.ok_or_else(|| {
            ConfigError::new(format!("--config-file {path}: {typed}: expected a single value"))
        })?;
        if self.text(setting.name).is_some_and(|earlier| earlier != text) {
            let twice = format!("{path}: {} is set twice with different values", setting.name);
            if concerns_safety(setting.name) {
                return Err(ConfigError::new(format!("{twice}; remove one")));
            }
            self.warnings.push(format!("{twice}; using the last one"));
        }
        self.put(setting.name, text, ValueSource::File(path.to_owned()));
        self.check_switch(setting.name)
    }

    /// Adds settings from the environment, and returns unrecognized `ETCD_` and `ALMADIA_` variables.
    fn take_environment<'a>(&mut self, environment: &'a [(String, String)]) -> Vec<(&'a str, &'a str)> {
        let mut unknown = Vec::new();
        // An empty variable counts as not set, as in etcd.
        for (key, text) in environment.iter().filter(|(_, text)| !text.is_empty()) {
            let Some((prefix, name)) = variables::split(key) else {
                continue;
            };
            let setting = table::find(&name).filter(|setting| setting.has_prefix(prefix));
            match setting.filter(|_| !is_of_a_service(key, text)) {
                // The current name wins over an earlier one.
                Some(setting) if self.text(setting.name).is_some() && *key != setting.environment() => {}
                Some(setting) => self.put(setting.name, text.clone(), ValueSource::Environment),
                None if variables::is_expected(prefix, key, text) => {}
                None => unknown.push((key.as_str(), text.as_str())),
            }
        }
        unknown
    }

    /// Warns about variables without effect, as etcd does.
    fn warn_of_unknown(&mut self, unknown: &[(&str, &str)]) {
        if !unknown.is_empty() {
            let keys: Vec<&str> = unknown.iter().map(|(key, _)| *key).collect();
            self.warnings.push(format!(
                "ignoring unrecognized environment variables: {}",
                keys.join(", ")
            ));
        }
    }

    fn put(&mut self, name: &'static str, text: String, place: ValueSource) {
        self.given.insert(name, RawValue { text, place });
    }

    /// Returns the text of a setting, if it was set.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(|given| given.text.as_str())
    }

    /// Returns whether the value comes from a config file, where durations are nanoseconds.
    pub fn is_from_file(&self, name: &str) -> bool {
        self.given
            .get(name)
            .is_some_and(|given| matches!(given.place, ValueSource::File(_)))
    }

    /// Returns the setting and its value as the operator wrote them, for an error message.
    pub fn wording(&self, name: &str) -> String {
        let Some(given) = self.given.get(name) else {
            return format!("--{name}");
        };
        match &given.place {
            ValueSource::Flag => format!("--{name}={}", given.text),
            ValueSource::Environment => {
                let variable = table::find(name).map(Setting::environment).unwrap_or_default();
                format!("{variable}={}", given.text)
            }
            ValueSource::File(path) => format!("{path}: {name}: {}", given.text),
        }
    }

    /// Returns all values, with their settings.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Setting, &str)> {
        self.given
            .iter()
            .filter_map(|(name, given)| Some((table::find(name)?, given.text.as_str())))
    }
}

/// Returns whether the value disables the setting, such as `false` or an empty string.
pub fn asks_for_nothing(setting: &Setting, text: &str) -> bool {
    text.is_empty() || (setting.value == ValueKind::Switch && says_no(text))
}

fn says_no(text: &str) -> bool {
    text.is_empty() || parse::boolean(text) == Ok(false)
}
