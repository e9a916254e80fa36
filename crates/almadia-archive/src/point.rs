//! Parses `--to-time` and `--to-revision`, and prints times.
//!
//! Time zones are never inferred. The flags are parsed after the history is opened, not by clap, so that the error for
//! a bad time can name the nearest restorable point.

use almadia_client::error::CommandError;
use almadia_client::parse;
use chrono::{DateTime, NaiveDateTime, NaiveTime, SecondsFormat, Utc};

/// A point in the history, on the command line.
#[derive(Clone, Debug, Default, clap::Args)]
#[non_exhaustive]
pub struct PointArguments {
    /// Go back to this time: a timestamp with a time zone (2026-03-01T09:30:00Z), or an age (10m, 1h30m, 2d).
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub to_time: Option<String>,
    /// Go back to the state right after this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "to_time", value_parser = revision)]
    pub to_revision: Option<i64>,
    /// Look for the point in this timeline of the archive, as shown by `backup list`. Needed only if several
    /// timelines have the point.
    #[arg(long, value_name = "NUMBER")]
    pub timeline: Option<u32>,
}

/// A requested point in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedPoint {
    /// The state immediately after this revision.
    Revision(i64),
    /// A Unix timestamp in milliseconds.
    Time(u64),
    /// Milliseconds before now.
    Age(u64),
}

/// An invalid or ambiguous time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeParseError {
    cause: String,
    /// A best guess used to find the nearest restorable point: the time interpreted as UTC, or the current time.
    pub guess: RequestedPoint,
}

impl PointArguments {
    /// The requested point; `None` if neither flag was given.
    pub fn target(&self) -> Result<Option<RequestedPoint>, TimeParseError> {
        match (&self.to_time, self.to_revision) {
            (Some(text), _) => parse_time("--to-time", text).map(Some),
            (None, revision) => Ok(revision.map(RequestedPoint::Revision)),
        }
    }
}

impl RequestedPoint {
    /// Returns the target's absolute time, or `None` for a revision.
    pub fn time_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Self::Revision(_) => None,
            Self::Time(time_ms) => Some(time_ms),
            Self::Age(age_ms) => Some(now_ms.saturating_sub(age_ms)),
        }
    }
}

impl TimeParseError {
    /// Converts to a command error. `nearest` describes the nearest restorable point, if any.
    pub fn into_error(self, nearest: Option<String>) -> CommandError {
        CommandError::usage(match nearest {
            Some(nearest) => format!("{}; the nearest restorable point is {nearest}", self.cause),
            None => self.cause,
        })
    }
}

/// Returns the current Unix time in milliseconds.
pub fn now_ms() -> u64 {
    Utc::now().timestamp_millis().max(0).cast_unsigned()
}

/// Formats a time so that `--to-time` accepts it; 0 is "unknown".
pub fn format_time(time_ms: u64) -> String {
    almadia_client::output::format_time(time_ms)
}

/// Formats a point: `revision 7 (2026-03-01T09:30:00.000Z)`.
pub fn format_point(revision: i64, time_ms: u64) -> String {
    match time_ms {
        0 => format!("revision {revision}"),
        _ => format!("revision {revision} ({})", format_time(time_ms)),
    }
}

/// Parses a positive revision number.
pub fn revision(text: &str) -> Result<i64, &'static str> {
    let revision = text.trim().parse().ok().filter(|revision| *revision > 0);
    revision.ok_or("expected a revision, which is a whole number from 1")
}

