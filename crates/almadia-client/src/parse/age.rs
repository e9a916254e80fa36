//! Parses ages as people write them, with days and weeks.

/// Returns the reason if an age is ambiguous.
pub fn age_ambiguity(age: &str) -> Option<&'static str> {
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let words = Vec::from_iter(age.split_whitespace());
    if words
        .windows(2)
        .any(|pair| pair[0].ends_with(is_numeric) && pair[1].starts_with(is_numeric))
    {
        return Some("each number needs a unit, as in 1h30m");
    }
    // Months do not follow hours.
    let mut units = age
        .split(|letter: char| !letter.is_ascii_alphabetic())
        .take_while(|unit| !unit.starts_with(['h', 'H']));
    let is_capital_m = |unit: &str| {
        unit.strip_prefix('M')
            .is_some_and(|rest| rest.is_empty() || rest.eq_ignore_ascii_case("ago"))
    };
    units
        .any(is_capital_m)
        .then_some("M is ambiguous; write m for minutes, or 30d for a month")
}

/// Parses a relative time such as `10m`, `1d12h`, `-10m`, `now-10m` or `10 minutes ago`.
pub fn age_ms(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase().replace([' ', '\t'], "");
    if text == "now" {
        return Some(0);
    }
    let text = text.strip_suffix("ago").unwrap_or(&text);
    let mut rest = text
        .strip_prefix("now-")
        .or(text.strip_prefix('-'))
        .unwrap_or(text);
    let mut total_ms = None;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter: char| letter.is_ascii_alphabetic())?);
        let unit_len = after.find(|letter: char| !letter.is_ascii_alphabetic());
        let (unit, after) = after.split_at(unit_len.unwrap_or(after.len()));
        let (unit, factor) = match unit {
            "ms" => ("ms", 1),
            "s" | "sec" | "secs" | "second" | "seconds" => ("s", 1),
            "m" | "min" | "mins" | "minute" | "minutes" => ("m", 1),
            "h" | "hr" | "hrs" | "hour" | "hours" => ("h", 1),
            "d" | "day" | "days" => ("h", 24),
            "w" | "week" | "weeks" => ("h", 7 * 24),
            _ => return None,
        };
        if number.starts_with(['+', '-']) {
            return None;
        }
        let part = super::duration(&format!("{number}{unit}")).ok()?;
        let part_ms = u64::try_from(part.as_millis()).ok()?.checked_mul(factor)?;
        total_ms = Some(part_ms.checked_add(total_ms.unwrap_or(0))?);
        rest = after;
    }
    total_ms
}
