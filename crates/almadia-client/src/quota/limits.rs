//! Parses the limits of a quota, and merges them into an existing one.

use almadia_proto::almadia_v1::{Priority, Quota};

use crate::parse;

/// The new value of a limit; `None` removes the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LimitUpdate<T>(pub(super) Option<T>);

/// The limits that a command changes.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(required = true, multiple = true)]
pub(super) struct QuotaLimitArguments {
    /// Maximum length of the live keys and values (for example 1GiB), or "none".
    #[arg(long, value_name = "BYTES", value_parser = bytes, allow_negative_numbers = true)]
    pub(super) bytes: Option<LimitUpdate<u64>>,
    /// Maximum number of live keys, or "none".
    #[arg(long, value_name = "N", value_parser = keys, allow_negative_numbers = true)]
    pub(super) keys: Option<LimitUpdate<u64>>,
    /// Priority of writes under overload: high, normal, low, or "none" for that of the enclosing prefix.
    #[arg(long, value_parser = priority)]
    pub(super) priority: Option<LimitUpdate<i32>>,
    /// Maximum rate of writes, or "none".
    #[arg(long, value_name = "N", value_parser = rate, allow_negative_numbers = true)]
    pub(super) writes_per_second: Option<LimitUpdate<u64>>,
}

impl QuotaLimitArguments {
    /// Extracts the limits from `quota`.
    pub(super) fn of(quota: &Quota) -> Self {
        Self {
            bytes: quota.bytes.map(Some).map(LimitUpdate),
            keys: quota.keys.map(Some).map(LimitUpdate),
            priority: quota.priority.map(Some).map(LimitUpdate),
            writes_per_second: quota.writes_per_second.map(Some).map(LimitUpdate),
        }
    }

    /// Applies only the limits that are unset in `quota`.
    pub(super) fn fill_in(&self, quota: Quota) -> Quota {
        Self::of(&quota).merge_into(self.merge_into(quota))
    }

    /// Changes the given limits and keeps the others.
    pub(super) fn merge_into(&self, mut quota: Quota) -> Quota {
        quota.bytes = self.bytes.map_or(quota.bytes, |limit| limit.0);
        quota.keys = self.keys.map_or(quota.keys, |limit| limit.0);
        quota.priority = self.priority.map_or(quota.priority, |limit| limit.0);
        quota.writes_per_second = (self.writes_per_second).map_or(quota.writes_per_second, |limit| limit.0);
        quota
    }
}

pub(super) fn bytes(text: &str) -> Result<LimitUpdate<u64>, String> {
    limit(text, |text| {
        parse::size(text).or_else(|expected| fractional_size(text).ok_or(expected))
    })
}

/// Parses a fractional size such as `1.5 GiB`, as printed by `quota list`.
fn fractional_size(text: &str) -> Option<u64> {
    let (number, unit) = text.trim().split_at(
        text.trim()
            .find(|letter: char| !matches!(letter, '0'..='9' | '.'))?,
    );
    let unit_bytes = parse::size(&format!("1{unit}"))
        .ok()
        .filter(|_| unit.contains(['i', 'I']))?;
    let bytes = number.parse::<f64>().ok()? * unit_bytes as f64;
    (bytes < u64::MAX as f64).then_some(bytes as u64)
}

pub(super) fn keys(text: &str) -> Result<LimitUpdate<u64>, String> {
    limit(text, parse::whole)
}

/// Parses a rate limit. 0 is rejected, because it could mean either no writes or no limit.
pub(super) fn rate(text: &str) -> Result<LimitUpdate<u64>, String> {
    limit(text, |text| {
        let rate = parse::whole(text).ok().filter(|rate| *rate > 0);
        rate.ok_or("expected a whole number of at least 1")
    })
}

pub(super) fn priority(text: &str) -> Result<LimitUpdate<i32>, String> {
    limit(text, |text| {
        let name = format!("PRIORITY_{}", text.trim().to_ascii_uppercase());
        Priority::from_str_name(&name)
            .map(i32::from)
            .ok_or("expected high, normal or low")
    })
}

/// Returns the command-line name of a priority.
pub(super) fn priority_name(number: i32) -> &'static str {
    match Priority::try_from(number) {
        Ok(Priority::High) => "high",
        Ok(Priority::Normal) => "normal",
        Ok(Priority::Low) => "low",
        _ => "unknown",
    }
}

/// Rejects ambiguous number formats, because an accidentally low limit blocks a tenant's writes.
fn reject_ambiguous(text: &str) -> Result<(), String> {
    let text = text.trim();
    let end = text.find(|letter: char| !matches!(letter, '0'..='9' | '.' | '_'));
    let (number, suffix) = text.split_at(end.unwrap_or(text.len()));
    let cause = match (number.split_once('.'), number.starts_with('0')) {
        _ if suffix.starts_with(['e', 'E']) => return Ok(()),
        (Some((whole, fraction)), false) if (1..=3).contains(&whole.len()) && fraction.len() == 3 => {
            "the point may separate thousands or a fraction; write a whole number, in a smaller unit if necessary"
        }
        (None, true) if number.len() > 1 => "a leading zero may mean an octal number; omit it",
        _ => return Ok(()),
    };
    Err(format!("{number} is ambiguous: {cause}"))
}

fn limit<T>(text: &str, parse: impl Fn(&str) -> Result<T, &'static str>) -> Result<LimitUpdate<T>, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(LimitUpdate(None));
    }
    reject_ambiguous(text)?;
    let value = parse(text).map_err(|expected| format!("{expected}, or \"none\" for no limit"))?;
    Ok(LimitUpdate(Some(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_number_is_rejected() {
        for text in ["100.000", " 1.000\r", "2.500", "0100"] {
            for result in [keys(text), rate(text), bytes(text), bytes(&format!("{text} MiB"))] {
                assert!(result.unwrap_err().contains("is ambiguous"), "{text}");
            }
        }
        for text in ["1024", "1_024", "1024.000", "1.024e3", "0x400", "1.0KiB"] {
            assert_eq!(bytes(text), Ok(LimitUpdate(Some(1024))), "{text}");
        }
        assert_eq!(
            [bytes("0"), bytes("0.125KiB")],
            [0, 128].map(|limit| Ok(LimitUpdate(Some(limit))))
        );
    }

    #[test]
    fn size_accepts_fraction_but_rejects_ambiguous_unit() {
        for text in ["1.5GiB", " 1.5 gib", "1536Mi", "1610612736"] {
            assert_eq!(bytes(text), Ok(LimitUpdate(Some(3 << 29))), "{text}");
        }
        assert_eq!(bytes("None"), Ok(LimitUpdate(None)));
        for text in ["1.5", "1.5GB", "-1.5GiB", "GiB", "1.2.3KiB", "99999999999TiB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn preset_preserves_raised_limit() {
        let preset = almadia_proto::quota_preset::kubernetes("/registry").remove(0);
        let raised = almadia_proto::message!(Quota { bytes: Some(4 << 30) });
        let quota = QuotaLimitArguments::of(&preset).fill_in(raised);
        assert_eq!(
            (quota.bytes, quota.priority),
            (Some(4 << 30), Some(Priority::Low.into()))
        );
    }
}
