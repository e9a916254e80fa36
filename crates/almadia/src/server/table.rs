//! Lists every setting of `almadia server`: etcd's, under etcd's names, and our own.
//!
//! Flags, environment and config file are all read with this table. It holds no values and checks none.

mod supported;
mod unsupported;

pub use supported::SECTIONS;

/// One setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    /// The flag's name without dashes, which is the config file's key too.
    pub name: &'static str,
    /// A switch works without a value (`--pre-vote`, `--pre-vote=false`); for other settings the help shows this word.
    pub value: Value,
    pub treatment: SettingSupport,
    pub prefix: Prefix,
    /// The help text; empty for settings that are accepted only for compatibility with etcd.
    pub help: &'static str,
    /// The default as the help states it; empty if there is none.
    pub default: &'static str,
}

/// The prefix of a setting's environment variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefix {
    /// For a setting that etcd has.
    Etcd,
    /// For all others.
    Almadia,
}

impl Prefix {
    /// Returns the prefix without the trailing underscore.
    pub fn text(self) -> &'static str {
        match self {
            Self::Etcd => "ETCD",
            Self::Almadia => "ALMADIA",
        }
    }
}

/// The kind of value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// On or off.
    Switch,
    /// Text; the help shows this word for it.
    Text(&'static str),
}

/// Almadia's support for a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSupport {
    /// It works as described.
    Used,
    /// Accepted without effect; a warning states this reason.
    Ignored(&'static str),
    /// Rejected unless its value disables it, because ignoring it would be unsafe or break a guarantee.
    Refused(&'static str),
}

impl Setting {
    /// Returns whether a variable with this prefix sets it.
    pub fn has_prefix(&self, prefix: Prefix) -> bool {
        prefix == self.prefix || FORMERLY_ETCD_PREFIX.contains(&self.name)
    }

    /// Returns the environment variable: etcd's for etcd's settings, `ALMADIA_…` for our own.
    pub fn environment(&self) -> String {
        let prefix = self.prefix.text();
        format!("{prefix}_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

/// Returns all settings: the supported ones first, then etcd's others.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    let supported = SECTIONS.iter().flat_map(|(_, settings)| *settings);
    supported.chain(unsupported::SETTINGS)
}

/// Finds a setting by its name, also by one from an earlier release; etcd 3.5 called some of them `experimental-…`.
pub fn find(name: &str) -> Option<&'static Setting> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    let renamed = RENAMED.iter().find(|(earlier, _)| *earlier == name);
    let name = renamed.map_or(name, |(_, now)| now);
    settings().find(|setting| setting.name == name)
}

/// Names of earlier releases, each with the current one.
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
