//! Tests the descriptions, retention and merging of the membership history.

use super::*;
use crate::name_pattern::MemberNamePattern;
use almadia_consensus::MemberInfo;
use tokio::sync::watch;

/// Builds a member from flag letters: `n`ot started, `l`earner, added as a vo`t`er, `v`oting, joined `u`nattended.
fn one(id: u64, ordinal: u32, marks: &str) -> ClusterMember {
    let has = |mark: char| marks.contains(mark);
    let info = MemberInfo {
        name: if has('n') {
            String::new()
        } else {
            format!("m-{ordinal}")
        },
        peer_urls: vec![format!("http://m-{ordinal}:2380")],
        voter_to_be: has('t'),
        is_unattended: has('u'),
        ..MemberInfo::default()
    };
    ClusterMember {
        id: MemberId(id),
        info,
        is_learner: has('l'),
        votes: has('v') || !(has('l') || has('t')),
    }
}

fn at(index: u64, members: &[ClusterMember]) -> AppliedMembership {
    AppliedMembership {
        index: LogIndex(index),
        is_joint: false,
        members: members.to_vec(),
    }
}

fn reconciling(target_size: u32) -> ReconcileOptions {
    ReconcileOptions {
        roll: EligibleMembers::Set(MemberNamePattern::new("m-0", "http://m-%d:2380").unwrap()),
        wished: watch::channel(Some(target_size)).1,
    }
}

#[track_caller]
fn check(before: &[ClusterMember], now: &[ClusterMember], expected: &[&str]) {
    let history = MembershipHistory::default();
    let reconciling = reconciling(3);
    history.see(at(7, before), Some(&reconciling));
    assert_eq!(history.see(at(8, now), Some(&reconciling)), expected);
}

#[test]
fn describes_automatic_changes() {
    let two = [one(1, 0, ""), one(2, 1, "")];
    let with = |more: ClusterMember| [two[0].clone(), two[1].clone(), more];
    check(
        &two,
        &with(one(3, 2, "nlu")),
        &["m-2 (member 3) joined as a learner; it will be promoted to voter once it has caught up"],
    );
    check(&with(one(3, 2, "nlu")), &with(one(3, 2, "lu")), &[]);
    check(
        &with(one(3, 2, "lu")),
        &with(one(3, 2, "u")),
        &["m-2 (member 3) has caught up and was promoted to voter"],
    );
    check(
        &two,
        &with(one(3, 1, "nlu")),
        &["m-1 (member 3) joined as a learner with an empty data directory; it will replace member 2"],
    );
    check(
        &with(one(3, 1, "lu")),
        &[one(1, 0, ""), one(3, 1, "u")],
        &["m-1 (member 3) has caught up, was promoted to voter and replaced member 2, which was removed"],
    );
    check(
        &with(one(3, 1, "lu")),
        &two,
        &["m-1 (member 3) was removed while still a learner"],
    );
    check(
        &with(one(4, 3, "")),
        &two,
        &["m-3 (member 4) has left the cluster: the target size is 3"],
    );
}

#[test]
fn describes_manual_changes() {
    let (a, b) = (one(1, 0, ""), one(2, 1, ""));
    let check_one = |before: Option<&str>, now: &str, expected: &str| {
        let before: Vec<ClusterMember> = before.map(|marks| one(20, 20, marks)).into_iter().collect();
        let (before, now) = ([vec![a.clone()], before].concat(), [a.clone(), one(20, 20, now)]);
        let history = MembershipHistory::default();
        history.see(at(7, &before), None);
        assert_eq!(history.see(at(8, &now), None), [expected]);
    };
    check_one(
        None,
        "nt",
        "member 14 at http://m-20:2380 was added manually; it will be promoted to voter once it has caught up",
    );
    check_one(
        None,
        "nl",
        "member 14 at http://m-20:2380 was added manually as a learner",
    );
    check_one(
        Some("t"),
        "tv",
        "m-20 (member 14) has caught up and was promoted to voter",
    );
    check_one(Some("l"), "", "m-20 (member 14) was manually promoted to voter");
    let mut moved = b.clone();
    moved.info.peer_urls = vec!["http://m:1".to_owned()];
    check(
        &[a.clone(), b.clone()],
        &[a.clone(), moved],
        &["m-1 (member 2) changed its peer URLs to http://m:1"],
    );
    // Only the member that executes the removal knows that an operator requested it.
    check(
        &[a.clone(), b.clone()],
        std::slice::from_ref(&a),
        &["m-1 (member 2) was removed"],
    );
    let history = MembershipHistory::default();
    history.see(at(7, &[a.clone(), b]), None);
    history.removes_by_hand(MemberId(2));
    assert_eq!(
        history.see(at(8, &[a]), None),
        ["m-1 (member 2) was removed manually"]
    );
}

fn words(history: &MembershipHistory) -> Vec<String> {
    history.lines().into_iter().map(|line| line.words).collect()
}

/// A new or restarted member merges the leader's history and keeps its own events.
#[test]
fn history_is_merged_from_the_leader() {
    let [a, b, c] = [0, 1, 2].map(|at| one(u64::from(at) + 1, at, ""));
    let leader = MembershipHistory::default();
    leader.see(at(1, &[a.clone(), b.clone()]), None);
    leader.see(at(5, std::slice::from_ref(&a)), None);
    assert_eq!(
        words(&leader),
        [
            "the cluster was bootstrapped by m-0, m-1",
            "m-1 (member 2) was removed"
        ]
    );
    let late = MembershipHistory::default();
    late.see(at(5, std::slice::from_ref(&a)), None);
    assert!(late.lines().is_empty(), "it does not know how that came to be");
    late.see(at(9, &[a.clone(), c]), None);
    late.learn(leader.lines());
    assert_eq!(words(&late)[..2], words(&leader));
    assert_eq!(late.lines()[2].index, 9);
    // A leader that has just started has few lines or none: no member drops its own for that.
    let before = late.lines();
    late.learn(Vec::new());
    late.learn(before[2..].to_vec());
    assert_eq!(late.lines(), before);
}

#[test]
fn event_merged_from_leader_is_not_duplicated() {
    let (leader, follower, members) = (
        MembershipHistory::default(),
        MembershipHistory::default(),
        [one(1, 0, "")],
    );
    leader.see(at(1, &members), None);
    follower.learn(leader.lines());
    follower.see(at(1, &members), None);
    assert_eq!(words(&follower), ["the cluster was bootstrapped by m-0"]);
}

/// A rejection is recorded once and displaces no other events.
#[test]
fn rejections_are_deduplicated_and_bounded() {
    let history = MembershipHistory::default();
    history.see(at(1, &[one(1, 0, "")]), None);
    assert!(history.refuse("x\u{1b}[2J is not a valid member name for this cluster"));
    assert!(!history.refuse("x\u{1b}[2J is not a valid member name for this cluster"));
    assert_eq!(
        words(&history)[1],
        "rejected join request: x?[2J is not a valid member name for this cluster"
    );
    for name in 0..100 {
        history.refuse(&format!("{name} {}", "long".repeat(100)));
    }
    let lines = words(&history);
    assert_eq!(lines.len(), 1 + REFUSALS_MAX);
    assert_eq!(lines[0], "the cluster was bootstrapped by m-0");
    assert!(lines.iter().all(|line| line.len() < 2 * REFUSAL_CHARS_MAX));
    for index in 2..100 {
        history.see(at(index, &[one(index, 0, "")]), None);
    }
    assert_eq!(history.lines().len(), LINES_MAX);
}
