//! Tests individual cases and the invariants of the reconciliation plan.

use super::*;
use proptest::prelude::*;

/// Builds a member from flag letters: `v`oter, admitted `l`earner, `u`nstarted, `d`own, `b`ehind, un`a`ware of the
/// target size, `s`erves clients.
fn seen(id: u64, rank: u32, marks: &str) -> ObservedMember {
    let has = |mark: char| marks.contains(mark);
    ObservedMember {
        id: MemberId(id),
        name: format!("m-{rank}"),
        rank: Some(rank),
        instance: if has('l') { id + 1000 } else { 0 },
        votes: has('v'),
        is_unattended: has('l'),
        is_started: !has('u'),
        is_heard: !has('d'),
        is_leaving: !has('a') && !has('d'),
        serves_clients: has('s'),
        is_caught_up: !has('b') && !has('d'),
    }
}

fn pending_member(rank: u32, instance: u64) -> PendingMember {
    PendingMember {
        name: format!("m-{rank}"),
        rank: Some(rank),
        instance,
        has_asked_since: true,
    }
}

/// Builds an observation with member IDs starting at 1. Member 1 is the leader.
fn observed(
    members: &[(u32, &str)],
    target_size: Option<u32>,
    pending_members: &[(u32, u64)],
) -> ObservedCluster {
    let members = (1..)
        .zip(members)
        .map(|(id, (rank, marks))| seen(id, *rank, marks));
    ObservedCluster {
        own: MemberId(1),
        members: members.collect(),
        is_committed: true,
        is_joint: false,
        is_fresh: false,
        target_size,
        pending_members: pending_members
            .iter()
            .map(|(rank, instance)| pending_member(*rank, *instance))
            .collect(),
    }
}

#[track_caller]
fn check(
    members: &[(u32, &str)],
    target_size: Option<u32>,
    pending_members: &[(u32, u64)],
    expected: &ReconcileStep,
) {
    let step = next(&observed(members, target_size, pending_members));
    assert_eq!(
        step, *expected,
        "{members:?} wished {target_size:?} asked by {pending_members:?}"
    );
}

const THREE: [(u32, &str); 3] = [(0, "v"), (1, "v"), (2, "v")];

#[test]
fn no_new_change_at_target_size_or_during_another_change() {
    check(&THREE, Some(3), &[], &ReconcileStep::Rest);
    check(&THREE, None, &[], &ReconcileStep::Rest);
    check(
        &[(0, "v"), (1, "v"), (2, "vd")],
        Some(3),
        &[],
        &ReconcileStep::Rest,
    );
    let mut busy = observed(&THREE, Some(5), &[(3, 9)]);
    busy.is_committed = false;
    assert_eq!(next(&busy), ReconcileStep::Wait(ReconcileWaitReason::UnderWay));
    let joint = ObservedCluster {
        is_joint: true,
        ..observed(&THREE, Some(5), &[(3, 9)])
    };
    assert_eq!(
        next(&joint),
        ReconcileStep::Settle,
        "what was begun is ended first"
    );
}

#[test]
fn scale_up_adds_one_learner_at_a_time() {
    let five = Some(5);
    check(&THREE, five, &[], &ReconcileStep::Rest);
    check(
        &THREE,
        five,
        &[(4, 8), (3, 9)],
        &ReconcileStep::Admit(pending_member(3, 9)),
    );
    let coming = [(0, "v"), (1, "v"), (2, "v"), (3, "lud")];
    check(
        &coming,
        five,
        &[(4, 8)],
        &ReconcileStep::Admit(pending_member(4, 8)),
    );
    let fresh = ObservedCluster {
        is_fresh: true,
        ..observed(&coming, five, &[(4, 8)])
    };
    assert_eq!(
        next(&fresh),
        ReconcileStep::Wait(ReconcileWaitReason::Coming("m-3".into()))
    );
    let behind = [(0, "v"), (1, "v"), (2, "v"), (3, "lb")];
    check(
        &behind,
        five,
        &[(4, 8)],
        &ReconcileStep::Wait(ReconcileWaitReason::CatchingUp("m-3".into())),
    );
    let ready = [(0, "v"), (1, "v"), (2, "v"), (3, "l")];
    check(&ready, five, &[(4, 8)], &ReconcileStep::Promote(MemberId(4)));
    // Two of four voters would not be a majority.
    let unhealthy = [(0, "v"), (1, "vd"), (2, "vd"), (3, "l")];
    check(
        &unhealthy,
        five,
        &[],
        &ReconcileStep::Wait(ReconcileWaitReason::Unhealthy("m-3".into())),
    );
    check(
        &[(0, "v"), (1, "l")],
        Some(2),
        &[],
        &ReconcileStep::Promote(MemberId(2)),
    );
}

