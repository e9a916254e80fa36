//! Tests the rules on a cluster of three members, and compares them with the documentation.

mod alerts;
mod etcd;
mod proof;
mod symptoms;

use std::sync::LazyLock;

use almadia_proto::almadia_v1::{
    Activity, ClusterFacts, ClusterMember, ClusterResponse, FailureCause, HostFacts, LinkTest, LookupFailure,
    MemberEvent, MemberFacts, MemberHealthResponse, TestResult, TopResponse,
};
use almadia_proto::etcdserverpb::Member;
use almadia_proto::message;

use crate::thresholds::*;
use crate::{Severity, can_stop, failure_tolerance, findings, metric_samples};

const ALERTS: &str = include_str!("../../../deploy/monitoring/almadia.rules.yaml");
static RUNBOOKS: LazyLock<String> = LazyLock::new(|| page("runbooks"));
static MANUAL: LazyLock<String> = LazyLock::new(|| page("doctor"));
const IDS: [u64; 3] = [0xa, 0xb, 0xc];

fn page(name: &str) -> String {
    std::fs::read_to_string(format!("../../docs/operating/{name}.md")).unwrap()
}

/// Members a, b and c at second 1,000,000. The leader is a.
fn healthy() -> ClusterFacts {
    let member = |id: u64| {
        let peers = IDS.into_iter().filter(|peer| *peer != id);
        message!(MemberFacts {
            endpoint: format!("{id:x}:1"),
            member: Some(Member {
                id,
                name: format!("{id:x}"),
                peer_ur_ls: vec![format!("http://{id:x}:2")],
                ..Member::default()
            }),
            health: Some(MemberHealthResponse::default()),
            host: Some(message!(HostFacts {
                sync_ms: Some(1),
                restart_test: tested("")
            })),
            read_test: tested(""),
            links: peers.map(|peer_id| message!(LinkTest { peer_id })).collect(),
            metrics: metric_samples(&format!(
                "etcd_server_has_leader 1\netcd_server_is_leader {}\nalmadia_build_info{{version=\"1\"}} 1",
                u8::from(id == 0xa)
            )),
        })
    };
    message!(ClusterFacts {
        time_ms: 1_000_000_000,
        members: IDS.map(member).into(),
        leader_view: Some(view("VVV"))
    })
}

fn tested(error: &str) -> Option<TestResult> {
    Some(message!(TestResult {
        error: error.to_owned()
    }))
}

/// Parses samples that are separated by semicolons, and have single quotes.
fn scrape(text: &str) -> Vec<String> {
    metric_samples(&text.replace('\'', "\"").replace(';', "\n"))
}

/// `V` is a voter and `L` a learner. Unreachable members are in lower case.
fn view(members: &str) -> ClusterResponse {
    let member = |(letter, member_id): (char, u64)| ClusterMember {
        member_id,
        votes: "Vv".contains(letter),
        heard: letter.is_uppercase(),
        ..ClusterMember::default()
    };
    ClusterResponse {
        members: members.chars().zip(0xa..).map(member).collect(),
        ..ClusterResponse::default()
    }
}

/// Makes a member silent before the leader has noticed.
fn stop(facts: &mut ClusterFacts, at: usize, peer_error: &str) {
    facts.members[at] = message!(MemberFacts {
        member: facts.members[at].member.take()
    });
    let links = facts.members.iter_mut().flat_map(|member| &mut member.links);
    links
        .filter(|link| link.peer_id == IDS[at])
        .for_each(|link| link.error = peer_error.to_owned());
}

fn host(facts: &mut ClusterFacts, at: usize) -> &mut HostFacts {
    facts.members[at].host.as_mut().unwrap()
}

