//! Derives member names and addresses in a self-managed cluster from ordinals.
//!
//! An ordinal determines a member's address and the order of scaling. It is not an ID: two data directories with the
//! same name are two members. This module does no I/O and resolves no names.

use crate::bootstrap::InitialPeer;
pub use almadia_identity::MEMBERS_MAX;

#[doc(hidden)]
pub use self::{MemberNamePattern as Naming, NamePatternError as NamingError};

/// The placeholder for the ordinal in a pattern.
const PLACE: &str = "%d";

/// Separates the cluster name from the ordinal in the name of a read replica.
const REPLICA_INFIX: &str = "-replica-";

/// The pattern of member names and peer URLs, which is the same on all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberNamePattern {
    /// The text before and after the ordinal in a name.
    name: (String, String),
    /// The text before and after the ordinal in a peer URL.
    url: (String, String),
}

/// An invalid pattern or member name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamePatternError {
    /// The pattern lacks the ordinal placeholder, or has other placeholders.
    #[error(
        "invalid peer URL pattern {pattern}: it must contain {PLACE} exactly once, for the ordinal, as in \
         http://almadia-{PLACE}.almadia:2380"
    )]
    Pattern {
        /// The invalid pattern.
        pattern: String,
    },
    /// The name has no ordinal in the expected position.
    #[error(
        "invalid member name {name}: expected {expected}, ending in an ordinal like the name of a StatefulSet pod"
    )]
    Name {
        /// The invalid name.
        name: String,
        /// The expected form of names.
        expected: String,
    },
    /// The ordinal exceeds the maximum cluster size.
    #[error(
        "invalid member name {name}: ordinal {ordinal} is too high; a cluster can have at most {MEMBERS_MAX} members"
    )]
    TooHigh {
        /// The invalid name.
        name: String,
        /// The ordinal in the name.
        ordinal: u64,
    },
}

impl MemberNamePattern {
    /// Creates the name pattern for `own_name` and the peer URL `pattern`. Names follow the first label of the URL's
    /// host if that contains the ordinal, and `own_name` otherwise.
    ///
    /// # Errors
    /// [`NamePatternError`].
    pub fn new(own_name: &str, pattern: &str) -> Result<Self, NamePatternError> {
        let broken = || NamePatternError::Pattern {
            pattern: pattern.to_owned(),
        };
        let url = split(pattern).ok_or_else(broken)?;
        let name = match split(first_label(pattern)) {
            Some(name) => name,
            None => (before_ordinal(own_name)?, String::new()),
        };
        let naming = Self { name, url };
        naming.own(own_name)?;
        Ok(naming)
    }

    /// Returns the voters' name pattern and the ordinal of the read replica `own_name`.
    ///
    /// # Errors
    /// [`NamePatternError`].
    pub fn for_replica(own_name: &str, pattern: &str) -> Result<(Self, u32), NamePatternError> {
        let voter = match split(first_label(pattern)) {
            Some((before, after)) => format!("{before}0{after}"),
            None => format!("{}-0", set_of_replica(own_name)?),
        };
        let naming = Self::new(&voter, pattern)?;
        let ordinal = naming.parse_replica(own_name)?;
        Ok((naming, ordinal))
    }

    /// Parses the ordinal from a read replica name of the form `SET-replica-N`.
    pub fn replica_ordinal(&self, name: &str) -> Option<u32> {
        self.parse_replica(name).ok()
    }

    fn parse_replica(&self, name: &str) -> Result<u32, NamePatternError> {
        parse_ordinal(name, &format!("{}{REPLICA_INFIX}", self.set_name()), "")
    }

    /// Parses the ordinal from a member name.
    ///
    /// # Errors
    /// [`NamePatternError::Name`] or [`NamePatternError::TooHigh`].
    pub fn own(&self, name: &str) -> Result<u32, NamePatternError> {
        parse_ordinal(name, &self.name.0, &self.name.1)
    }

    /// Returns the ordinal of a name that matches this pattern.
    pub fn ordinal(&self, name: &str) -> Option<u32> {
        self.own(name).ok()
    }

    /// Returns the name and peer URL for an ordinal.
    pub fn peer(&self, ordinal: u32) -> InitialPeer {
        InitialPeer {
            name: format!("{}{ordinal}{}", self.name.0, self.name.1),
            peer_urls: vec![format!("{}{ordinal}{}", self.url.0, self.url.1)],
        }
    }

    /// Returns the first `count` members in ordinal order.
    pub fn first(&self, count: u32) -> Vec<InitialPeer> {
        (0..count.min(MEMBERS_MAX))
            .map(|ordinal| self.peer(ordinal))
            .collect()
    }

    /// Returns the StatefulSet name: the common prefix of all member names, without the trailing dash.
    pub fn set_name(&self) -> &str {
        self.name.0.trim_end_matches('-')
    }
}

/// Derives the StatefulSet name from a pod name.
///
/// # Errors
/// [`NamePatternError::Name`].
pub fn before_ordinal(name: &str) -> Result<String, NamePatternError> {
    let wrong = || NamePatternError::Name {
        name: name.to_owned(),
        expected: format!("NAME-{PLACE}"),
    };
    let (before, digits) = name.rsplit_once('-').ok_or_else(wrong)?;
    number(digits).filter(|_| !before.is_empty()).ok_or_else(wrong)?;
    Ok(format!("{before}-"))
}