/// Parses the value of `flag` as a timestamp or an age.
pub fn parse_time(flag: &str, given: &str) -> Result<RequestedPoint, TimeParseError> {
    let text = given.trim().trim_matches(['"', '\'']);
    if let Some(age_ms) = parse::age_ms(text) {
        return match parse::age_ambiguity(text) {
            None => Ok(RequestedPoint::Age(age_ms)),
            Some(why) => Err(TimeParseError {
                cause: format!("{flag} '{given}' is not a valid time: {why}"),
                guess: RequestedPoint::Age(age_ms),
            }),
        };
    }
    let text = text.to_ascii_uppercase();
    // 0 would mean an unknown time.
    let at = |time_ms: i64| RequestedPoint::Time(time_ms.max(1).cast_unsigned());
    if let Some(time_ms) = timestamp_ms(&text) {
        return Ok(at(time_ms));
    }
    let local = local_time(&text).map(|time| time.and_utc());
    let is_time_of_day = ["%H:%M", "%H:%M:%S%.f"]
        .iter()
        .any(|format| NaiveTime::parse_from_str(text.trim_end_matches('Z'), format).is_ok());
    let why = match local {
        Some(time) => format!(
            "has no time zone: add Z for UTC or an offset such as +01:00, as in {}",
            time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
        ),
        None if is_time_of_day => "needs a date and a time zone, as in 2026-03-01T09:30:00Z".to_owned(),
        None if text.parse::<f64>().is_ok() => {
            "is a number without a unit: write an age such as 10m, @SECONDS for a Unix time, or use a revision flag"
                .to_owned()
        }
        None => "is not a valid time: expected a timestamp such as 2026-03-01T09:30:00Z, or an age such as 10m, \
                 1h30m or 2d"
            .to_owned(),
    };
    Err(TimeParseError {
        cause: format!("{flag} '{given}' {why}"),
        guess: local.map_or(RequestedPoint::Age(0), |time| at(time.timestamp_millis())),
    })
}

/// RFC 3339 and ISO 8601, with or without seconds. The fraction in `%.f` is optional.
const DATE_FORMATS: [&str; 5] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%dT%H:%M",
    "%Y-%m-%d %H:%M",
    "%Y%m%dT%H%M%S%.f",
];

/// Parses an uppercase timestamp that includes a time zone.
fn timestamp_ms(text: &str) -> Option<i64> {
    if let Some(seconds) = text.strip_prefix('@') {
        let since_1970 = parse::duration(&format!("{seconds}s")).ok()?;
        return i64::try_from(since_1970.as_millis()).ok();
    }
    // The output of `date -u`, and of `date -R`.
    let of_date = NaiveDateTime::parse_from_str(text, "%a %b %e %H:%M:%S UTC %Y").map(|time| time.and_utc());
    if let Ok(time) = of_date.or_else(|_| DateTime::parse_from_rfc2822(text).map(|time| time.to_utc())) {
        return Some(time.timestamp_millis());
    }
    let text = text.replace(',', ".");
    let (bare, zone) = split_zone_name(&text);
    // Go prints the offset and then the name of the zone.
    let with_offset = [
        Some(text.clone()),
        Some(bare.to_owned()),
        matches!(zone, "UTC" | "GMT").then(|| format!("{bare}Z")),
    ];
    let parse = |text: String| {
        let mut formats = DATE_FORMATS.iter();
        formats.find_map(|format| DateTime::parse_from_str(&text, &format!("{format} %#z")).ok())
    };
    let time = with_offset.into_iter().flatten().find_map(parse)?;
    Some(time.timestamp_millis())
}

/// Parses a timestamp or date that has no time zone, or an ambiguous one such as CST.
fn local_time(text: &str) -> Option<NaiveDateTime> {
    let text = text.replace(',', ".");
    let (bare, _) = split_zone_name(&text);
    let parse = |text: &str| {
        let mut formats = DATE_FORMATS.iter();
        formats.find_map(|format| NaiveDateTime::parse_from_str(text, format).ok())
    };
    parse(bare).or_else(|| parse(&format!("{bare}T00:00")))
}