/// Expects the findings as `kind:member`, with `?` after a warning, and the members that may be stopped.
#[track_caller]
fn check(facts: &ClusterFacts, expected: &str, stoppable: &str) {
    let found = findings(facts);
    let urgent = found
        .iter()
        .filter(|finding| finding.severity != Severity::Note)
        .map(|finding| {
            assert!(MANUAL.contains(&format!("`{}`", finding.kind)), "{finding:?}");
            let member = finding
                .member
                .as_ref()
                .map_or_else(String::new, |name| format!(":{name}"));
            format!(
                "{}{member}{}",
                finding.kind,
                if finding.severity == Severity::Warning {
                    "?"
                } else {
                    ""
                }
            )
        });
    assert_eq!(Vec::from_iter(urgent).join(" "), expected);
    let allowed = ["a", "b", "c"]
        .into_iter()
        .take(facts.members.len())
        .filter(|name| can_stop(facts, &found, name).unwrap().is_safe);
    assert_eq!(String::from_iter(allowed), stoppable, "{expected}");
}

/// Members a and b in these states of their witness, or down.
fn pair(states: [&str; 2], leader_view: &str) -> ClusterFacts {
    let mut facts = healthy();
    facts.members.truncate(2);
    facts.leader_view = Some(view(leader_view));
    for (at, state) in states.into_iter().enumerate() {
        let member = &mut facts.members[at];
        member.health.as_mut().unwrap().witness_state = state.to_owned();
        member
            .metrics
            .push(format!("almadia_witness_state{{state=\"{state}\"}} 1"));
        if leader_view.is_empty() || state == "waiting" {
            member.metrics[0] = "etcd_server_has_leader 0".to_owned();
        }
        if state == "down" {
            stop(&mut facts, at, "refused");
        }
    }
    facts
}

#[test]
#[rustfmt::skip] // One case a line.
fn witness_decides_what_a_pair_tolerates() {
    for (states, leader_view, expected, stoppable, tolerance) in [
        (["", ""], "VV", "", "", Some(0)),
        (["protected", "protected"], "VV", "", "ab", Some(1)),
        (["protected", "no_failover"], "VV", "witness_no_failover", "", Some(0)),
        (["degraded", "down"], "Vl", "member_down:b witness_degraded", "b", Some(0)),
        (["degraded", "degraded"], "VL", "witness_degraded", "b", Some(0)),
        (["degraded", "waiting"], "Vl", "witness_waiting:b cut_off:b witness_degraded", "b", Some(0)),
        (["down", "waiting"], "", "witness_waiting:b member_down:a", "", None),
        (["down", "no_failover"], "", "no_quorum member_down:a witness_no_failover", "", None),
    ] {
        let mut facts = pair(states, leader_view);
        check(&facts, expected, stoppable);
        assert_eq!(failure_tolerance(&facts), tolerance, "{states:?}");
        let names_loss = findings(&facts).iter().any(|finding| finding.advice.contains("every write since"));
        assert_eq!(names_loss, leader_view.is_empty(), "{states:?}");
        // Without a login, there are only metrics.
        facts.members.iter_mut().for_each(|member| member.health = None);
        check(&facts, expected, stoppable);
    }
}

