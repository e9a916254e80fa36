//! Tests the bootstrap rules under crashes, wipes and lost or late messages.

mod driver;
mod messages;
mod schedules;
mod world;

use crate::bootstrap::{
    BootstrapState, InitialConfig, InitialPeer, InitialState, MembershipQuery, MembershipReply, Step,
    WaitReason,
};
use almadia_command::{ClusterId, GroupId, MemberId};
use almadia_identity::Identity;

/// Returns a member name that sorts by member number.
fn name(member: usize) -> String {
    format!("m{member}")
}

fn list(count: usize) -> Vec<InitialPeer> {
    (0..count)
        .rev()
        .map(|member| InitialPeer {
            name: name(member),
            peer_urls: vec![format!("http://{}:1", name(member))],
        })
        .collect()
}

fn empty_identity(member: usize, id: u64) -> Identity {
    Identity {
        group: GroupId([1; 16]),
        cluster: ClusterId(0),
        member: MemberId(id),
        name: name(member),
        initial: Vec::new(),
    }
}

fn bootstrap_state(identity: Identity, count: usize) -> BootstrapState {
    BootstrapState::new(
        identity,
        InitialState::New,
        list(count),
        vec!["http://client".into()],
    )
}

/// Sends a query from `asker` to `answerer` and delivers the response immediately.
fn exchange(asker: &mut BootstrapState, answerer: &mut BootstrapState) -> Option<InitialConfig> {
    let (asking, ask) = asker.ask(&answerer.identity().name);
    let (answer, offer) = answerer.answer(&ask);
    match &offer {
        None => asker.hear(&asking, answer),
        Some(found) => {
            if let Ok(identity) = asker.accept(&asking, found) {
                asker.take_identity(identity);
            }
        }
    }
    offer
}

fn reason(bootstrap_state: &BootstrapState) -> WaitReason {
    match bootstrap_state.decide() {
        Step::Wait(reason) => reason,
        step => panic!("would found: {step:?}"),
    }
}

#[test]
fn single_member_bootstraps_immediately() {
    let alone = bootstrap_state(empty_identity(0, 5), 1);
    assert_eq!(alone.decide(), Step::Found(vec![("m0".into(), MemberId(5))]));
    let identity = alone.found(&[("m0".into(), MemberId(5))], ClusterId(9));
    assert_eq!((identity.cluster, identity.initial.len()), (ClusterId(9), 1));
    assert_eq!(identity.initial[0].client_urls, ["http://client"]);
}

/// Only the first member by name bootstraps, and only after all members have responded with the same instance IDs.
#[test]
fn bootstrap_requires_agreement_on_instance_ids() {
    let mut first = bootstrap_state(empty_identity(0, 10), 3);
    let mut second = bootstrap_state(empty_identity(1, 11), 3);
    let mut third = bootstrap_state(empty_identity(2, 12), 3);
    assert!(matches!(reason(&first), WaitReason::Silent { .. }));
    exchange(&mut first, &mut second);
    exchange(&mut first, &mut third);
    assert_eq!(reason(&first), WaitReason::View { peer: "m1".into() });
    exchange(&mut second, &mut third);
    exchange(&mut second, &mut first);
    exchange(&mut third, &mut first);
    exchange(&mut third, &mut second);
    assert_eq!(reason(&second), WaitReason::Founder { peer: "m0".into() });
    exchange(&mut first, &mut second);
    exchange(&mut first, &mut third);
    assert!(matches!(first.decide(), Step::Propose(members) if members.len() == 3));
}

/// After a delay, the members of a majority propose in name order without the unreachable ones. A minority never does.
#[test]
fn majority_bootstraps_without_unreachable_members() {
    let mut members: Vec<BootstrapState> = (0..5)
        .map(|member| bootstrap_state(empty_identity(member, 10), 5))
        .collect();
    for (id, member) in members.iter_mut().enumerate() {
        member.identity.member = MemberId(10 + id as u64);
        member.wait_for_silent(0);
    }
    let [first, second, third, ..] = members.as_mut_slice() else {
        panic!("there are five");
    };
    exchange(second, third);
    let too_few = reason(second).to_string();
    assert!(
        too_few.contains("3 of the 5") && too_few.contains("m0 (no response yet)"),
        "{too_few}"
    );
    exchange(second, first);
    assert!(matches!(reason(second), WaitReason::Absent { peers } if peers.len() == 2));
    second.wait_for_silent(1);
    assert!(
        matches!(reason(second), WaitReason::Absent { .. }),
        "it is m0's turn"
    );
    second.wait_for_silent(2);
    let Step::Propose(members) = second.decide() else {
        panic!("it is its turn");
    };
    let ids: Vec<_> = members.into_iter().map(|(_, id)| id.map(|id| id.0)).collect();
    assert_eq!(ids, [Some(10), Some(11), Some(12), None, None]);
}

#[test]
fn initial_state_existing_prevents_bootstrap() {
    let mut first = bootstrap_state(empty_identity(0, 10), 2);
    let mut waiting = BootstrapState::new(empty_identity(1, 11), InitialState::Existing, list(2), Vec::new());
    exchange(&mut first, &mut waiting);
    exchange(&mut waiting, &mut first);
    assert_eq!(reason(&waiting), WaitReason::Existing);
    assert_eq!(reason(&first), WaitReason::PeerNotFounding { peer: "m1".into() });
    let alone = BootstrapState::new(empty_identity(0, 10), InitialState::Existing, list(1), Vec::new());
    assert_eq!(reason(&alone), WaitReason::Existing);
}

