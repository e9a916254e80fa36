//! Tests users, roles and logins.

use std::io::Write;
use std::process::Stdio;

use super::{done, json, refused};
use crate::client::process::{RunningProcess, command};
use almadia_test_server::{FakeBehavior, FakeMember, HASHING};

fn with_input(member: &FakeMember, words: &[&str], input: &str) -> String {
    let mut child = command(&[&member.address], words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn user_commands_manage_users() {
    let member = FakeMember::start();
    assert_eq!(
        with_input(&member, &["user", "add", "ann"], "red fox\n"),
        "user ann created\n"
    );
    assert_eq!(member.password("ann"), "red fox");
    done(&member, &["user", "add", "bob:with:colon"]);
    assert_eq!(member.password("bob"), "with:colon");
    done(&member, &["user", "add", "cert", "--no-password"]);
    assert_eq!(done(&member, &["user", "list"]), "ann\nbob\ncert\n");
    assert_eq!(
        with_input(&member, &["user", "passwd", "ann"], "blue\n"),
        "password of ann changed\n"
    );
    assert_eq!(member.password("ann"), "blue");
    done(&member, &["role", "add", "reader"]);
    done(&member, &["user", "grant-role", "ann", "reader"]);
    assert_eq!(done(&member, &["user", "get", "ann"]), "reader\n");
    assert_eq!(
        json(&done(&member, &["user", "get", "ann", "-o", "json"]))["roles"][0],
        "reader"
    );
    done(&member, &["user", "revoke-role", "ann", "reader"]);
    assert_eq!(done(&member, &["user", "get", "ann"]), "");
    done(&member, &["user", "delete", "ann"]);
    let (text, code) = refused(&member, &["user", "get", "ann"]);
    assert!(code == 1 && text.contains("user name not found"), "{text}");
    let (text, code) = refused(&member, &["user", "add", "dan"]);
    assert!(
        code == 2 && text.contains("no password given for user dan"),
        "{text}"
    );
}

/// A request queued behind other password hashes must not time out with an unknown outcome.
#[test]
fn user_add_waits_for_slow_hashing() {
    let member = FakeMember::with(FakeBehavior::Slow);
    let limit = HASHING * 3 / 4;
    let words = ["user", "add", "ann:pw", "--timeout", &format!("{limit:?}")];
    assert_eq!(done(&member, &words), "user ann created\n");
}

#[test]
fn role_commands_manage_permissions() {
    let member = FakeMember::start();
    done(&member, &["role", "add", "r"]);
    assert_eq!(
        done(&member, &["role", "grant", "r", "read", "--prefix", "app/"]),
        "read permission on prefix app/ granted to role r\n"
    );
    done(&member, &["role", "grant-permission", "r", "READWRITE", "a", "c"]);
    assert_eq!(
        done(&member, &["role", "get", "r"]),
        "ACCESS     KEYS\nreadwrite  range [a, c)\nread       prefix app/\n"
    );
    done(&member, &["role", "revoke", "r", "--prefix", "app/"]);
    let role = json(&done(&member, &["role", "get", "r", "-o", "json"]));
    assert_eq!(role["permissions"].as_array().unwrap().len(), 1);
    assert_eq!(role["permissions"][0]["end"], "c");
    assert_eq!(done(&member, &["role", "list"]), "r\n");
    done(&member, &["role", "delete", "r"]);
    assert_eq!(refused(&member, &["role", "get", "r"]).1, 1);
}

#[test]
fn auth_can_be_enabled_and_disabled() {
    let member = FakeMember::start();
    let (text, code) = refused(&member, &["auth", "enable"]);
    assert!(code == 1 && text.contains("root user does not exist"), "{text}");
    done(&member, &["user", "add", "root:pw"]);
    assert_eq!(
        done(&member, &["auth", "status"]),
        "authentication is disabled (auth revision 2)\n"
    );
    assert!(done(&member, &["auth", "enable"]).contains("authentication is enabled"));
    assert_eq!(
        json(&done(&member, &["auth", "status", "-o", "json"]))["enabled"],
        true
    );
    done(&member, &["auth", "disable", "--user", "root:pw"]);
    assert_eq!(
        json(&done(&member, &["auth", "status", "-o", "json"]))["enabled"],
        false
    );
}

/// Credentials come from a flag or the environment, and a missing password gives a clear error.
#[test]
fn client_logs_in_once_per_command() {
    let member = FakeMember::start();
    member.put("a", "1");
    // Without access control a login has no effect.
    assert_eq!(done(&member, &["get", "a", "--user", "ann:pw"]), "1\n");
    member.require_login("ann", "pw");
    let logins = member.count("Authenticate");
    for words in [&["--user", "ann:pw"][..], &["--user", "ann", "--password", "pw"]] {
        assert_eq!(done(&member, &[&["get", "a"], words].concat()), "1\n");
    }
    let mut by_environment = command(&[&member.address], &["put", "a", "2"]);
    by_environment
        .env("ALMADIA_USER", "ann")
        .env("ALMADIA_PASSWORD", "pw");
    assert!(by_environment.output().unwrap().status.success());
    assert_eq!(member.count("Authenticate"), logins + 3);
    let (text, code) = refused(&member, &["get", "a"]);
    assert!(code == 1 && text.contains("log in with --user"), "{text}");
    let (text, code) = refused(&member, &["get", "a", "--user", "ann:wrong"]);
    assert!(
        code == 1 && text.contains("check --user and --password"),
        "{text}"
    );
    assert_eq!(refused(&member, &["get", "a", "--password", "pw"]).1, 2);
    assert_eq!(done(&member, &["status", "--user", "ann:pw"]).lines().count(), 2);
    let (text, code) = refused(&member, &["status"]);
    assert!(code == 1 && text.contains("log in with --user"), "{text}");
}

/// Covers both a unary call and a watch that must be reopened.
#[test]
fn client_renews_expired_token() {
    let member = FakeMember::start();
    member.require_login("ann", "pw");
    let words = ["watch", "a", "--rev", "1", "--user", "ann:pw"];
    let mut watch = RunningProcess::start(&[&member.address], &words);
    member.put("a", "1");
    assert_eq!(watch.line(), "2\tPUT\ta\t1\n");
    // Setting the password again invalidates the token.
    member.require_login("ann", "pw");
    member.break_watch_after(0);
    member.put("a", "2");
    // The broken stream was the previous one: this one is opened with the old token first.
    assert_eq!(watch.line(), "3\tPUT\ta\t2\n");
    assert_eq!(member.count("Authenticate"), 2);
    watch.interrupt();
}

#[test]
fn password_needs_terminal_or_variable() {
    let member = FakeMember::start();
    // A new session has no terminal for the password prompt, wherever the test runs.
    let output = std::process::Command::new("setsid")
        .arg("--wait")
        .arg(env!("CARGO_BIN_EXE_almadia"))
        .args(["--endpoints", &member.address, "get", "a", "--user", "ann"])
        .env_remove("ALMADIA_PASSWORD")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(text.contains("set ALMADIA_PASSWORD"), "{text}");
    assert_eq!(output.status.code(), Some(2));
}
