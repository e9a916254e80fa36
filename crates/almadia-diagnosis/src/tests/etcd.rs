//! Tests the rules for etcd.

use std::time::Duration;

use super::*;
use crate::internal::add_second_scrape;

const HEALTHY: &str = "etcd_server_go_version 1;etcd_server_has_leader 1;process_start_time_seconds 999400;\
    etcd_server_quota_backend_bytes 1e+03;etcd_mvcc_db_total_size_in_bytes 10;etcd_mvcc_db_total_size_in_use_in_bytes 1;\
    etcd_debugging_mvcc_current_revision 7;etcd_debugging_mvcc_compact_revision -1;etcd_debugging_mvcc_db_compaction_last 0";

/// Three members of etcd. The second scrape of c has these samples too.
fn etcd(metrics: &str) -> ClusterFacts {
    let mut facts = healthy();
    facts.leader_view = None;
    for (member, extra) in facts.members.iter_mut().zip(["", "", metrics]) {
        let peers = member
            .links
            .iter()
            .map(|link| format!(";etcd_network_active_peers{{Remote='{:x}'}} 1", link.peer_id));
        let metrics = scrape(&format!("{extra};{HEALTHY}{}", String::from_iter(peers)));
        (member.health, member.host, member.inspection_error) = (None, None, "unimplemented".to_owned());
        add_second_scrape(member, metrics, Duration::from_secs(2));
    }
    facts
}

#[test]
#[rustfmt::skip] // One case a line.
fn metrics_reveal_the_incidents_of_etcd() {
    for (metrics, expected, stoppable) in [
        ("", "", "abc"),
        ("etcd_debugging_server_alarms{alarm_type='CORRUPT',server_id='c'} 1", "alarm", "abc"),
        ("etcd_mvcc_db_total_size_in_bytes 930;etcd_mvcc_db_total_size_in_use_in_bytes 900", "limit_near:c?", "abc"),
        ("etcd_mvcc_db_total_size_in_bytes 300", "fragmented:c?", "abc"),
        ("etcd_debugging_mvcc_current_revision 2e+05", "no_compaction?", "abc"),
        ("etcd_debugging_mvcc_current_revision 2e+05;etcd_debugging_mvcc_compact_revision 5", "", "abc"),
        ("etcd_debugging_mvcc_current_revision 2e+05;etcd_debugging_mvcc_compact_revision 5;process_start_time_seconds 1", "no_compaction?", "abc"),
        ("etcd_disk_wal_fsync_duration_seconds_sum 0.6;etcd_disk_wal_fsync_duration_seconds_count 2", "slow_disk:c", "c"),
        ("etcd_disk_wal_fsync_duration_seconds_bucket{le='0.128'} 97;etcd_disk_wal_fsync_duration_seconds_count 100", "slow_disk:c?", "abc"),
        ("etcd_network_peer_round_trip_time_seconds_sum{To='a'} 1;etcd_network_peer_round_trip_time_seconds_count{To='a'} 5", "slow_link:c?", "ac"),
        ("etcd_network_active_peers{Local='c',Remote='b'} 0", "cut_off:c", "bc"),
        ("etcd_server_leader_changes_seen_total 4", "", "abc"),
        ("etcd_server_leader_changes_seen_total 5", "frequent_elections", "abc"),
        ("etcd_server_leader_changes_seen_total 5;process_start_time_seconds 990000", "frequent_elections?", "abc"),
        ("etcd_server_leader_changes_seen_total 50;process_start_time_seconds 1", "", "abc"),
        ("etcd_debugging_mvcc_slow_watcher_total 2", "slow_watcher:c?", "abc"),
        ("etcd_mvcc_db_total_size_in_use_in_bytes 900;etcd_debugging_mvcc_keys_total 2", "no_compaction?", "abc"),
        ("etcd_disk_defrag_inflight 1", "defragmenting:c", "c"),
        ("etcd_debugging_mvcc_watcher_total 5000", "possible_leak:c?", "abc"),
        ("grpc_server_started_total{grpc_method='Authenticate'} 9", "", "abc"),
        ("grpc_server_started_total{grpc_method='Authenticate'} 10", "login_flood:c?", "abc"),
        ("grpc_server_started_total{grpc_method='Range'} 2;etcd_network_client_grpc_sent_bytes_total 4e+07", "heavy_client?", "abc"),
    ] {
        check(&etcd(metrics), expected, stoppable);
    }
    let mut facts = etcd("");
    facts.members[2].member.as_mut().unwrap().is_learner = true;
    check(&facts, "learner:c?", "c");
}