/// The cluster has grown, and all its initial members have lost their disks. They also query the later members, any of
/// which prevents a second cluster if it belongs to the first or does not respond.
#[test]
fn extra_peers_prevent_second_cluster_after_disk_loss() {
    let late = |identity| BootstrapState::new(identity, InitialState::Existing, list(3), Vec::new());
    let founders = || {
        let (mut first, mut second) = (
            bootstrap_state(empty_identity(0, 10), 2),
            bootstrap_state(empty_identity(1, 11), 2),
        );
        first.ask_also(list(3));
        second.ask_also(list(3));
        for _ in 0..2 {
            exchange(&mut first, &mut second);
            exchange(&mut second, &mut first);
        }
        first
    };
    let mut first = founders();
    assert_eq!(first.peers().count(), 2);
    assert!(matches!(reason(&first), WaitReason::Silent { peers } if peers[0].0 == "m2"));
    let mut member = late(Identity {
        cluster: ClusterId(7),
        ..empty_identity(2, 12)
    });
    exchange(&mut first, &mut member);
    assert!(matches!(
        reason(&first),
        WaitReason::Admission {
            cluster: ClusterId(7),
            ..
        }
    ));
    // An extra peer without data reports no cluster, and does not become an initial member.
    let mut first = founders();
    exchange(&mut first, &mut late(empty_identity(2, 12)));
    assert!(matches!(first.decide(), Step::Propose(members) if members.len() == 2));
}

#[test]
fn mismatched_member_list_and_duplicate_id_are_reported() {
    let mut first = bootstrap_state(empty_identity(0, 10), 2);
    let mut other = bootstrap_state(empty_identity(1, 11), 3);
    exchange(&mut first, &mut other);
    assert!(matches!(reason(&first), WaitReason::AnotherList { .. }));
    let mut copy = bootstrap_state(empty_identity(1, 10), 2);
    exchange(&mut first, &mut copy);
    assert!(matches!(reason(&first), WaitReason::SameId { .. }));
}

/// A member that was wiped between its response and the offer does not get its old ID back.
#[test]
fn wiped_member_waits_for_admission() {
    let mut founder = bootstrap_state(empty_identity(0, 10), 2);
    let members = [("m0".to_owned(), MemberId(10)), ("m1".to_owned(), MemberId(11))];
    founder.take_identity(founder.found(&members, ClusterId(7)));
    let mut kept = bootstrap_state(empty_identity(1, 11), 2);
    assert!(exchange(&mut kept, &mut founder).is_some());
    assert_eq!(kept.identity().cluster, ClusterId(7));
    let mut wiped = bootstrap_state(empty_identity(1, 99), 2);
    assert!(exchange(&mut wiped, &mut founder).is_none());
    assert_eq!(
        reason(&wiped),
        WaitReason::Admission {
            cluster: ClusterId(7),
            peer: "m0".into(),
            says: String::new()
        }
    );
}

/// If a member is wiped right after sending an offer, the offer must be rejected once that member has queried us again,
/// because it may be using our response to create another cluster.
#[test]
fn stale_offer_is_rejected_after_new_query_from_peer() {
    let mut old = bootstrap_state(empty_identity(0, 10), 2);
    let members = [("m0".to_owned(), MemberId(10)), ("m1".to_owned(), MemberId(11))];
    old.take_identity(old.found(&members, ClusterId(7)));
    let mut second = bootstrap_state(empty_identity(1, 11), 2);
    let (asking, ask) = second.ask("m0");
    let (_, offer) = old.answer(&ask);
    let mut wiped = bootstrap_state(empty_identity(0, 20), 2);
    exchange(&mut wiped, &mut second);
    let refusal = second.accept(&asking, &offer.unwrap()).unwrap_err();
    assert_eq!(refusal, crate::bootstrap::OfferRefusal::Superseded);
}

#[test]
fn invalid_offers_are_rejected() {
    let member = bootstrap_state(empty_identity(1, 11), 2);
    let (asking, _) = member.ask("m0");
    let founder = bootstrap_state(empty_identity(0, 10), 2);
    let members = [("m0".to_owned(), MemberId(10)), ("m1".to_owned(), MemberId(11))];
    let good = InitialConfig {
        cluster: ClusterId(7),
        initial: founder.found(&members, ClusterId(7)).initial,
    };
    assert!(member.accept(&asking, &good).is_ok());
    let mut cases = vec![InitialConfig {
        cluster: ClusterId(0),
        ..good.clone()
    }];
    for change in 0..3 {
        let mut bad = good.clone();
        match change {
            0 => bad.initial[0].id = MemberId(0),
            1 => bad.initial[0].id = MemberId(11),
            _ => bad.initial[1].name = "m9".into(),
        }
        cases.push(bad);
    }
    for bad in cases {
        assert!(member.accept(&asking, &bad).is_err(), "{bad:?}");
    }
}

#[test]
fn response_with_unexpected_name_is_ignored() {
    let mut first = bootstrap_state(empty_identity(0, 10), 2);
    let (asking, _) = first.ask("m1");
    let mut stranger = bootstrap_state(empty_identity(2, 12), 3);
    let (answer, _): (MembershipReply, _) = stranger.answer(&MembershipQuery {
        member: MemberId(10),
        name: "m0".into(),
        peer_urls: Vec::new(),
    });
    first.hear(&asking, answer);
    assert!(matches!(reason(&first), WaitReason::Silent { .. }));
    first.hear_nothing("m1", "refused".into());
    assert!(reason(&first).to_string().contains("m1 (refused)"));
}
