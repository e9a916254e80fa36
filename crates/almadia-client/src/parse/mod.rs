//! Parses user-supplied values: booleans, numbers, sizes, durations and URLs.
//!
//! Flags, environment variables, the config file and client commands share these parsers, so that a value means the
//! same everywhere. Each accepts the same input as etcd. Errors describe the expected format in one line.

mod age;
mod duration;
mod number;

pub use age::{age_ambiguity, age_ms};
pub use almadia_net::url::{ClientUrl, Url, UrlError, split_urls};
pub use duration::{duration, nanoseconds};
pub use number::{signed, size, whole};

/// Parses a boolean in the spellings of Go and YAML, ignoring case.
///
/// # Errors
/// Returns a description of the expected format.
pub fn boolean(text: &str) -> Result<bool, &'static str> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "y" | "on" => Ok(true),
        "false" | "f" | "0" | "no" | "n" | "off" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Splits at commas and trims each item.
pub fn list(text: &str) -> Vec<String> {
    let words = text.split(',').map(str::trim);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_booleans() {
        for (texts, expected) in [
            ("1 t T true TRUE True tRUE yes Yes y on ON", Ok(true)),
            ("0 f F false FALSE False no NO n off Off", Ok(false)),
            ("2 maybe truee -1", Err("expected true or false")),
        ] {
            for text in texts.split(' ') {
                assert_eq!(boolean(text), expected, "{text}");
            }
        }
        assert_eq!(boolean(" true\r"), Ok(true), "a line of a file from Windows");
        assert!(boolean("").is_err());
    }

    #[test]
    fn parses_lists() {
        assert_eq!(list("a, b ,,c"), ["a", "b", "c"]);
        assert!(list(" , ").is_empty());
    }
}
