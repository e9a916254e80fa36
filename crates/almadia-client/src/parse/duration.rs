//! Parses durations as Go does: `1m30s`, `1.5h`, `100ms`, `0`.

use std::time::Duration;

const ALLOWED: &str = "expected a duration such as 100ms, 20s, 1m30s or 1.5h";

/// Nanoseconds per unit; longer names first, since `ms` begins with `m`.
const UNITS: [(&str, i128); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Parses a non-negative duration.
///
/// # Errors
/// Returns a description of the expected format.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let nanoseconds = nanoseconds(text)?;
    u64::try_from(nanoseconds)
        .map(Duration::from_nanos)
        .map_err(|_| ALLOWED)
}

/// Parses a signed duration in nanoseconds. Some etcd settings use negative values for "never".
///
/// # Errors
/// Returns a description of the expected format.
pub fn nanoseconds(text: &str) -> Result<i64, &'static str> {
    let text = text.trim();
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let total = if rest == "0" { Some(0) } else { sum(rest) };
    total
        .and_then(|total| i64::try_from(sign * total).ok())
        .ok_or(ALLOWED)
}

/// Parses and sums a sequence of numbers with unit suffixes.
fn sum(mut rest: &str) -> Option<i128> {
    let mut total = 0_i128;
    let mut is_empty = true;
    while !rest.is_empty() {
        let len = rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.')?;
        let (number, after) = rest.split_at(len);
        let (unit, nanoseconds) = UNITS.iter().find(|(unit, _)| after.starts_with(unit))?;
        total = total.checked_add(scaled(number, *nanoseconds)?)?;
        rest = &after[unit.len()..];
        is_empty = false;
    }
    (!is_empty).then_some(total)
}

/// Multiplies the number by the unit, without floating-point rounding: 0.1s is 100 000 000 ns.
fn scaled(number: &str, unit: i128) -> Option<i128> {
    let (before, after) = number.split_once('.').unwrap_or((number, ""));
    if before.is_empty() && after.is_empty() || after.contains('.') {
        return None;
    }
    let digits = |text: &str| -> Option<i128> {
        if text.is_empty() {
            return Some(0);
        }
        text.parse().ok()
    };
    // No unit has more than 13 digits, so further decimals are less than a nanosecond.
    let after = &after[..after.len().min(13)];
    let divisor = 10_i128.pow(u32::try_from(after.len()).ok()?);
    digits(before)?
        .checked_mul(unit)?
        .checked_add(digits(after)? * unit / divisor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        for (text, milliseconds) in [
            ("2h", 7_200_000),
            ("1h30m", 5_400_000),
            ("1m30s", 90_000),
            ("1.5h", 5_400_000),
            ("1.5s", 1500),
            (".5s", 500),
            ("1.s", 1000),
            ("0.1s", 100),
            ("100ms", 100),
            ("1000us", 1),
            ("1000µs", 1),
            ("1000000ns", 1),
            ("+20s", 20_000),
            (" 20s\r", 20_000),
            ("0", 0),
            ("-0", 0),
            ("0s", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for bad in [
            "",
            "5",
            "s",
            ".s",
            "-5s",
            "5 s",
            "5sec",
            "1..5s",
            "5s!",
            "5S",
            "999999999999999999h",
            "99999999999999999999999999999999999999999h",
        ] {
            assert_eq!(duration(bad), Err(ALLOWED), "{bad}");
        }
        assert_eq!(nanoseconds("-1.5us"), Ok(-1500));
    }
}