#[test]
fn ineligible_member_is_not_admitted() {
    check(&THREE, Some(3), &[(3, 9)], &ReconcileStep::Rest);
    check(
        &THREE,
        None,
        &[(3, 9)],
        &ReconcileStep::Wait(ReconcileWaitReason::SizeUnknown("m-3".into())),
    );
    check(&THREE, Some(0), &[(2, 9)], &ReconcileStep::Rest);
    let stranger = PendingMember {
        rank: None,
        ..pending_member(3, 9)
    };
    let with = ObservedCluster {
        pending_members: vec![stranger.clone()],
        ..observed(&THREE, Some(5), &[])
    };
    assert_eq!(next(&with), ReconcileStep::Rest);
    assert_eq!(
        obstacle(&with, &stranger),
        Some(ReconcileWaitReason::Stranger("m-3".into()))
    );
    let refused = obstacle(&observed(&THREE, Some(3), &[]), &pending_member(3, 9));
    assert_eq!(
        refused,
        Some(ReconcileWaitReason::BeyondTargetSize("m-3".into(), 3))
    );
}

/// After a disk loss, a single change removes the old member and promotes the new one.
#[test]
fn dead_member_with_same_name_is_replaced() {
    let lost = [(0, "v"), (1, "vd"), (2, "v")];
    check(
        &lost,
        Some(3),
        &[(1, 9)],
        &ReconcileStep::Admit(pending_member(1, 9)),
    );
    check(
        &lost,
        None,
        &[(1, 9)],
        &ReconcileStep::Admit(pending_member(1, 9)),
    );
    let swap = ReconcileStep::Swap {
        new: MemberId(4),
        dead: MemberId(2),
    };
    check(&[(0, "v"), (1, "vd"), (2, "v"), (1, "l")], Some(3), &[], &swap);
    check(&[(0, "v"), (1, "vd"), (2, "v"), (1, "l")], None, &[], &swap);
    let unhealthy = ReconcileStep::Wait(ReconcileWaitReason::Unhealthy("m-1".into()));
    check(
        &[(0, "v"), (1, "vd"), (2, "vd"), (1, "l")],
        Some(3),
        &[],
        &unhealthy,
    );
    // A dead member is replaced before the cluster grows.
    check(
        &lost,
        Some(5),
        &[(3, 8), (1, 9)],
        &ReconcileStep::Admit(pending_member(1, 9)),
    );
}

/// The old pod still runs on a node that the node controller considers lost. It remains the member while it responds.
#[test]
fn reachable_member_with_same_name_is_not_replaced() {
    let lives = ReconcileStep::Wait(ReconcileWaitReason::PredecessorReachable("m-1".into()));
    check(&THREE, Some(3), &[(1, 9)], &lives);
    check(&[(0, "v"), (1, "v"), (2, "v"), (1, "l")], Some(3), &[], &lives);
}

#[test]
fn learner_that_lost_its_disk_is_superseded() {
    let lost = [(0, "v"), (1, "v"), (2, "v"), (3, "lud")];
    check(&lost, Some(4), &[(3, 1004)], &ReconcileStep::Rest);
    check(
        &lost,
        Some(4),
        &[(3, 9)],
        &ReconcileStep::Remove(MemberId(4), RemovalReason::Superseded),
    );
    let mut late = observed(&lost, Some(4), &[(3, 9)]);
    late.pending_members[0].has_asked_since = false;
    assert_eq!(
        next(&late),
        ReconcileStep::Wait(ReconcileWaitReason::UnderWay),
        "a late question of one that is gone"
    );
    let itself = ObservedCluster {
        is_fresh: true,
        ..observed(&lost, Some(4), &[(3, 4)])
    };
    assert_eq!(
        next(&itself),
        ReconcileStep::Wait(ReconcileWaitReason::Coming("m-3".into())),
        "it asks by its new id"
    );
    let lives = [(0, "v"), (1, "v"), (2, "v"), (3, "lb")];
    check(
        &lives,
        Some(4),
        &[(3, 9)],
        &ReconcileStep::Wait(ReconcileWaitReason::PredecessorReachable("m-3".into())),
    );
}

