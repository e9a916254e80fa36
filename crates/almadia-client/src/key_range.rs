//! Parses a command's key selection: one key, a range, a prefix, or all keys.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;

use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::text::escaped;

/// The range end that denotes an unbounded range.
const NO_END: &[u8] = b"\0";

/// Keys on a command line.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyArguments {
    /// Key, or first key of the range.
    pub key: Option<OsString>,
    /// End of the range (exclusive).
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    pub end: Option<OsString>,
    /// Select all keys that begin with KEY.
    #[arg(long, conflicts_with = "from_key")]
    pub prefix: bool,
    /// Select all keys that are greater than or equal to KEY.
    #[arg(long)]
    pub from_key: bool,
}

/// A key range as encoded in requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// First key.
    pub key: Bytes,
    /// The exclusive end of the range. Empty selects a single key, and `\0` means unbounded.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns true if the range covers the entire keyspace.
    pub fn is_everything(&self) -> bool {
        self.end == NO_END && self.key == NO_END
    }
}

/// Returns the range of all keys with the given prefix.
pub fn prefix_range(prefix: &[u8]) -> KeyRange {
    if prefix.is_empty() {
        return KeyRange {
            key: Bytes::from_static(NO_END),
            end: Bytes::from_static(NO_END),
        };
    }
    KeyRange {
        key: Bytes::copy_from_slice(prefix),
        end: prefix_end(prefix),
    }
}

impl KeyArguments {
    /// The range that the arguments describe.
    pub fn range(&self) -> Result<KeyRange, CommandError> {
        let key = bytes(self.key.as_ref());
        if self.prefix || key.is_empty() && self.from_key {
            return Ok(prefix_range(&key));
        }
        if self.from_key {
            let end = Bytes::from_static(NO_END);
            return Ok(KeyRange { key, end });
        }
        if key.is_empty() {
            return Err(CommandError::usage(
                "the key is missing: specify a key, or use --prefix \"\" for all keys",
            ));
        }
        let end = bytes(self.end.as_ref());
        // In etcdctl such a range is empty.
        if self.end.is_some() && end <= key && !is_called_etcdctl() {
            return Err(CommandError::usage(format!(
                "invalid key range: the end '{}' must be greater than the start '{}' (the end is exclusive)",
                escaped(&end),
                escaped(&key)
            )));
        }
        Ok(KeyRange { key, end })
    }
}

/// Converts an argument to bytes. Keys need not be valid UTF-8.
fn bytes(argument: Option<&OsString>) -> Bytes {
    argument.map_or_else(Bytes::new, |argument| Bytes::copy_from_slice(argument.as_bytes()))
}

/// The first key after all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(NO_END)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn range(key: &str, end: Option<&str>, prefix: bool, from_key: bool) -> Result<KeyRange, CommandError> {
        let key = (key != "-").then(|| key.into());
        KeyArguments {
            key,
            end: end.map(OsString::from),
            prefix,
            from_key,
        }
        .range()
    }

    #[test]
    fn builds_range_from_arguments() {
        let pair = |range: Result<KeyRange, CommandError>| {
            let range = range.expect("valid");
            (range.key.to_vec(), range.end.to_vec())
        };
        assert_eq!(pair(range("a", None, false, false)), (b"a".to_vec(), vec![]));
        assert_eq!(
            pair(range("a", Some("c"), false, false)),
            (b"a".to_vec(), b"c".to_vec())
        );
        assert_eq!(
            pair(range("ab", None, true, false)),
            (b"ab".to_vec(), b"ac".to_vec())
        );
        assert_eq!(pair(range("a", None, false, true)), (b"a".to_vec(), vec![0]));
        assert_eq!(pair(range("", None, true, false)), (vec![0], vec![0]));
        assert_eq!(pair(range("-", None, true, false)), (vec![0], vec![0]));
        assert!(range("", None, false, true).expect("valid").is_everything());
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        for bad in [
            range("", None, false, false),
            range("-", None, false, false),
            range("b", Some("a"), false, false),
        ] {
            assert!(matches!(bad, Err(CommandError::Usage(_))));
        }
        let message = range("b", Some("b"), false, false)
            .expect_err("empty")
            .to_string();
        assert!(message.contains("must be greater than the start"), "{message}");
    }

    proptest! {
        #[test]
        fn prefix_range_contains_exactly_the_prefixed_keys(prefix in proptest::collection::vec(any::<u8>(), 1..4), key in proptest::collection::vec(any::<u8>(), 0..5)) {
            let end = prefix_end(&prefix);
            let is_inside = key >= prefix && (end == NO_END || key[..] < end[..]);
            prop_assert_eq!(is_inside, key.starts_with(&prefix));
        }
    }
}