#[test]
#[rustfmt::skip] // One case a line.
fn metrics_of_the_leader_reveal_problems() {
    for (metrics, expected, stoppable) in [
        ("", "", "abc"),
        ("almadia_recovered 0", "", "a"),
        ("almadia_isolated 1", "isolated:a", "a"),
        ("almadia_diverged 1", "diverged:a", "a"),
        ("almadia_store_damaged 1", "segment_damaged:a", "a"),
        ("almadia_gate_closed{reason='disk'} 1;etcd_debugging_server_alarms{alarm_type='NOSPACE'} 1", "disk_full:a", "a"),
        ("etcd_debugging_server_alarms{server_id='a',alarm_type='NOSPACE'} 1", "alarm", "abc"),
        ("almadia_gate_closed{reason='memory'} 1", "memory_full:a", "a"),
        ("almadia_gate_closed{reason='quota'} 1", "quota_reached", "abc"),
        ("almadia_store_index_bytes 76;almadia_memory_budget_bytes 100", "memory_filling_up:a?", "abc"),
        ("almadia_store_index_bytes 76;almadia_memory_budget_bytes 0", "", "abc"),
        ("almadia_peer_lag_entries{To='b'} 5001;almadia_peer_lag_entries{To='c'} 5000", "follower_lagging:b", "b"),
        ("almadia_peer_lag_entries{To='b'} 2;almadia_peer_behind_seconds{To='b'} 6;almadia_peer_lag_entries{To='c'} 9000;almadia_peer_behind_seconds{To='c'} 0", "follower_lagging:b", "b"),
        ("almadia_peer_clock_skew_seconds{To='b'} 1;almadia_peer_clock_skew_seconds{To='c'} -2", "clock_skew:c", "abc"),
        ("almadia_peer_clock_skew_seconds{To='b'} 2;almadia_peer_clock_skew_seconds{To='c'} 2", "clock_skew:a", "abc"),
        ("almadia_certificate_expiry_timestamp_seconds{purpose='peer'} 999999", "certificate_expired:a", ""),
        ("almadia_certificate_expiry_timestamp_seconds{purpose='peer'} 2000000", "certificate_expiring:a?", "abc"),
        ("almadia_quota_limit_keys{prefix='a b='} 10;almadia_quota_used_keys{prefix='a b='} 8", "prefix_quota?", "abc"),
        ("almadia_last_backup_timestamp_seconds 0;process_start_time_seconds 1", "backup_old?", "abc"),
        ("almadia_last_backup_timestamp_seconds 0;process_start_time_seconds 990000", "", "abc"),
        ("almadia_build_info{version='2'} 1", "mixed_versions?", "abc"),
        ("almadia_live_bytes 80;etcd_server_quota_backend_bytes 100", "limit_near:a?", "abc"),
        ("almadia_live_bytes 80;etcd_server_quota_backend_bytes 0", "", "abc"),
        ("almadia_disk_free_bytes 20;almadia_disk_bytes 100", "limit_near:a?", "abc"),
        ("almadia_disk_free_bytes 2e10;almadia_disk_bytes 2e11", "", "abc"),
        ("process_open_fds 80;process_max_fds 100", "limit_near:a?", "abc"),
        ("process_open_fds 79;process_max_fds 100", "", "abc"),
        ("almadia_cluster_wished_size 5", "size_differs?", "abc"),
        ("almadia_watcher_lag_revisions 5000", "slow_watcher:a?", "abc"),
    ] {
        let mut facts = healthy();
        facts.members[0].metrics.splice(..0, scrape(metrics));
        check(&facts, expected, stoppable);
    }
}

#[test]
fn test_sync_decides_whether_a_disk_is_slow_now() {
    for (test_ms, is_pending, waited_ms, expected, stoppable) in [
        (Some(100), false, 199, "", "abc"),
        (Some(101), false, 0, "slow_disk:c", "c"),
        (Some(1), false, 200, "slow_disk:c?", "c"),
        (None, false, 200, "slow_disk:c", "c"),
        (Some(30_001), true, 0, "disk_stalled:c", "c"),
    ] {
        let mut facts = healthy();
        *host(&mut facts, 2) = message!(HostFacts {
            sync_ms: test_ms,
            is_sync_pending: is_pending
        });
        facts.members[2].health.as_mut().unwrap().sync_latency_ms = waited_ms;
        check(&facts, expected, stoppable);
    }
}

#[test]
fn bad_links_are_blamed_on_their_common_end() {
    let mut facts = healthy();
    facts.members[0]
        .links
        .iter_mut()
        .for_each(|link| link.round_trip_ms = 51);
    check(&facts, "", "abc");
    facts.members[1].links[0].round_trip_ms = 51;
    check(&facts, "slow_link:b", "ab");
    facts.members[2].links[0].round_trip_ms = 51;
    check(&facts, "slow_link:a", "a");
    facts.members[1].links[1].error = "refused".to_owned();
    check(&facts, "cut_off:c slow_link:a", "");
}