#[test]
fn replacement_is_removed_when_predecessor_returns() {
    let back = [(0, "v"), (1, "v"), (2, "v"), (1, "ld")];
    let goes = ReconcileStep::Remove(MemberId(4), RemovalReason::Superseded);
    check(&back, Some(3), &[], &goes);
    check(&back, None, &[], &goes);
    let may_come = ObservedCluster {
        is_fresh: true,
        ..observed(&back, Some(3), &[])
    };
    assert_eq!(
        next(&may_come),
        ReconcileStep::Wait(ReconcileWaitReason::Coming("m-1".into()))
    );
    // While both are unreachable, either of them may return.
    check(
        &[(0, "v"), (1, "vd"), (2, "v"), (1, "ld")],
        Some(3),
        &[],
        &ReconcileStep::Rest,
    );
    let lives = ReconcileStep::Wait(ReconcileWaitReason::PredecessorReachable("m-1".into()));
    check(&[(0, "v"), (1, "v"), (2, "v"), (1, "l")], Some(3), &[], &lives);
}

/// Members are removed one at a time while a majority stays reachable. The leader transfers leadership first.
#[test]
fn scale_down_removes_highest_rank_first() {
    let five = [(0, "v"), (1, "v"), (2, "v"), (3, "v"), (4, "v")];
    let goes = |id| ReconcileStep::Remove(MemberId(id), RemovalReason::Surplus(3));
    check(&five, Some(3), &[], &goes(5));
    check(&five[..4], Some(3), &[], &goes(4));
    check(&five, Some(0), &[], &ReconcileStep::Rest);
    let dead_first = [(0, "v"), (1, "v"), (2, "v"), (3, "vd"), (4, "v")];
    check(&dead_first, Some(3), &[], &goes(4));
    let unsafe_now = [(0, "v"), (1, "vd"), (2, "v")];
    check(
        &unsafe_now,
        Some(2),
        &[],
        &ReconcileStep::Wait(ReconcileWaitReason::Unhealthy("m-2".into())),
    );
    let leader_goes = [(4, "v"), (1, "vb"), (2, "v"), (3, "v")];
    check(&leader_goes, Some(3), &[], &ReconcileStep::HandOver(MemberId(3)));
    // A running member that has not seen the target size is skipped. A dead member is removed regardless.
    let unaware = ReconcileStep::Wait(ReconcileWaitReason::Unaware("m-4".into()));
    let newest = [(0, "v"), (1, "v"), (2, "v"), (4, "va")];
    check(&newest, Some(3), &[], &unaware);
    check(
        &[(0, "v"), (1, "v"), (2, "v"), (3, "v"), (4, "va")],
        Some(3),
        &[],
        &goes(4),
    );
    check(
        &[(0, "v"), (1, "v"), (2, "v"), (4, "vda")],
        Some(3),
        &[],
        &goes(4),
    );
    // A learner beyond the target size is removed even if it has caught up.
    let learner = [(0, "v"), (1, "v"), (2, "v"), (3, "l")];
    check(&learner, Some(3), &[], &goes(4));
}

/// The next member to remove drains its clients first, and members without clients are removed in the meantime. No step
/// waits for the clients of dead members, of the leader or of remaining members.
#[test]
fn no_member_is_removed_while_it_serves_clients() {
    let awaited = |members: &[(u32, &str)]| {
        let observed = observed(members, Some(3), &[]);
        let mut ids = observed.members.iter().map(|one| one.id);
        let awaited = ids.find(|id| awaits_clients_of(&observed, *id));
        let waits = matches!(next(&observed), ReconcileStep::Wait(ReconcileWaitReason::Serves(_, id)) if Some(id) == awaited);
        assert_eq!(waits, awaited.is_some());
        awaited
    };
    let [zero, one, two] = [(0, "vs"), (1, "vs"), (2, "vs")];
    assert_eq!(
        awaited(&[zero, one, two, (3, "vs"), (4, "vs")]),
        Some(MemberId(5))
    );
    let goes = |id| ReconcileStep::Remove(MemberId(id), RemovalReason::Surplus(3));
    for (members, expected) in [
        ([zero, one, two, (3, "vs"), (4, "v")], goes(5)),
        ([zero, one, two, (3, "v"), (4, "vs")], goes(4)),
        ([zero, one, two, (3, "vs"), (4, "vsd")], goes(5)),
        (
            [(4, "vs"), one, two, (3, "vs"), zero],
            ReconcileStep::HandOver(MemberId(5)),
        ),
    ] {
        assert_eq!(awaited(&members), None);
        check(&members, Some(3), &[], &expected);
    }
    let unsafe_now = [zero, (1, "vd"), (3, "vs")];
    assert_eq!(awaited(&unsafe_now), None, "it is needed, and serves on");
}

