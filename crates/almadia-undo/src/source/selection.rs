//! Parses the key selection of `history` and `undo`.
//!
//! Both `--prefix /app/` and `/app/ --prefix`, as in `get`, select a prefix.

use std::ffi::OsString;

use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyArguments, KeyRange};
use almadia_client::parse;

/// Keys on a command line.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct SelectionArguments {
    /// Key, or first key of the range.
    key: Option<OsString>,
    /// End of the range (exclusive).
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    end: Option<OsString>,
    /// Select all keys that begin with PREFIX, or with KEY. --prefix "" selects all keys.
    #[arg(long, value_name = "PREFIX", conflicts_with = "from_key")]
    prefix: Option<Option<OsString>>,
    /// Select all keys that are greater than or equal to KEY.
    #[arg(long, requires = "key")]
    from_key: bool,
}

impl SelectionArguments {
    /// The selected keys; `None` if no key was given.
    pub fn range(&self) -> Result<Option<KeyRange>, CommandError> {
        let (key, prefix) = match (&self.key, &self.prefix) {
            (None, None) => return Ok(None),
            // An unset shell variable must not select every key.
            (None, Some(None)) => {
                return Err(CommandError::usage(
                    "the prefix is missing: specify --prefix PREFIX, or --prefix \"\" for all keys",
                ));
            }
            (None, Some(Some(prefix))) => (prefix, true),
            (Some(key), None) => (key, false),
            (Some(key), Some(None)) => (key, true),
            // etcdctl's `KEY --prefix=true`.
            (Some(key), Some(Some(value))) => match value.to_str().map(parse::boolean) {
                Some(Ok(is_prefix)) => (key, is_prefix),
                _ => {
                    return Err(CommandError::usage(
                        "specify either KEY or --prefix PREFIX, not both",
                    ));
                }
            },
        };
        let arguments = KeyArguments {
            key: Some(key.clone()),
            end: self.end.clone(),
            prefix,
            from_key: self.from_key,
        };
        arguments.range().map(Some)
    }
}

/// Subtracts `prefixes` from `range`. The prefixes must be sorted and within the range.
pub(crate) fn without(range: &KeyRange, prefixes: &[String]) -> Vec<KeyRange> {
    let (mut parts, mut rest) = (Vec::new(), range.clone());
    for prefix in prefixes {
        let hole = almadia_client::key_range::prefix_range(prefix.as_bytes());
        let key = std::mem::replace(&mut rest.key, hole.end);
        parts.push(KeyRange { key, end: hole.key });
    }
    parts.push(rest);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_archive::key_range::{is_within, overlaps};
    use almadia_client::key_range::prefix_range;
    use clap::Parser;

    #[derive(Parser)]
    struct SelectionTestCli {
        #[command(flatten)]
        keys: SelectionArguments,
        #[arg(long)]
        yes: bool,
    }

    fn range(line: &str) -> Result<Option<KeyRange>, CommandError> {
        let words = std::iter::once("undo").chain(line.split(' '));
        SelectionTestCli::try_parse_from(words).unwrap().keys.range()
    }

    #[test]
    fn prefix_may_precede_or_follow_flag() {
        for line in [
            "--prefix /app/ --yes",
            "--prefix=/app/",
            "/app/ --prefix",
            "--prefix --yes /app/",
            "/app/ --prefix=true",
            "/app/ /app0",
        ] {
            assert_eq!(range(line).unwrap(), Some(prefix_range(b"/app/")), "{line}");
        }
        assert_eq!(range("--prefix ").unwrap(), Some(prefix_range(b"")));
        assert_eq!(range("--yes").unwrap(), None);
        assert!(range("/app/").unwrap().unwrap().end.is_empty());
        assert!(range("--prefix --yes").is_err() && range("/a --prefix /b").is_err());
    }

    #[test]
    fn ranges_are_compared_with_prefixes() {
        for (line, prefix, is_overlapping, is_inside) in [
            ("--prefix /a/", "/a/b", true, false),
            ("--prefix /a/", "/a/", true, true),
            ("--prefix /a/b", "/a/", true, true),
            ("--prefix /a/", "/b", false, false),
            ("--prefix ", "/b", true, false),
            ("/a/b", "/a/", true, true),
            ("/a", "/a/", false, false),
            ("/a/b --from-key", "/a/", true, false),
        ] {
            let (range, prefix) = (range(line).unwrap().unwrap(), prefix.as_bytes());
            assert_eq!(overlaps(&range, prefix), is_overlapping, "{line}");
            assert_eq!(is_within(&range, prefix), is_inside, "{line}");
        }
    }
}
