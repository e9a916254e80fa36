//! Decides whether the cluster version may be raised, and reports any obstacle.

use almadia_command::ClusterVersion;
use almadia_command::planted::Mutant;
use std::fmt;

/// The highest cluster version that a member accepts, as far as the leader knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionSupport {
    /// The member has recently reported this maximum version.
    UpTo(ClusterVersion),
    /// The member responds without a version.
    EarlierRelease,
    /// The member has not responded lately.
    Unreachable,
    /// The member was added, or listed at the bootstrap, but has never joined.
    NotStarted,
}

/// Why the cluster version is not raised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UpgradeBlocker {
    /// A downgrade is enabled through etcd's Downgrade API.
    Downgrade,
    /// The member with this name does not accept a higher version.
    Member(String, VersionSupport),
}

impl UpgradeBlocker {
    /// Returns whether the next heartbeat may unblock the upgrade.
    pub(super) fn may_be_brief(&self) -> bool {
        matches!(self, Self::Member(_, VersionSupport::Unreachable))
    }
}

impl fmt::Display for UpgradeBlocker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Member(name, support) = self else {
            return formatter.write_str("a downgrade is enabled; end it with 'almadia downgrade cancel'");
        };
        match support {
            // 0.2.0 reports this version without any flag.
            VersionSupport::UpTo(version) if *version >= ClusterVersion::HISTORY => write!(
                formatter,
                "member {name} runs an earlier release or has --max-cluster-version {version}"
            ),
            VersionSupport::UpTo(version) => {
                write!(formatter, "member {name} has --max-cluster-version {version}")
            }
            VersionSupport::EarlierRelease => write!(formatter, "member {name} runs an earlier release"),
            VersionSupport::Unreachable => write!(formatter, "member {name} is not reachable"),
            VersionSupport::NotStarted => write!(formatter, "member {name} has not started"),
        }
    }
}

/// The highest version that all members accept, if it is above `current`. The leader is the first of `members`.
pub(super) fn next_version(
    current: ClusterVersion,
    is_downgrading: bool,
    members: &[(String, VersionSupport)],
) -> Result<ClusterVersion, UpgradeBlocker> {
    if is_downgrading {
        return Err(UpgradeBlocker::Downgrade);
    }
    let accepted = |support: &VersionSupport| match support {
        VersionSupport::UpTo(version) => *version,
        VersionSupport::EarlierRelease | VersionSupport::Unreachable | VersionSupport::NotStarted => {
            ClusterVersion::INITIAL
        }
    };
    let considered = if Mutant::VersionRaisedEarly.is_planted() {
        1
    } else {
        members.len()
    };
    // A lasting reason is more useful than a member that has merely not responded yet.
    let (name, support) = (members.iter().take(considered))
        .min_by_key(|(_, support)| {
            (
                accepted(support).max(current),
                *support == VersionSupport::Unreachable,
            )
        })
        .expect("the leader is a member");
    match accepted(support) {
        version if version > current => Ok(version),
        _ => Err(UpgradeBlocker::Member(name.clone(), *support)),
    }
}

#[cfg(test)]
mod tests {
    use super::VersionSupport::{EarlierRelease, NotStarted, Unreachable, UpTo};
    use super::*;

    fn decide(is_downgrading: bool, supports: &[VersionSupport]) -> Result<u32, String> {
        let named = |(number, support): (usize, &VersionSupport)| (format!("m{number}"), *support);
        let members: Vec<_> = supports.iter().enumerate().map(named).collect();
        let next = next_version(ClusterVersion::INITIAL, is_downgrading, &members);
        next.map(|version| version.0).map_err(|hold| hold.to_string())
    }

    #[test]
    fn picks_highest_version_that_all_members_accept() {
        let [two, three, four] = [2, 3, 4].map(|version| UpTo(ClusterVersion(version)));
        assert_eq!(decide(false, &[three]), Ok(3));
        assert_eq!(decide(false, &[three, four, four]), Ok(3));
        for (supports, reason) in [
            ([two, three, three], "member m0 has --max-cluster-version 2"),
            ([three, three, two], "member m2 has --max-cluster-version 2"),
            ([three, Unreachable, three], "member m1 is not reachable"),
            ([three, Unreachable, NotStarted], "member m2 has not started"),
            (
                [three, Unreachable, EarlierRelease],
                "member m2 runs an earlier release",
            ),
        ] {
            assert_eq!(decide(false, &supports), Err(reason.to_owned()));
        }
        assert_eq!(decide(true, &[three]), Err(UpgradeBlocker::Downgrade.to_string()));
    }

    #[test]
    fn blocked_upgrade_from_version_3_mentions_earlier_release() {
        let hold = UpgradeBlocker::Member("m2".to_owned(), VersionSupport::UpTo(ClusterVersion::HISTORY));
        assert_eq!(
            hold.to_string(),
            "member m2 runs an earlier release or has --max-cluster-version 3"
        );
    }
}