/// Derives the cluster name from a read replica's name.
///
/// # Errors
/// [`NamePatternError::Name`].
pub fn set_of_replica(name: &str) -> Result<&str, NamePatternError> {
    let set = name.rsplit_once(REPLICA_INFIX).map(|(set, _)| set);
    set.filter(|set| !set.is_empty())
        .ok_or_else(|| NamePatternError::Name {
            name: name.to_owned(),
            expected: format!("NAME{REPLICA_INFIX}{PLACE}"),
        })
}

fn parse_ordinal(name: &str, before: &str, after: &str) -> Result<u32, NamePatternError> {
    let wrong = || NamePatternError::Name {
        name: name.to_owned(),
        expected: format!("{before}{PLACE}{after}"),
    };
    let digits = name.strip_prefix(before);
    let digits = digits.and_then(|rest| rest.strip_suffix(after));
    let ordinal = digits.and_then(number).ok_or_else(wrong)?;
    let low = u32::try_from(ordinal).ok().filter(|low| *low < MEMBERS_MAX);
    low.ok_or_else(|| NamePatternError::TooHigh {
        name: name.to_owned(),
        ordinal,
    })
}

/// Splits a pattern at its placeholder. Returns `None` unless there is exactly one, and no other percent sign.
fn split(pattern: &str) -> Option<(String, String)> {
    let (before, after) = pattern.split_once(PLACE)?;
    let is_whole = !before.contains('%') && !after.contains('%');
    is_whole.then(|| (before.to_owned(), after.to_owned()))
}

fn first_label(url: &str) -> &str {
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    host.split(['.', ':', '/']).next().unwrap_or(host)
}

/// Parses an ordinal in Kubernetes' format: decimal digits without leading zeros.
fn number(digits: &str) -> Option<u64> {
    let is_plain = !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && (digits == "0" || !digits.starts_with('0'));
    digits.parse().ok().filter(|_| is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PATTERN: &str = "http://almadia-%d.almadia-peers:2380";

    #[track_caller]
    fn check(name: &str, pattern: &str, expected: Result<u32, &str>) {
        let found = MemberNamePattern::new(name, pattern).and_then(|naming| naming.own(name));
        match (found, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{name} {pattern}"),
            (Err(error), Err(words)) => {
                let error = error.to_string();
                assert!(
                    error.contains(words) && !error.contains('\n'),
                    "{error} should contain {words}"
                );
            }
            (found, expected) => panic!("{name} {pattern}: {found:?} instead of {expected:?}"),
        }
    }

    /// An invalid name is rejected with a one-line error.
    #[test]
    fn ordinal_is_parsed_from_name() {
        check("almadia-0", PATTERN, Ok(0));
        check("almadia-8", PATTERN, Ok(8));
        check("almadia-9", PATTERN, Err("ordinal 9 is too high"));
        check("almadia-99999999999", PATTERN, Err("is too high"));
        check(
            "almadia-99999999999999999999999",
            PATTERN,
            Err("expected almadia-%d"),
        );
        for wrong in [
            "almadia",
            "almadia-",
            "almadia-x",
            "almadia-01",
            "almadia-+1",
            "other-1",
            "1",
            "",
            "almadia-1-a",
        ] {
            check(wrong, PATTERN, Err("ending in an ordinal"));
        }
        check("etcd-2", "http://10.0.0.%d:2380", Ok(2));
        check("a-b-3", "https://[fd00::%d]:2380", Ok(3));
        check("-3", "http://10.0.0.%d:2380", Err("expected NAME-%d"));
        check("node3", "http://node%d.peers:2380", Ok(3));
        check("x-2-y", "http://x-%d-y.peers:2380", Ok(2));
        for pattern in [
            "http://almadia-0.a:2380",
            "http://%d.%d:1",
            "http://a-%d.b%20:1",
            "",
            "http://a-%s:1",
        ] {
            check("a-0", pattern, Err("exactly once"));
        }
    }

    #[test]
    fn name_and_url_are_derived_from_ordinal() {
        let naming = MemberNamePattern::new("almadia-1", PATTERN).unwrap();
        let peer = naming.peer(2);
        assert_eq!(peer.name, "almadia-2");
        assert_eq!(peer.peer_urls, ["http://almadia-2.almadia-peers:2380"]);
        assert_eq!(naming.first(3).len(), 3);
        assert_eq!(naming.set_name(), "almadia");
        assert_eq!(
            naming,
            MemberNamePattern::new("almadia-0", PATTERN).unwrap(),
            "all of a set agree"
        );
        let plain = MemberNamePattern::new("etcd-2", "http://10.0.0.%d:2380").unwrap();
        assert_eq!(plain.peer(1).name, "etcd-1");
        assert_eq!(plain.ordinal("almadia-1"), None);
    }

    proptest! {
        /// Names and ordinals map one-to-one, and no input makes the parser panic.
        #[test]
        fn name_and_ordinal_round_trip(prefix in "[a-z]([a-z0-9-]{0,10}[a-z0-9])?", ordinal in 0..MEMBERS_MAX, text in ".{0,20}") {
            let own = format!("{prefix}-{ordinal}");
            let naming = MemberNamePattern::new(&own, "http://10.1.2.%d:2380").unwrap();
            for each in 0..MEMBERS_MAX {
                prop_assert_eq!(naming.own(&naming.peer(each).name), Ok(each));
            }
            let _ = MemberNamePattern::new(&text, &text);
            if let Ok(found) = naming.own(&text) {
                prop_assert_eq!(&naming.peer(found).name, &text);
            }
        }
    }
}