#[test]
fn stopped_member_explains_its_links_and_its_name() {
    let mut facts = healthy();
    host(&mut facts, 0)
        .lookup_failures
        .push(message!(LookupFailure { peer_id: 0xc }));
    check(&facts, "dns:a", "");
    stop(&mut facts, 2, "refused");
    check(&facts, "member_down:c no_failure_tolerance", "c");
    stop(&mut facts, 1, "refused");
    check(&facts, "no_quorum member_down:b member_down:c", "");
}

#[test]
fn quorum_never_relies_on_a_member_that_did_not_report() {
    let mut facts = healthy();
    facts.members[2].inspection_error = "an earlier release".to_owned();
    check(&facts, "not_inspected?", "c");
    assert!(can_stop(&facts, &[], "a").unwrap().is_safe);
    facts.members[2].inspection_error = "timed out waiting for a response".to_owned();
    check(&facts, "not_serving:c not_inspected?", "c");
    stop(&mut facts, 2, "");
    facts.members[2].error = "no route".to_owned();
    // It runs, and nothing shows that it could restart.
    check(&facts, "endpoint_unreachable:c?", "");
    let mut accepted = findings(&facts);
    accepted.retain(|finding| finding.kind != "not_inspected");
    assert!(can_stop(&facts, &accepted, "c").unwrap().is_safe);
    facts.members[2].error_cause = FailureCause::Tls.into();
    check(&facts, "endpoint_unreachable:c", "");
    assert!(can_stop(&facts, &[], "x").unwrap_err().ends_with("a, b, c"));
}

#[test]
fn link_message_counts_only_without_a_recorded_cause() {
    for (cause, message, is_tls) in [
        (FailureCause::Tls, "refused", true),
        (FailureCause::Other, "certificate", false),
        (FailureCause::Unspecified, "certificate", true),
    ] {
        let mut facts = healthy();
        facts.members[1].links[1].error = message.to_owned();
        facts.members[1].links[1].set_error_cause(cause);
        assert_eq!(
            format!("{:?}", findings(&facts)).contains("CAs at both ends"),
            is_tls,
            "{cause:?}"
        );
    }
}

#[test]
fn message_counts_only_without_a_recorded_cause() {
    for (cause, message, is_safe) in [
        (FailureCause::Timeout, "too slow", false),
        (FailureCause::Other, "timed out", true),
        (
            FailureCause::Unspecified,
            "timed out waiting for a response",
            false,
        ),
    ] {
        let mut facts = healthy();
        facts.members[2].inspection_error = message.to_owned();
        facts.members[2].set_inspection_error_cause(cause);
        assert_eq!(can_stop(&facts, &[], "a").unwrap().is_safe, is_safe, "{cause:?}");
    }
    let starting = "this member does not serve yet: loading";
    for (cause, message, kind) in [
        (FailureCause::Starting, "loading", "member_waits"),
        (FailureCause::Other, starting, "member_down"),
        (FailureCause::Unspecified, starting, "member_waits"),
    ] {
        let mut facts = healthy();
        stop(&mut facts, 2, "refused");
        facts.members[2].error = message.to_owned();
        facts.members[2].set_error_cause(cause);
        assert!(
            findings(&facts).iter().any(|finding| finding.kind == kind),
            "{cause:?}"
        );
    }
}

#[test]
fn tolerance_counts_reachable_voters() {
    for (members, tolerance, problem_count) in [
        ("", None, 0),
        ("Vl", Some(0), 0),
        ("VVV", Some(1), 0),
        ("VVvL", Some(0), 1),
        ("VVVv", Some(0), 1),
        ("VVVVv", Some(1), 0),
        ("Vvv", None, 0),
    ] {
        let facts = message!(ClusterFacts {
            leader_view: Some(view(members))
        });
        let mut found = findings(&facts);
        found.retain(|finding| finding.severity == Severity::Problem);
        assert_eq!(
            (failure_tolerance(&facts), found.len()),
            (tolerance, problem_count),
            "{members}"
        );
    }
}