fn split_zone_name(text: &str) -> (&str, &str) {
    let bare = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    (bare.trim_end(), &text[bare.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-01T09:30:00Z.
    const HALF_PAST_NINE: u64 = 1_772_357_400_000;

    #[test]
    fn parses_common_timestamp_formats() {
        for (text, extra_ms) in [
            ("2026-03-01T09:30:00Z", 0),
            ("2026-03-01t09:30:00z", 0),
            (" 2026-03-01 09:30:00Z\r\n", 0),
            ("\"2026-03-01T09:30:00Z\"", 0),
            ("2026-03-01T09:30Z", 0),
            ("2026-03-01T10:30:00+01:00", 0),
            ("2026-03-01 04:30:00-0500", 0),
            ("2026-03-01 10:30:00+01", 0),
            ("2026-03-01 15:00:00 +05:30", 0),
            ("2026-03-01 09:30:00 UTC", 0),
            ("2026-03-01 10:30:00.25 +0100 CET", 250),
            ("2026-03-01T09:30:00,123456789+00:00", 123),
            ("20260301T093000Z", 0),
            ("Sun Mar  1 09:30:00 UTC 2026", 0),
            ("Sun, 01 Mar 2026 10:30:00 +0100", 0),
            ("@1772357400.5", 500),
        ] {
            let expected = RequestedPoint::Time(HALF_PAST_NINE + extra_ms);
            assert_eq!(parse_time("--to-time", text), Ok(expected), "{text}");
        }
        let printed = format_time(HALF_PAST_NINE + 7);
        assert_eq!(printed, "2026-03-01T09:30:00.007Z");
        assert_eq!(
            parse_time("", &printed),
            Ok(RequestedPoint::Time(HALF_PAST_NINE + 7))
        );
        assert_eq!([format_time(0), format_time(u64::MAX)], ["unknown", "unknown"]);
    }

    #[test]
    fn parses_common_age_formats() {
        for (text, seconds) in [
            ("10m", 600),
            ("10m ago", 600),
            ("10 Minutes ago", 600),
            ("-10m", 600),
            ("now-10m", 600),
            ("1h30m", 5400),
            ("1H30M", 5400),
            ("10 MIN AGO", 600),
            ("1h 30m", 5400),
            ("1.5h", 5400),
            ("2d", 172_800),
            ("1w1d", 691_200),
            ("0s", 0),
            ("now", 0),
        ] {
            assert_eq!(
                parse_time("", text),
                Ok(RequestedPoint::Age(seconds * 1000)),
                "{text}"
            );
        }
    }

    #[test]
    fn ambiguous_time_is_rejected_with_reason() {
        for (text, cause) in [
            ("2026-03-01T09:30:00", "has no time zone"),
            ("2026-03-01 09:30", "has no time zone"),
            ("2026-03-01 09:30:00 CST", "has no time zone"),
            ("2026-03-01", "has no time zone"),
            ("09:30", "needs a date"),
            ("600", "without a unit"),
            ("2026-02-30T09:30:00Z", "not a valid time"),
            ("1M", "M is ambiguous"),
            ("1M ago", "M is ambiguous"),
            ("1 M AGO", "M is ambiguous"),
            ("1Mago", "M is ambiguous"),
            ("now-1M", "M is ambiguous"),
            ("1M2d", "M is ambiguous"),
            ("1 30m", "needs a unit"),
            ("+10m", "not a valid time"),
            ("1h30", "not a valid time"),
            ("99999999999999999999d", "not a valid time"),
            ("é", "not a valid time"),
            ("", "not a valid time"),
        ] {
            let bad = parse_time("--to-time", text).expect_err(text);
            assert!(bad.cause.contains(cause), "{bad:?}");
        }
        let bad = parse_time("--to-time", "2026-03-01T09:30:00").unwrap_err();
        assert_eq!(bad.guess, RequestedPoint::Time(HALF_PAST_NINE));
        let error = bad.into_error(Some(format_point(7, 0))).to_string();
        assert!(
            error.ends_with("the nearest restorable point is revision 7"),
            "{error}"
        );
    }
}
