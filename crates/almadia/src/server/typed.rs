//! Parses the text of a setting into its type.
//!
//! Each error names the setting as the operator wrote it, and the allowed values. `None` means that it is unset.

use super::ConfigError;
use super::values::RawSettings;
use almadia_client::parse;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

impl RawSettings {
    /// Returns the text of a setting. An empty one counts as unset, as in etcd.
    pub(super) fn written(&self, name: &str) -> Option<&str> {
        self.text(name).filter(|text| !text.is_empty())
    }

    pub(super) fn complain(&self, name: &str, allowed: impl Display) -> ConfigError {
        ConfigError::new(format!("{}: {allowed}", self.wording(name)))
    }

    /// Parses a setting with `parse`, whose error describes the allowed values.
    pub(super) fn parsed<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        let parsed = self.written(name).map(parse).transpose();
        parsed.map_err(|allowed| self.complain(name, allowed))
    }

    pub(super) fn switch(&self, name: &str, default: bool) -> Result<bool, ConfigError> {
        Ok(self.parsed(name, parse::boolean)?.unwrap_or(default))
    }

    pub(super) fn number<T>(&self, name: &str, range: RangeInclusive<T>) -> Result<Option<T>, ConfigError>
    where
        T: TryFrom<u64> + PartialOrd + Display,
    {
        self.parsed(name, |text| within(parse::whole(text).ok(), &range))
    }

    /// Like [`RawSettings::number`], but also accepts a `KiB`, `MiB` or `GiB` suffix.
    pub(super) fn bytes<T>(&self, name: &str, range: RangeInclusive<T>) -> Result<Option<T>, ConfigError>
    where
        T: TryFrom<u64> + PartialOrd + Display,
    {
        self.parsed(name, |text| within(Some(parse::size(text)?), &range))
    }

    pub(super) fn duration(&self, name: &str) -> Result<Option<Duration>, ConfigError> {
        // In etcd's config file a duration is an integer of nanoseconds. A negative one is treated as 0.
        let nanoseconds = self.parsed(name, |text| match parse::signed(text) {
            Ok(nanoseconds) if self.is_from_file(name) => Ok(nanoseconds),
            _ => parse::nanoseconds(text),
        })?;
        Ok(nanoseconds.map(|nanoseconds| Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0))))
    }
}

fn within<T>(number: Option<u64>, range: &RangeInclusive<T>) -> Result<T, String>
where
    T: TryFrom<u64> + PartialOrd + Display,
{
    let number = number.and_then(|number| T::try_from(number).ok());
    number
        .filter(|number| range.contains(number))
        .ok_or_else(|| format!("must be a number from {} to {}", range.start(), range.end()))
}
