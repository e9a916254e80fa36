//! Chooses the data directory that has every acknowledged write.
//!
//! This is a Raft election without messages. The log whose last entry has the highest term, and then the highest index,
//! would get the vote of every given member. If they are a quorum of that log's latest membership, it has every
//! committed entry (Leader Completeness; section 5.4 of the Raft paper), and its leader would commit the rest of it.

use std::path::Path;

use almadia_command::membership::WireMembership;
use almadia_command::{ClusterId, LogIndex, MemberId, Term};

/// What an election would learn about one member.
pub(super) struct MemberLog<'a> {
    pub directory: &'a Path,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub last: (Term, LogIndex),
    /// The latest membership in the log, committed or not.
    pub membership: WireMembership,
}

/// Returns the index of the log that would win, or the reason why the logs prove nothing.
pub(super) fn elect(logs: &[MemberLog<'_>]) -> Result<usize, String> {
    check_distinct(logs)?;
    let (at, newest) = logs
        .iter()
        .enumerate()
        .max_by_key(|(_, log)| log.last)
        .expect("the command has a source");
    // Joint consensus has two sets of voters.
    for voters in &newest.membership.voters {
        let absent = voters
            .ids
            .iter()
            .filter(|id| logs.iter().all(|log| log.member.0 != **id));
        let absent = Vec::from_iter(absent.map(|id| name_of(&newest.membership, *id)));
        let (given, all) = (voters.ids.len() - absent.len(), voters.ids.len());
        if given * 2 <= all {
            return Err(format!(
                "the directories are those of {given} of {all} voters, which is not a majority, so acknowledged writes \
                 may be missing; add {} of these members: {}. If they are lost, export only {}, which has the newest \
                 log, with --include-unconfirmed",
                all / 2 + 1 - given,
                absent.join(", "),
                newest.directory.display()
            ));
        }
    }
    Ok(at)
}

fn check_distinct(logs: &[MemberLog<'_>]) -> Result<(), String> {
    for (at, log) in logs.iter().enumerate() {
        for earlier in &logs[..at] {
            let both = format!("{} and {}", earlier.directory.display(), log.directory.display());
            if earlier.cluster != log.cluster {
                return Err(format!(
                    "{both} belong to different clusters, {} and {}",
                    earlier.cluster, log.cluster
                ));
            } else if earlier.member == log.member {
                return Err(format!(
                    "{both} belong to the same member; specify each member once"
                ));
            }
        }
    }
    Ok(())
}

fn name_of(membership: &WireMembership, id: u64) -> String {
    let member = membership.members.iter().find(|member| member.id == id);
    let info = member
        .and_then(|member| member.info.as_ref())
        .filter(|info| !info.name.is_empty());
    info.map_or_else(|| MemberId(id).to_string(), |info| info.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::membership::WireVoters;

    /// Each digit of `voters` is an ID, and `+` separates the sets of a joint membership.
    fn log(member: u64, term: u64, index: u64, voters: &str) -> MemberLog<'static> {
        let set = |ids: &str| WireVoters {
            ids: ids.bytes().map(|id| (id - b'0').into()).collect(),
        };
        MemberLog {
            directory: Path::new("d"),
            cluster: ClusterId(1),
            member: MemberId(member),
            last: (Term(term), LogIndex(index)),
            membership: WireMembership {
                voters: voters.split('+').map(set).collect(),
                members: Vec::new(),
            },
        }
    }

    #[test]
    fn most_up_to_date_log_wins_in_any_order() {
        for (case, mut logs) in [
            ("lagging follower", vec![log(1, 2, 9, "123"), log(2, 2, 8, "123")]),
            ("divergent tail", vec![log(1, 3, 5, "123"), log(2, 2, 99, "123")]),
            ("takeover", vec![log(1, 4, 7, "1"), log(2, 2, 9, "12")]),
            ("shrunk", vec![log(1, 2, 9, "123"), log(2, 2, 3, "12345")]),
            (
                "learner",
                vec![log(4, 2, 9, "123"), log(1, 2, 8, "123"), log(2, 2, 8, "123")],
            ),
        ] {
            assert_eq!(elect(&logs), Ok(0), "{case}");
            logs.reverse();
            assert_eq!(elect(&logs), Ok(logs.len() - 1), "{case}");
        }
    }

    #[test]
    fn logs_that_prove_nothing_are_rejected() {
        let foreign = MemberLog {
            cluster: ClusterId(2),
            ..log(2, 2, 8, "123")
        };
        for (cause, logs) in [
            ("2 of 5 voters", [log(1, 2, 9, "12345"), log(2, 2, 9, "12345")]),
            ("2 of 4 voters", [log(1, 2, 9, "1234"), log(2, 2, 8, "123")]),
            ("1 of 3 voters", [log(1, 2, 9, "123"), log(4, 2, 9, "123")]),
            ("1 of 3 voters", [log(1, 2, 9, "123+134"), log(2, 2, 8, "123")]),
            ("same member", [log(1, 2, 9, "123"), log(1, 2, 9, "123")]),
            ("different clusters", [log(1, 2, 9, "123"), foreign]),
        ] {
            let error = elect(&logs).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
