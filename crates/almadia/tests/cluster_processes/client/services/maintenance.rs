//! Tests members, alarms, hashes and snapshots.

use super::{done, json, refused};
use crate::client::process::{almadia, outcome, unused_address};
use almadia_command::Revision;
use almadia_etcd::Backend;
use almadia_etcd::proto::etcdserverpb::DowngradeRequest;
use almadia_test_server::MembershipRequest::{MoveLeader, Promote, Remove, Update};
use almadia_test_server::{ADDED, BackendFaults, FakeBehavior, FakeMember, MEMBER};

#[test]
fn member_commands_change_membership() {
    let member = FakeMember::start();
    let words = [
        "member",
        "add",
        "almadia-2",
        "--peer-urls",
        "http://p2:2380",
        "--learner",
    ];
    assert_eq!(
        done(&member, &words),
        "member feed000000000001 added as a learner; start it with an empty data directory:\n  almadia server --name almadia-2 \
         --initial-cluster-state existing --initial-cluster almadia-1=http://p1:2380,almadia-2=http://p2:2380 \
         --initial-advertise-peer-urls http://p2:2380 --listen-peer-urls http://0.0.0.0:2380 \
         --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://p2:2379\n"
    );
    done(&member, &["member", "promote", "feed000000000001"]);
    done(
        &member,
        &[
            "member",
            "update",
            "almadia-1",
            "--peer-urls",
            "http://x:1,http://y:1",
        ],
    );
    done(&member, &["member", "remove", "0xfeed000000000001"]);
    let urls = vec!["http://x:1".to_owned(), "http://y:1".to_owned()];
    assert_eq!(
        member.backend.cluster.requests()[1..],
        [Promote(ADDED), Update(MEMBER, urls), Remove(ADDED)]
    );
    assert_eq!(done(&member, &["member", "list"]), done(&member, &["members"]));
    let (text, code) = refused(&member, &["member", "remove", "almadia-9"]);
    assert!(
        code == 2 && text.contains("member 'almadia-9' not found"),
        "{text}"
    );
}

/// Transferring leadership to the current leader has no effect.
#[test]
fn move_leader_is_sent_to_leader() {
    let member = FakeMember::start();
    assert_eq!(
        done(&member, &["move-leader", "almadia-1"]),
        "almadia-1 is now the leader\n"
    );
    assert!(member.backend.cluster.requests().is_empty());
    done(
        &member,
        &["member", "add", "almadia-2", "--peer-urls", "http://p2:2380"],
    );
    done(&member, &["move-leader", "feed000000000001"]);
    assert_eq!(member.backend.cluster.requests()[1..], [MoveLeader(ADDED)]);
}

#[test]
fn alarms_are_shown_and_cleared() {
    let member = FakeMember::start();
    assert_eq!(done(&member, &["alarm", "list"]), "no alarms\n");
    assert!(done(&member, &["health"]).contains("  yes  "));
    member.raise_alarm();
    assert_eq!(
        done(&member, &["alarm", "list"]),
        "ALARM    MEMBER            NAME\nNOSPACE  8e9e05c52164694d  almadia-1\n"
    );
    let (text, code) = outcome(&almadia(&[&member.address], &["health"]));
    assert!(
        code == 1 && text.contains("alarm NOSPACE is active on member 8e9e05c52164694d"),
        "{text}"
    );
    assert!(done(&member, &["alarm", "disarm"]).starts_with("cleared:\n"));
    assert_eq!(
        json(&done(&member, &["alarm", "list", "-o", "json"]))["raised"],
        json("[]")
    );
}

#[test]
fn alarm_whose_cause_persists_is_not_reported_as_cleared() {
    let member = FakeMember::start();
    member.raise_alarm();
    member.backend.set_faults(BackendFaults {
        no_space: true,
        ..BackendFaults::default()
    });
    assert_eq!(
        done(&member, &["alarm", "disarm"]),
        "still active; fix the cause:\nALARM    MEMBER            NAME\nNOSPACE  8e9e05c52164694d  almadia-1\n"
    );
    let report = json(&done(&member, &["alarm", "disarm", "-o", "json"]));
    assert_eq!(report["cleared"], json("[]"));
    assert_eq!(report["raised"][0]["alarm"], "NOSPACE");
}

