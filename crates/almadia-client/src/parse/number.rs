//! Parses sizes, and integers in the syntax of Go flags and YAML.
//!
//! Examples: `1000`, `4_294_967_296`, `0x10`, `0o17`, `017`, `0b11`, `8e9`; `8GiB`.

const WHOLE: &str = "expected a whole number";
const SIZE: &str =
    "expected a number of bytes, optionally with the unit KiB, MiB, GiB or TiB (for example 8GiB)";

/// The limit up to which `f64` represents every integer exactly.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Binary size units. `GB` and `G` are omitted, because they may mean either 1000³ or 1024³.
const UNITS: [(&str, u32); 8] = [
    ("kib", 10),
    ("mib", 20),
    ("gib", 30),
    ("tib", 40),
    ("ki", 10),
    ("mi", 20),
    ("gi", 30),
    ("ti", 40),
];

/// Parses a non-negative integer.
///
/// # Errors
/// Returns a description of the expected format.
pub fn whole(text: &str) -> Result<u64, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let (radix, digits) = match (text.get(..2), text.strip_prefix('0')) {
        (Some("0x"), _) => (16, &text[2..]),
        (Some("0o"), _) => (8, &text[2..]),
        (Some("0b"), _) => (2, &text[2..]),
        (_, Some(rest)) if !rest.is_empty() => (8, rest),
        _ => (10, text.as_str()),
    };
    // Only between digits, and after the prefix of a radix.
    let are_separated = !digits.ends_with('_') && !digits.contains("__") && !text.starts_with('_');
    let digits = digits.replace('_', "");
    // The standard parser would also accept "+5".
    let are_digits = digits.chars().all(|digit| digit.is_digit(radix));
    u64::from_str_radix(&digits, radix)
        .ok()
        .filter(|_| are_separated && are_digits)
        .or_else(|| without_fraction(&text))
        .ok_or(WHOLE)
}

/// Parses an integer in floating-point notation, such as `8e9` or `1000.0`.
fn without_fraction(text: &str) -> Option<u64> {
    // The standard parser would also accept "inf".
    let is_number = text.contains(['.', 'e'])
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'+' | b'-'));
    let number: f64 = text.parse().ok().filter(|_| is_number)?;
    (number.fract() == 0.0 && (0.0..=EXACT_MAX).contains(&number) && !text.starts_with(['+', '-']))
        .then_some(number as u64)
}

/// Parses an integer with an optional sign.
///
/// # Errors
/// Returns a description of the expected format.
pub fn signed(text: &str) -> Result<i64, &'static str> {
    let text = text.trim();
    match text.strip_prefix('-') {
        Some(rest) => 0_i64.checked_sub_unsigned(unsigned(rest)?).ok_or(WHOLE),
        None => i64::try_from(unsigned(text.strip_prefix('+').unwrap_or(text))?).map_err(|_| WHOLE),
    }
}

/// Parses the digits after a sign. Leading whitespace is not allowed.
fn unsigned(text: &str) -> Result<u64, &'static str> {
    if text.starts_with(char::is_whitespace) {
        return Err(WHOLE);
    }
    whole(text)
}

/// Parses a size in bytes, such as `8589934592` or `8GiB`.
///
/// # Errors
/// Returns a description of the expected format.
pub fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let unit = UNITS.iter().find(|(unit, _)| text.ends_with(unit));
    let (number, shift) = unit.map_or((text.as_str(), 0), |(unit, shift)| {
        (&text[..text.len() - unit.len()], *shift)
    });
    let number = whole(number).map_err(|_| SIZE)?;
    number.checked_mul(1 << shift).ok_or(SIZE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_unsigned_integers() {
        for (text, expected) in [
            ("0", 0),
            ("1000", 1000),
            (" 5000\r", 5000),
            ("4_294_967_296", 4_294_967_296),
            ("0x1F", 31),
            ("0X_1f", 31),
            ("0o17", 15),
            ("017", 15),
            ("0b101", 5),
            ("8e9", 8_000_000_000),
            ("1000.0", 1000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(whole(text), Ok(expected), "{text}");
        }
        for bad in [
            "",
            "-1",
            "+1",
            "1.5",
            "1e99",
            "inf",
            "-1e3",
            "1 000",
            "08",
            "0x",
            "0x+1",
            "_1",
            "1_",
            "1__0",
            "many",
            "18446744073709551616",
            "é1",
        ] {
            assert_eq!(whole(bad), Err(WHOLE), "{bad}");
        }
    }

    #[test]
    fn parses_signed_integers() {
        for (text, expected) in [
            ("-1", -1),
            ("+5", 5),
            ("-0x10", -16),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(signed(text), Ok(expected), "{text}");
        }
        for bad in ["", "-", "--1", "+-1", "- 1", "9223372036854775808"] {
            assert_eq!(signed(bad), Err(WHOLE), "{bad}");
        }
    }

    #[test]
    fn parses_sizes() {
        for (text, expected) in [
            ("8589934592", 8 << 30),
            ("8GiB", 8 << 30),
            ("8 Gi", 8 << 30),
            ("512mib", 512 << 20),
            ("64Ki", 64 << 10),
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
        for bad in ["", "GiB", "8GB", "8G", "1.5GiB", "-1", "99999999999TiB"] {
            assert_eq!(size(bad), Err(SIZE), "{bad}");
        }
    }
}
