//! Tests that a verdict rests on observations, and that advice harms no bystander.

use almadia_proto::etcdserverpb::{ResponseHeader, StatusResponse};

use super::*;
use crate::internal::{has_served, serving_members};

#[test]
fn survivor_must_have_served_and_synced() {
    let mut facts = healthy();
    assert!(has_served(&facts));
    facts.members[2].read_test = tested("no response");
    check(&facts, "not_serving:c", "c");
    assert!(
        !can_stop(&facts, &[], "b").unwrap().is_safe,
        "a failed read cannot be ignored"
    );
    facts.members[2].read_test = None;
    check(&facts, "", "c");
    assert!(!has_served(&facts));
    facts.members[2].inspection_error = "timed out waiting for a response".to_owned();
    check(&facts, "not_serving:c not_inspected?", "c");
    // A peer has relayed the tests, but this client got no response.
    facts.members[2].read_test = tested("");
    check(&facts, "not_serving:c not_inspected?", "c");
    facts = healthy();
    host(&mut facts, 2).sync_ms = None;
    check(&facts, "", "c");
}

#[test]
fn stopped_member_must_be_able_to_return() {
    let mut facts = healthy();
    host(&mut facts, 1).restart_test = tested("the key does not match");
    check(&facts, "cannot_restart:b", "ac");
    host(&mut facts, 1).restart_test = None;
    check(&facts, "", "abc");
    // Without a report, the release is unknown.
    let report = facts.members[1].host.take();
    check(&facts, "", "");
    facts.members[1].host = report;
    facts.members[1].limits.push(Default::default());
    check(&facts, "", "ac");
    facts.members[1].limits.clear();
    facts.members[1].member.as_mut().unwrap().peer_ur_ls = vec!["https://b:2".to_owned()];
    check(&facts, "", "ac");
    assert!(can_stop(&facts, &[], "b").unwrap().is_safe);
    facts.members[0].links[0].error = "unknown certificate".to_owned();
    check(&facts, "cut_off:b", "");
    // The console cannot ask b then, but the leader still hears it.
    stop(&mut facts, 1, "unknown certificate");
    check(&facts, "cut_off:b", "");
}

#[test]
fn commands_concern_only_the_cluster_of_the_majority() {
    let status = |cluster_id| {
        let header = Some(ResponseHeader {
            cluster_id,
            ..ResponseHeader::default()
        });
        Some(StatusResponse {
            header,
            ..StatusResponse::default()
        })
    };
    let (mut facts, alarm) = (
        healthy(),
        scrape("etcd_debugging_server_alarms{alarm_type='NOSPACE'} 1"),
    );
    let stray = message!(MemberFacts {
        status: status(2),
        metrics: alarm.clone()
    });
    facts.members[0].status = status(1);
    facts.members.push(stray.clone());
    check(&facts, "different_clusters", "abc");
    assert_eq!(serving_members(&facts).len(), 3);
    facts.members[0].metrics.extend(alarm);
    assert_eq!(findings(&facts)[1].commands, ["almadia alarm disarm"]);
    facts.members.extend([stray.clone(), stray]);
    assert!(findings(&facts)[1].commands.is_empty());
}

#[test]
#[rustfmt::skip] // One case a line.
fn rate_is_suggested_only_for_a_directory_that_has_nothing_but_the_flood() {
    let row = |&(name, writes): &(&'static str, u64)| message!(Activity { name: name.into(), writes });
    for (prefixes, expected) in [
        (&[("/registry/", 1000), ("/registry/secrets/ci/", 990)][..], "quota set /registry/secrets/ci/ --writes-per-second 100"),
        (&[("/tenant/", 1000), ("/tenant/secrets/", 500), ("/tenant/configmaps/", 500)], "top"),
        (&[("/tenant/leases/kube-node-lease/", 1000)], "top"),
        (&[("/", 1000)], "top"),
        (&[("/shared/", 1100)], "top"),
    ] {
        let mut facts = healthy();
        let prefixes = prefixes.iter().map(row).collect();
        facts.members[0].activity = Some(message!(TopResponse { interval_ms: 1000, clients: vec![row(&("h", 1000))], prefixes }));
        assert_eq!(findings(&facts)[0].commands, [format!("almadia {expected}")]);
    }
}

#[test]
fn large_reads_outweigh_small_writes_and_get_no_write_limit() {
    let lists = |name: &'static str| {
        message!(Activity {
            name: name.into(),
            reads: 4,
            read_bytes: 100 << 20
        })
    };
    let writer = message!(Activity {
        name: "writer".into(),
        writes: 10
    });
    let mut facts = healthy();
    facts.members[0].activity = Some(message!(TopResponse {
        interval_ms: 1000,
        clients: vec![lists("lister"), writer],
        prefixes: vec![lists("/pods/")]
    }));
    let finding = findings(&facts).remove(0);
    assert!(finding.message.contains("client is lister"), "{finding:?}");
    assert_eq!(finding.commands, ["almadia top"]);
}

#[test]
fn member_that_fails_handshakes_is_no_survivor() {
    let mut facts = healthy();
    facts.members[1].error = "unknown CA".to_owned();
    facts.members[1].set_error_cause(FailureCause::Tls);
    check(&facts, "endpoint_unreachable:b", "b");
}
