//! Tests compatibility with etcdctl's commands, flags and environment variables.

use super::{done, json, refused};
use crate::client::process::{RunningProcess, almadia, command, outcome};
use almadia_test_server::FakeMember;

#[test]
fn write_out_matches_etcdctl_format() {
    let member = FakeMember::start();
    assert_eq!(done(&member, &["put", "a", "1", "-w", "simple"]), "OK\n");
    assert_eq!(
        done(&member, &["put", "a", "2", "--prev-kv", "-w", "simple"]),
        "OK\na\n1\n"
    );
    assert_eq!(
        done(&member, &["get", "a", "-w=simple", "--hex"]),
        "\\x61\n\\x32\n"
    );
    // Makes the revision differ from the term.
    member.put("other", "1");
    let read = json(&done(&member, &["get", "a", "--write-out=json"]));
    assert_eq!(
        (&read["kvs"][0]["key"], &read["header"]["raft_term"]),
        (&"YQ==".into(), &3.into())
    );
    // A missing key is a valid result.
    assert_eq!(done(&member, &["get", "b", "-w", "simple"]), "");
    let gone = json(&done(&member, &["lease", "timetolive", "5b", "-w", "json"]));
    assert_eq!(gone["ttl"], -1);
    assert_eq!(done(&member, &["get", "a", "--print-value-only"]), "2\n");
    let members = json(&done(&member, &["member", "list", "-w", "json", "--hex"]));
    assert_eq!(members["members"][0]["ID"], "8e9e05c52164694d");
    let status = done(&member, &["endpoint", "status", "-w", "table"]);
    assert!(status.contains(&format!("│ {} │", member.address)), "{status}");
    for words in [
        &["endpoint", "--cluster", "health", "-w", "json"][..],
        &["endpoint", "health", "--cluster=true", "-w", "json"],
    ] {
        assert_eq!(json(&done(&member, words))[0]["health"], true, "{words:?}");
    }
    assert_eq!(refused(&member, &["get", "a", "-w", "yaml"]).1, 2);
}

#[test]
fn invoked_as_etcdctl_defaults_to_its_format() {
    let member = FakeMember::start();
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("etcdctl");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_almadia"), &link).unwrap();
    let run = |words: &[&str]| {
        let mut command = std::process::Command::new(&link);
        command.args(words).env("ETCDCTL_API", "3");
        command
            .env("ETCDCTL_ENDPOINTS", &member.address)
            .env_remove("ALMADIA_ENDPOINTS");
        outcome(&command.output().unwrap())
    };
    assert_eq!(run(&["put", "a", "1"]), ("OK\n".to_owned(), 0));
    assert_eq!(run(&["get", "a"]), ("a\n1\n".to_owned(), 0));
    assert!(run(&["version"]).0.starts_with("etcdctl version: "));
}

/// Durations are covered too. An empty variable counts as unset.
#[test]
fn accepts_common_endpoint_and_variable_formats() {
    let member = FakeMember::start();
    member.put("a", "1");
    let (host, port) = member.address.split_once(':').unwrap();
    let upper = format!("HTTP://{host}:{port}/");
    let spaced = format!("{}, {}", crate::client::process::unused_address(), member.address);
    for endpoints in [&upper, &spaced, &format!("{},", member.address)] {
        let output = almadia(&[endpoints], &["get", "a", "--command-timeout", "1m30s"]);
        assert_eq!(outcome(&output), ("1\n".to_owned(), 0), "{endpoints}");
    }
    let mut read = std::process::Command::new(env!("CARGO_BIN_EXE_almadia"));
    read.args(["get", "a"]).env("ETCDCTL_ENDPOINTS", &member.address);
    for empty in [
        "ALMADIA_ENDPOINTS",
        "ALMADIA_TIMEOUT",
        "ALMADIA_USER",
        "ALMADIA_CACERT",
        "ALMADIA_INSECURE_TRANSPORT",
        "ETCDCTL_COMMAND_TIMEOUT",
        "ETCDCTL_WRITE_OUT",
    ] {
        read.env(empty, "");
    }
    assert_eq!(outcome(&read.output().unwrap()), ("1\n".to_owned(), 0));
}

/// The command runs in event order, with the same environment variables as under etcdctl.
#[test]
fn watch_runs_command_for_each_event() {
    let member = FakeMember::start();
    member.put("a", "1 \"");
    member.delete("a");
    let script = "echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE";
    let words = [
        "watch", "a", "--rev", "2", "--limit", "2", "--", "sh", "-c", script,
    ];
    let expected = "2\tPUT\ta\t1 \"\n\"PUT\" \"a\" \"1 \\\"\"\n3\tDELETE\ta\n\"DELETE\" \"a\" \"\"\n";
    assert_eq!(done(&member, &words), expected);
    let failing = RunningProcess::start(&[&member.address], &["watch", "a", "--rev", "2", "--", "false"]);
    let (_, complaint, code) = failing.end();
    assert!(
        code == 1 && complaint.contains("the command false failed"),
        "{complaint}"
    );
}

#[test]
fn broken_pipe_does_not_panic() {
    let member = FakeMember::start();
    for number in 0..2000 {
        member.put(&format!("k{number}"), "a value that fills pipes");
    }
    let shell = |script: &str| {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_almadia"), &member.address]);
        let output = shell.output().unwrap();
        (
            outcome(&output),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    for script in [
        "{ $0 get k --prefix --endpoints $1; echo $? >&2; } | head -1 >/dev/null",
        "{ $0 get nothing --endpoints $1 2>&3; echo $? >&2; } 3>&1 | true",
    ] {
        let (_, said) = shell(script);
        assert!(["0\n", "4\n"].contains(&said.as_str()), "{script}: {said}");
    }
}

#[test]
fn non_utf8_keys_are_supported() {
    use std::os::unix::ffi::OsStrExt;
    let member = FakeMember::start();
    let key = std::ffi::OsStr::from_bytes(b"\xff\xfe");
    let run = |verb: &str, value: &[&str]| {
        let mut run = command(&[&member.address], &[verb]);
        outcome(&run.arg(key).args(value).output().unwrap())
    };
    assert_eq!(run("put", &["1"]).1, 0);
    assert_eq!(run("get", &["--prefix"]), ("\\xff\\xfe\t1\n".to_owned(), 0));
    assert_eq!(run("del", &[]), ("1\n".to_owned(), 0));
    assert_eq!(run("get", &[]).1, 4);
}