#[test]
fn quorum_never_depends_on_a_skipped_member() {
    for (last, expected) in [
        (
            "va",
            ReconcileStep::Wait(ReconcileWaitReason::Unaware("m-2".into())),
        ),
        (
            "vs",
            ReconcileStep::Wait(ReconcileWaitReason::Serves("m-2".into(), MemberId(3))),
        ),
        (
            "vd",
            ReconcileStep::Remove(MemberId(3), RemovalReason::Surplus(1)),
        ),
    ] {
        check(&[(0, "v"), (1, "v"), (2, last)], Some(1), &[], &expected);
    }
}

/// Manually added members whose names do not match the pattern are never removed.
#[test]
fn unranked_members_are_ignored() {
    let mut with = observed(&[(0, "v"), (1, "v"), (2, "v"), (3, "v")], Some(3), &[]);
    with.members[3].rank = None;
    assert_eq!(next(&with), ReconcileStep::Rest);
    with.members[3].votes = false;
    assert_eq!(next(&with), ReconcileStep::Rest, "a learner that is to stay one");
}

fn situations() -> impl Strategy<Value = ObservedCluster> {
    let member = (0..6u32, any::<[bool; 7]>(), 0..4u64);
    let members = proptest::collection::vec(member, 1..7);
    let pending_members = proptest::collection::vec((proptest::option::of(0..6u32), 1..4u64), 0..4);
    (
        members,
        pending_members,
        proptest::option::of(0..7u32),
        any::<[bool; 3]>(),
    )
        .prop_map(
            |(members, pending_members, target_size, [is_committed, is_joint, is_fresh])| {
                let members = (1..)
                    .zip(members)
                    .map(|(id, (rank, flags, instance))| ObservedMember {
                        id: MemberId(id),
                        name: format!("m-{rank}"),
                        rank: Some(rank).filter(|rank| *rank < 5),
                        instance,
                        votes: flags[0] || id == 1,
                        is_unattended: flags[1],
                        is_started: flags[2] || id == 1,
                        is_heard: flags[3] || id == 1,
                        is_leaving: flags[5],
                        serves_clients: flags[6],
                        is_caught_up: flags[4] || id == 1,
                    });
                ObservedCluster {
                    own: MemberId(1),
                    members: members.collect(),
                    is_committed,
                    is_joint,
                    is_fresh,
                    target_size,
                    pending_members: pending_members
                        .into_iter()
                        .map(|(rank, instance)| PendingMember {
                            name: "m".to_owned(),
                            rank,
                            instance,
                            has_asked_since: instance % 2 == 0,
                        })
                        .collect(),
                }
            },
        )
}

