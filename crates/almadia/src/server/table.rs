//! Lists all settings of `almadia server`, both etcd-compatible and Almadia-specific.
//!
//! Flag, environment and config file parsing all use this table. It neither stores nor validates values.

mod supported;
mod unsupported;

pub use supported::SECTIONS;

/// The definition of a server setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    /// The flag's name without dashes, which is the config file's key too.
    pub name: &'static str,
    /// Whether the setting is a boolean flag (`--pre-vote`, `--pre-vote=false`) or requires a value.
    pub value: ValueKind,
    pub treatment: SettingSupport,
    pub prefix: EnvPrefix,
    /// The help text; empty for settings that are accepted only for compatibility with etcd.
    pub help: &'static str,
    /// The default as the help states it; empty if there is none.
    pub default: &'static str,
}

/// The prefix of a setting's environment variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnvPrefix {
    /// `ETCD_`, for settings shared with etcd.
    Etcd,
    /// `ALMADIA_`, for Almadia-specific settings.
    Almadia,
}

impl EnvPrefix {
    /// Returns the prefix without the trailing underscore.
    pub fn text(self) -> &'static str {
        match self {
            Self::Etcd => "ETCD",
            Self::Almadia => "ALMADIA",
        }
    }
}

/// The kind of value that a setting takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// A boolean flag.
    Switch,
    /// A string, with its placeholder for the help text.
    Text(&'static str),
}

/// Almadia's support for a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSupport {
    /// Fully supported.
    Used,
    /// Accepted without effect; a warning states this reason.
    Ignored(&'static str),
    /// Rejected unless its value disables it, because ignoring it would be unsafe or break a guarantee.
    Refused(&'static str),
}

impl Setting {
    /// Returns whether the setting can be set by an environment variable with this prefix.
    pub fn has_prefix(&self, prefix: EnvPrefix) -> bool {
        prefix == self.prefix || FORMERLY_ETCD_PREFIX.contains(&self.name)
    }

    /// Returns the environment variable: etcd's for etcd's settings, `ALMADIA_…` for our own.
    pub fn environment(&self) -> String {
        let prefix = self.prefix.text();
        format!("{prefix}_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

/// Returns all settings, with the supported ones first.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    let supported = SECTIONS.iter().flat_map(|(_, settings)| *settings);
    supported.chain(unsupported::SETTINGS)
}

/// Looks up a setting by its current name, a former name, or its `experimental-` name in etcd 3.5.
pub fn find(name: &str) -> Option<&'static Setting> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    let renamed = RENAMED.iter().find(|(earlier, _)| *earlier == name);
    let name = renamed.map_or(name, |(_, now)| now);
    settings().find(|setting| setting.name == name)
}

/// Renamed settings, as (old name, current name).
pub const RENAMED: &[(&str, &str)] = &[("wished-size", "target-size")];

/// Almadia's own settings that an earlier release read with etcd's prefix, which still works.
const FORMERLY_ETCD_PREFIX: &[&str] = &["read-replica"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_names_are_unique() {
        let mut names = std::collections::BTreeSet::new();
        for setting in settings() {
            assert!(names.insert(setting.name), "{} is listed twice", setting.name);
        }
    }

    #[test]
    fn only_supported_settings_have_help() {
        for setting in settings() {
            assert_eq!(
                setting.treatment == SettingSupport::Used,
                !setting.help.is_empty(),
                "{}",
                setting.name
            );
        }
    }

    #[test]
    fn names_and_variables_match_etcd() {
        let environment = |name| find(name).map(Setting::environment);
        assert_eq!(
            environment("initial-cluster").as_deref(),
            Some("ETCD_INITIAL_CLUSTER")
        );
        assert_eq!(environment("group").as_deref(), Some("ALMADIA_GROUP"));
        assert_eq!(
            find("experimental-corrupt-check-time"),
            find("corrupt-check-time")
        );
        assert_eq!(find("wished-size"), find("target-size"));
        assert_eq!(find("no-such-thing"), None);
    }
}