#[test]
fn history_is_discarded_only_if_that_can_end_the_alarm() {
    for (in_use, compacted, expected) in [
        (990, -1, "compact defrag alarm"),
        (500, -1, "defrag alarm"),
        (990, 7, ""),
    ] {
        let facts = etcd(&format!(
            "etcd_debugging_server_alarms{{alarm_type='NOSPACE',server_id='c'}} 1;etcd_mvcc_db_total_size_in_bytes 1000;\
             etcd_mvcc_db_total_size_in_use_in_bytes {in_use};etcd_debugging_mvcc_compact_revision {compacted}"
        ));
        check(&facts, "quota_reached limit_near:c?", "abc");
        let commands = findings(&facts).remove(0).commands;
        let names = commands
            .iter()
            .filter_map(|command| command.strip_prefix("etcdctl ")?.split(' ').next());
        assert_eq!(Vec::from_iter(names).join(" "), expected);
    }
}

#[test]
fn status_overrules_the_metric_of_a_disarmed_alarm() {
    let mut facts = etcd("etcd_debugging_server_alarms{alarm_type='NOSPACE',server_id='c'} 90");
    check(&facts, "quota_reached", "abc");
    facts.members[2].status = Some(Default::default());
    check(&facts, "", "abc");
}

#[test]
fn removal_is_suggested_only_with_a_quorum() {
    for has_leader in [0, 1] {
        let mut facts = etcd("");
        stop(&mut facts, 2, "connection refused");
        facts.members[2].member.as_mut().unwrap().name.clear();
        for member in &mut facts.members[..2] {
            member
                .metrics
                .insert(0, format!("etcd_server_has_leader {has_leader}"));
        }
        let found = findings(&facts)
            .into_iter()
            .find(|one| one.kind == "member_not_started");
        assert_eq!(found.unwrap().commands.len(), has_leader);
    }
}

#[test]
fn open_connection_does_not_show_that_a_member_runs() {
    let mut facts = etcd("");
    stop(&mut facts, 2, "");
    facts.members[2].set_error_cause(FailureCause::Timeout);
    check(&facts, "member_down:c no_failure_tolerance", "c");
    assert!(!format!("{:?}", findings(&facts)).contains("reports"));
}

/// The metrics cannot tell many small keys with one large history from large keys.
#[test]
fn nearly_full_quota_is_explained_by_prefixes() {
    let facts = etcd(
        "etcd_mvcc_db_total_size_in_bytes 930;etcd_mvcc_db_total_size_in_use_in_bytes 900;\
         etcd_debugging_mvcc_keys_total 3000",
    );
    let advice = format!("{:?}", findings(&facts)[0]);
    assert!(
        advice.contains("du --depth 3 --from") && !advice.contains("leaks"),
        "{advice}"
    );
}

#[test]
fn leader_must_move_before_it_stops() {
    let mut facts = etcd("");
    facts.members[0]
        .metrics
        .insert(0, "etcd_server_is_leader 1".to_owned());
    check(&facts, "", "bc");
    let mut found = findings(&facts);
    let message = can_stop(&facts, &found, "a").unwrap().message;
    assert!(message.contains("'etcdctl move-leader b'"), "{message}");
    found.retain(|finding| finding.kind != "follower_links_unknown");
    assert!(can_stop(&facts, &found, "a").unwrap().is_safe);

    let mut facts = etcd("");
    facts.members[1].status.get_or_insert_default().leader = 0xb;
    check(&facts, "", "ac");
}