/// Returns true if the leader reaches a majority of the voters after this change.
fn is_healthy(observed: &ObservedCluster, more: Option<MemberId>, less: Option<MemberId>) -> bool {
    let counts = |one: &&ObservedMember| (one.votes || Some(one.id) == more) && Some(one.id) != less;
    let voters: Vec<&ObservedMember> = observed.members.iter().filter(counts).collect();
    2 * voters.iter().filter(|one| one.is_heard).count() > voters.len()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    /// Changes never overlap, and voter changes require a majority before and after. No running member is replaced, no
    /// required member is removed, no data directory is admitted twice, and the leader is never removed.
    #[test]
    fn every_step_is_safe(observed in situations()) {
        let find = |id: MemberId| observed.members.iter().find(|one| one.id == id).unwrap();
        let step = next(&observed);
        if !observed.is_committed || observed.is_joint {
            prop_assert!(matches!(step, ReconcileStep::Wait(ReconcileWaitReason::UnderWay) | ReconcileStep::Settle));
        }
        match step {
            ReconcileStep::Promote(id) => {
                prop_assert!(is_healthy(&observed, None, None) && is_healthy(&observed, Some(id), None));
                let one = find(id);
                prop_assert!(one.is_unattended && one.is_heard && one.is_caught_up && one.is_started && !one.votes);
                prop_assert!(observed.members.iter().all(|other| !other.votes || other.rank != one.rank));
            }
            ReconcileStep::Swap { new, dead } => {
                prop_assert!(is_healthy(&observed, None, None) && is_healthy(&observed, Some(new), Some(dead)));
                prop_assert!(find(new).rank == find(dead).rank && !find(dead).is_heard && dead != observed.own);
                prop_assert!(!find(new).votes && find(new).is_caught_up);
            }
            ReconcileStep::Remove(id, why) => {
                let one = find(id);
                prop_assert!(id != observed.own);
                prop_assert!(!one.votes || is_healthy(&observed, None, Some(id)));
                match why {
                    RemovalReason::Surplus(target_size) => {
                        prop_assert!(observed.target_size == Some(target_size) && target_size > 0 && one.rank >= Some(target_size));
                        prop_assert!(!one.is_heard || one.is_leaving && !one.serves_clients);
                    }
                    RemovalReason::Unreachable => panic!("only read replicas expire"),
                    RemovalReason::Superseded => {
                        prop_assert!(!one.is_heard && !one.votes && one.is_unattended);
                        let asks = |other: &PendingMember| other.rank == one.rank && other.has_asked_since;
                        let is_back = |other: &ObservedMember| other.rank == one.rank && other.votes && other.is_heard;
                        prop_assert!(
                            observed.pending_members.iter().any(asks)
                                || !observed.is_fresh && observed.members.iter().any(is_back)
                        );
                    }
                }
            }
            ReconcileStep::Admit(pending_member) => {
                let rank = pending_member.rank.unwrap();
                prop_assert!(observed.target_size.is_none_or(|target_size| rank < target_size));
                prop_assert!(observed.members.iter().all(|one| one.rank != Some(rank) || !one.is_heard));
                prop_assert!(observed.members.iter().all(|one| one.instance == 0 || one.instance != pending_member.instance));
                prop_assert_eq!(obstacle(&observed, &pending_member), None);
            }
            ReconcileStep::HandOver(to) => {
                prop_assert!(to != observed.own && find(to).votes && find(to).is_heard && find(to).is_caught_up);
            }
            ReconcileStep::Rest | ReconcileStep::Wait(_) | ReconcileStep::Settle => {}
        }
    }

    /// If the members respond, the plan converges to one live member per rank under any leader, and then stays idle.
    #[test]
    fn plan_converges_to_target_size(from in 1..7u32, target_size in 1..7u32, lost in proptest::option::of(0..7u32)) {
        let marks = vec![(0, "vs"); from as usize];
        let members: Vec<(u32, &str)> = (0..).zip(&marks).map(|(rank, (_, marks))| (rank, *marks)).collect();
        let mut now = observed(&members, Some(target_size), &[]);
        let quorum_survives = from > 2;
        if let Some(lost) = lost.filter(|lost| *lost > 0 && *lost < from && quorum_survives) {
            now.members[lost as usize].is_heard = false;
        }
        let mut next_id = 100;
        for _ in 0..60 {
            now.pending_members = (0..target_size)
                .filter(|rank| now.members.iter().all(|one| one.rank != Some(*rank) || !one.is_heard))
                .map(|rank| pending_member(rank, u64::from(rank) + 5000))
                .collect();
            match next(&now) {
                ReconcileStep::Admit(pending_member) => {
                    next_id += 1;
                    let rank = pending_member.rank.unwrap();
                    let mut new = seen(next_id, rank, "l");
                    new.instance = pending_member.instance;
                    now.members.push(new);
                }
                ReconcileStep::Promote(id) => now.members.iter_mut().find(|one| one.id == id).unwrap().votes = true,
                ReconcileStep::Swap { new, dead } => {
                    now.members.iter_mut().find(|one| one.id == new).unwrap().votes = true;
                    now.members.retain(|one| one.id != dead);
                }
                ReconcileStep::Remove(id, _) => now.members.retain(|one| one.id != id),
                ReconcileStep::Wait(ReconcileWaitReason::Serves(_, id)) => {
                    prop_assert!(awaits_clients_of(&now, id));
                    now.members.iter_mut().find(|one| one.id == id).unwrap().serves_clients = false;
                }
                ReconcileStep::HandOver(to) => now.own = to,
                ReconcileStep::Rest => break,
                step => prop_assert!(false, "{step:?} in {now:?}"),
            }
        }
        prop_assert_eq!(next(&now), ReconcileStep::Rest);
        let mut ranks: Vec<u32> = now.members.iter().map(|one| one.rank.unwrap()).collect();
        ranks.sort_unstable();
        prop_assert_eq!(ranks, (0..target_size).collect::<Vec<u32>>());
        prop_assert!(now.members.iter().all(|one| one.votes && one.is_heard));
    }
}
