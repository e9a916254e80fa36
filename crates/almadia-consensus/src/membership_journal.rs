//! Describes the difference between two memberships for the store's journal.
//!
//! The descriptions are replicated state, so they must depend only on the two memberships.

use crate::membership::ClusterMember;
use almadia_command::MemberId;

/// Returns a one-line description for each member that was added, changed or removed.
pub(crate) fn changes(before: &[ClusterMember], after: &[ClusterMember]) -> Vec<(MemberId, String)> {
    let changed = after.iter().filter_map(|new| {
        let text = match before.iter().find(|old| old.id == new.id) {
            Some(old) => describe_update(old, new)?,
            None => {
                let role = if new.is_learner { "learner" } else { "voter" };
                format!("add {} as {role} at {}", name(new), new.info.peer_urls.join(","))
            }
        };
        Some((new.id, text))
    });
    let removed = before
        .iter()
        .filter(|old| after.iter().all(|new| new.id != old.id));
    changed
        .chain(removed.map(|old| (old.id, format!("remove {}", name(old)))))
        .collect()
}

fn describe_update(old: &ClusterMember, new: &ClusterMember) -> Option<String> {
    let (member, before, after) = (name(new), &old.info, &new.info);
    if new.votes && !old.votes {
        Some(format!("promote {member} to voter"))
    } else if old.votes && !new.votes {
        Some(format!("suspend the vote of {member} after a takeover"))
    } else if after.peer_urls != before.peer_urls {
        Some(format!(
            "set the peer URLs of {member} to {}",
            after.peer_urls.join(",")
        ))
    } else if after.name != before.name || after.client_urls != before.client_urls {
        Some(format!(
            "publish {member} with client URLs {}",
            after.client_urls.join(",")
        ))
    } else {
        (after.instance != before.instance).then(|| format!("admit a data directory as {member}"))
    }
}

fn name(member: &ClusterMember) -> String {
    match member.info.name.as_str() {
        "" => format!("member {}", member.id),
        name => format!("member {name} ({})", member.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::membership::MemberInfo;

    #[test]
    fn each_member_change_produces_one_line() {
        let mut member = ClusterMember {
            id: MemberId(0xab),
            info: MemberInfo {
                peer_urls: vec!["http://a:1".to_owned()],
                ..MemberInfo::default()
            },
            is_learner: true,
            votes: false,
        };
        let line = |text: &str| vec![(MemberId(0xab), text.to_owned())];
        let added = changes(&[], &[member.clone()]);
        assert_eq!(added, line("add member ab as learner at http://a:1"));
        let mut check = |change: fn(&mut ClusterMember), expected: &str| {
            let before = [member.clone()];
            assert_eq!(changes(&before, &before), []);
            change(&mut member);
            assert_eq!(changes(&before, std::slice::from_ref(&member)), line(expected));
        };
        check(|new| new.info.instance = 7, "admit a data directory as member ab");
        check(
            |new| (new.info.name, new.info.client_urls) = ("m".to_owned(), vec!["http://a:2".to_owned()]),
            "publish member m (ab) with client URLs http://a:2",
        );
        check(|new| new.votes = true, "promote member m (ab) to voter");
        check(
            |new| new.info.peer_urls = vec!["http://b:1".to_owned()],
            "set the peer URLs of member m (ab) to http://b:1",
        );
        assert_eq!(changes(&[member], &[]), line("remove member m (ab)"));
    }
}