#[test]
fn remedy_for_lost_data_depends_on_cluster_and_quotes_names() {
    let mut facts = healthy();
    stop(&mut facts, 2, "expected member c, found member d $(c)\x1b");
    assert_eq!(findings(&facts)[0].kind, "member_down");
    facts.members[2].member.as_mut().unwrap().name = "$(c)\x1b".to_owned();
    let first = findings(&facts).remove(0);
    assert_eq!(first.message, r"$(c)\u{1b} has an empty data directory");
    assert_eq!(
        first.commands,
        [
            "almadia member remove c",
            r"almadia member add $'$(c)\x1b' --peer-urls http://c:2"
        ]
    );
    facts.leader_view.as_mut().unwrap().unattended = true;
    assert!(
        findings(&facts)[0]
            .advice
            .ends_with("wait for the cluster to replace the member")
    );
    facts.leader_view = None;
    facts.members.iter_mut().for_each(|member| member.metrics.clear());
    assert!(findings(&facts)[0].advice.ends_with("needs a quorum"));
}

#[test]
fn wiped_sole_voter_cannot_be_replaced() {
    let mut facts = pair(["down", "waiting"], "");
    stop(&mut facts, 0, "expected member a, found member d a");
    assert!(findings(&facts)[1].advice.contains("--force-new-cluster"));
}

#[test]
fn first_and_old_elections_do_not_count() {
    for (count, age_ms, expected) in [(4, 0, ""), (5, 0, "frequent_elections"), (5, 900_001, "")] {
        let mut facts = healthy();
        facts.members[1].events = Vec::from_iter((0..count).map(|term| {
            message!(MemberEvent {
                term,
                age_ms,
                kind: "follows".to_owned()
            })
        }));
        check(&facts, expected, "abc");
    }
}

#[test]
fn only_recent_takeovers_from_one_process_suggest_a_longer_timeout() {
    for (state, counts, age_ms, expected, stoppable) in [
        ("protected", [0, 3], 900_000, "frequent_takeovers:b?", "ab"),
        ("protected", [0, 3], 900_001, "", "ab"),
        ("protected", [2, 2], 0, "", "ab"),
        ("", [0, 3], 0, "", ""),
    ] {
        let mut facts = pair([state; 2], "VV");
        for (member, count) in facts.members.iter_mut().zip(counts) {
            let kind = "learner".to_owned();
            member.events = vec![message!(MemberEvent { age_ms, kind }); count];
        }
        check(&facts, expected, stoppable);
        let is_suggested = findings(&facts)
            .iter()
            .any(|finding| finding.advice.contains("--election-timeout"));
        assert_eq!(is_suggested, !expected.is_empty());
    }
}

#[test]
fn accepted_load_is_summed_over_members() {
    let mut facts = healthy();
    for (rejected, expected) in [(1000, ""), (0, "heavy_client?")] {
        let row = |name: &'static str, writes| {
            message!(Activity {
                name: name.into(),
                writes,
                rejected
            })
        };
        for member in &mut facts.members {
            member.activity = Some(message!(TopResponse {
                interval_ms: 5000,
                clients: vec![row("h", 2000), row("h:1", 1000)],
                prefixes: vec![row("/a/", 2000), row("/a/b c/", 1900)],
            }));
        }
        check(&facts, expected, "abc");
    }
    assert_eq!(
        findings(&facts)[0].commands,
        ["almadia quota set '/a/b c/' --writes-per-second 100"]
    );
    facts.members[0]
        .metrics
        .push("almadia_proposals_queued 2500".to_owned());
    check(&facts, "overload", "abc");
}