#[test]
fn health_is_reported_per_member() {
    let (well, leaderless) = (FakeMember::start(), FakeMember::with(FakeBehavior::NoLeader));
    let (text, code) = outcome(&almadia(
        &[&well.address, &leaderless.address, &unused_address()],
        &["health", "-o", "json"],
    ));
    let health = json(&text);
    assert_eq!((code, &health["healthy"]), (1, &false.into()));
    let healthy: Vec<_> = (0..3)
        .map(|at| health["members"][at]["healthy"].as_bool().unwrap())
        .collect();
    assert_eq!(healthy, [true, false, false]);
    assert_eq!(refused(&leaderless, &["health", "--timeout", "300ms"]).1, 3);
}

#[test]
fn health_calls_a_member_that_responds_with_a_timeout_unavailable() {
    let member = FakeMember::start();
    member.backend.set_faults(BackendFaults {
        read: Some(almadia_member::ReadError::TimedOut),
        ..BackendFaults::default()
    });
    let (error, code) = refused(&member, &["health"]);
    assert!(code == 3 && error.contains("is unavailable"), "{error}");
}

#[test]
fn hashkv_defrag_and_downgrade_reach_members() {
    let member = FakeMember::start();
    let diverged = FakeMember::start();
    for _ in 2..=8 {
        member.put("a", "1");
        diverged.put("a", "2");
    }
    let hash = member.backend.view().hash_at(Revision(7)).unwrap().folded();
    let address = member.address.as_str();
    let (text, code) = outcome(&almadia(&[address, address], &["hashkv", "--rev", "7"]));
    assert!(
        code == 0 && text.ends_with("SAME\n") && text.contains(&format!("{hash:08x}  7")),
        "{text}"
    );
    let (text, code) = outcome(&almadia(&[address, &diverged.address], &["hashkv", "--rev", "7"]));
    assert!(code == 1 && text.ends_with("DIFFERENT\n"), "{text}");
    assert!(done(&member, &["defrag", "--cluster"]).contains(": defragmented in "));
    assert_eq!(
        done(&member, &["downgrade", "validate", "3.6"]),
        "downgrade to 3.6 is possible; cluster version is 3.7\n"
    );
    done(&member, &["downgrade", "enable", "3.6"]);
    done(&member, &["downgrade", "cancel"]);
    assert_eq!(member.count("Defragment"), 1);
    let expected = [(0, "3.6"), (1, "3.6"), (2, "")].map(|(action, version)| DowngradeRequest {
        action,
        version: version.to_owned(),
    });
    assert_eq!(member.requests::<DowngradeRequest>("Downgrade"), expected);
}

/// The file is renamed only when it is complete and its checksum matches. Otherwise an existing file is kept.
#[test]
fn snapshot_save_is_atomic() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup.db");
    let path = file.to_str().unwrap();
    let member = FakeMember::start();
    let content: Vec<u8> = (0..2500_u32).map(|number| number as u8).collect();
    member.set_snapshot(&content, Some(&content));
    let saved = json(&done(&member, &["snapshot", "save", path, "-o", "json"]));
    assert_eq!(saved["bytes"], 2532);
    let bytes = std::fs::read(&file).unwrap();
    assert_eq!((bytes.len(), &bytes[..2500]), (2532, &content[..]));
    member.set_snapshot(&content, None);
    let (text, code) = refused(&member, &["snapshot", "save", path]);
    assert!(code == 1 && text.contains("transfer failed"), "{text}");
    member.set_snapshot(&[&[0; 1000], &content[1000..]].concat(), Some(&content));
    let (text, code) = refused(&member, &["snapshot", "save", path]);
    assert!(code == 1 && text.contains("SHA-256 does not match"), "{text}");
    assert_eq!(std::fs::read(&file).unwrap(), bytes);
    let names: Vec<_> = std::fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names, ["backup.db"]);
}

/// The error names the format, and nothing is written.
#[test]
fn corrupt_etcd_snapshot_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("etcd.db"), directory.path().join("data"));
    let (path, data_dir) = (file.to_str().unwrap(), data.to_str().unwrap());
    // The beginning of an etcd database: the first page's header, the magic number, the version.
    let mut content = vec![0_u8; 8192];
    content[8] = 4;
    content[16..24].copy_from_slice(b"\xed\xda\x0c\xed\x02\0\0\0");
    std::fs::write(&file, content).unwrap();
    let member = FakeMember::start();
    for words in [
        &["snapshot", "status", path][..],
        &["snapshot", "restore", path, "--data-dir", data_dir],
        &[
            "snapshot",
            "restore",
            path,
            "--data-dir",
            data_dir,
            "--skip-hash-check",
        ],
    ] {
        let (text, code) = refused(&member, words);
        assert!(
            code == 1 && text.contains("the etcd snapshot is damaged"),
            "{text}"
        );
    }
    assert!(!data.exists());
}