#[test]
#[rustfmt::skip] // One alert a line.
fn thresholds_agree_with_alerts_and_runbooks() {
    let seconds = |ms: u64| ms as f64 / 1000.0;
    for (alert, condition, prose) in [
        ("SlowDisk", format!("> {}\n", seconds(SLOW_SYNC_MS)), format!("{SLOW_SYNC_MS} ms")),
        ("DiskStalled", format!("> {}\n", seconds(STALLED_SYNC_MS)), format!("{} s", seconds(STALLED_SYNC_MS))),
        ("SlowQuorum", format!("> {}\n", seconds(SLOW_ROUND_TRIP_MS)), format!("{SLOW_ROUND_TRIP_MS} ms")),
        ("SlowRequests", format!("> {}\n", SLOW_REQUEST.as_secs()), format!("{} s", SLOW_REQUEST.as_secs())),
        ("ClockSkew", format!("> {CLOCK_SKEW_SECONDS}\n"), format!("{CLOCK_SKEW_SECONDS} s")),
        ("FollowerLagging", format!("> {BEHIND_SECONDS}\n"), format!("behind the leader for {BEHIND_SECONDS} s")),
        ("FrequentElections", format!("[{ELECTION_WINDOW_MINUTES}m])) >= {ELECTION_COUNT}\n"), format!("{ELECTION_COUNT} times within {ELECTION_WINDOW_MINUTES} minutes")),
        ("MemoryFillingUp", format!("> {INDEX_SHARE}\n"), format!("{} %", INDEX_SHARE * 100.0)),
        ("PrefixQuotaNearlyFull", format!(">= {PREFIX_QUOTA_SHARE})"), format!("{} %", PREFIX_QUOTA_SHARE * 100.0)),
        ("BackupOld", format!("> {BACKUP_AGE_SECONDS})"), format!("{} hours", BACKUP_AGE_SECONDS / 3600.0)),
        ("CertificateExpiring", format!("< {CERTIFICATE_DAYS} * 86400\n"), format!("{CERTIFICATE_DAYS} days")),
    ] {
        let section = |text: &'static str, start| text.split(start).find(|part| part.starts_with(&format!("Almadia{alert}\n"))).unwrap();
        let row = MANUAL.lines().find(|line| line.contains(&format!("#almadia{})", alert.to_lowercase()))).unwrap();
        assert!(section(ALERTS, "- alert: ").contains(&condition), "{alert}: {condition}");
        for text in [section(&RUNBOOKS, "## "), row] {
            assert!(text.contains(&format!(" {prose}")), "{prose} is not in: {text}");
        }
    }
}

/// A misspelled or renamed metric would silently disable its rule.
#[test]
fn adapter_reads_only_exported_metrics() {
    let exported = concat!(
        include_str!("../../../docs/operating/metric-names.txt"),
        include_str!("../../almadia-backup/src/follow/monitor.rs")
    );
    let sources = [include_str!("adapter/mod.rs"), include_str!("adapter/scrapes.rs")];
    let only_etcd = ["etcd_server_go_version", "etcd_debugging_mvcc_db_compaction_last"];
    let literals = sources.iter().flat_map(|source| source.split(['"', '{']));
    for name in literals.filter(|text| {
        ["almadia_", "etcd_", "process_"]
            .iter()
            .any(|start| text.starts_with(start))
    }) {
        assert_eq!(
            exported.contains(name.trim_end_matches("_sum").trim_end_matches("_count")),
            !only_etcd.contains(&name),
            "{name}"
        );
    }
}

#[test]
fn member_without_files_must_be_saved_once_the_quorum_is_lost() {
    let mut facts = healthy();
    let mut lose = |at: usize| {
        facts.members[at].health = Some(message!(MemberHealthResponse {
            problem: "files_lost".to_owned(),
            fails_readiness: true
        }));
        facts.members[at].metrics = metric_samples("etcd_server_has_leader 0");
        facts.members[at].links[0].error = "refused".to_owned();
        facts.clone()
    };
    let [one, _, mut all] = [2, 1, 0].map(&mut lose);
    all.leader_view = None;
    check(&one, "files_lost:c no_failure_tolerance", "");
    check(&all, "files_lost:a files_lost:b files_lost:c no_quorum", "");
    let advises_snapshot =
        |facts| format!("{:?}", findings(facts)).contains("snapshot save c.db --endpoints c:1");
    assert_eq!([&one, &all].map(advises_snapshot), [false, true]);
    assert!(!format!("{:?}", findings(&all)).contains("start the missing"));
}
