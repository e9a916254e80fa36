//! Tests acquisition, handover and release in `lock` and `elect`.

use rustix::process::Signal;

use super::{done, json, refused};
use crate::client::process::RunningProcess;
use almadia_test_server::FakeMember;

fn has_keys(member: &FakeMember, prefix: &str) -> bool {
    done(member, &["get", "--prefix", prefix, "--count"]) != "0\n"
}

fn lock(member: &FakeMember, words: &[&str]) -> RunningProcess {
    RunningProcess::start(&[&member.address], &[&["lock", "deploy"], words].concat())
}

/// No key may remain afterwards.
#[test]
fn interrupt_passes_lock_to_next_waiter() {
    let member = FakeMember::start();
    let mut first = lock(&member, &[]);
    assert_eq!(first.line(), "deploy/5b00\n");
    let (text, code) = refused(&member, &["lock", "deploy", "--wait", "50ms"]);
    assert!(code == 1 && text.contains("held by another client"), "{text}");
    let mut second = lock(&member, &["-o", "json"]);
    member.wait_until(|member| member.leases().len() == 2);
    assert_eq!(first.interrupt(), (String::new(), String::new(), 0));
    let held = json(&second.line());
    assert_eq!(
        held["key"].as_str().unwrap(),
        format!("deploy/{}", held["lease"].as_str().unwrap())
    );
    second.interrupt();
    assert_eq!((member.count("Unlock"), member.count("Resign")), (2, 0));
    assert!(member.leases().is_empty() && !has_keys(&member, "deploy/"));
}

/// The command's exit code is propagated, and the lock is always released.
#[test]
fn command_runs_while_lock_is_held() {
    let member = FakeMember::start();
    let script = "echo \"$ETCD_LOCK_KEY $ETCD_LOCK_REV\"; exit 7";
    let (text, complaint, code) = lock(&member, &["--", "sh", "-c", script]).end();
    assert_eq!(
        (text.as_str(), complaint.as_str(), code),
        ("deploy/5b00 2\n", "", 7)
    );
    let (text, code) = refused(&member, &["lock", "deploy", "--", "/no/such/program"]);
    assert!(code == 1 && text.contains("/no/such/program"), "{text}");
    assert_eq!((member.count("Unlock"), member.count("Resign")), (2, 0));
    assert!(member.leases().is_empty() && !has_keys(&member, "deploy/"));
}

#[test]
fn abandoned_wait_fails_without_running_command() {
    let member = FakeMember::start();
    let mut first = lock(&member, &[]);
    first.line();
    let second = lock(&member, &["--", "echo", "ran"]);
    member.wait_until(|member| member.leases().len() == 2);
    let (text, complaint, code) = second.interrupt();
    assert_eq!((text.as_str(), code), ("", 1));
    assert!(complaint.contains("the command was not run"), "{complaint}");
    // Its place in the queue is free too.
    assert_eq!(member.leases().len(), 1);
    first.interrupt();
    assert!(!has_keys(&member, "deploy/"));
}

#[test]
fn signal_is_forwarded_to_command() {
    let member = FakeMember::start();
    let script = "trap 'echo cleaned; exit 3' TERM; echo ready; while :; do sleep 0.01; done";
    let mut running = lock(&member, &["--", "sh", "-c", script]);
    assert_eq!(running.line(), "ready\n");
    running.signal(Signal::TERM);
    let (text, _, code) = running.end();
    assert_eq!((text.as_str(), code), ("cleaned\n", 3));
    assert!(!has_keys(&member, "deploy/"));
}

#[test]
fn command_is_stopped_when_lock_is_lost() {
    let member = FakeMember::start();
    let mut running = lock(
        &member,
        &["--ttl", "2s", "--", "sh", "-c", "echo ready; exec sleep 600"],
    );
    assert_eq!(running.line(), "ready\n");
    member.end_lease(member.leases()[0]);
    let (_, complaint, code) = running.end();
    assert!(code == 1 && complaint.contains("lost the lock"), "{complaint}");
}

#[test]
fn lost_leadership_is_reported() {
    let member = FakeMember::start();
    let words = ["elect", "boss", "ann", "--ttl", "2s"];
    let mut ann = RunningProcess::start(&[&member.address], &words);
    assert_eq!(ann.line(), "boss/5b00\tann\n");
    member.end_lease(0x5b00);
    let (_, complaint, code) = ann.end();
    assert!(code == 1 && complaint.contains("lost leadership"), "{complaint}");
}

/// An observer must see each leader exactly once.
#[test]
fn candidate_leads_until_interrupted() {
    let member = FakeMember::start();
    let mut listening = RunningProcess::start(&[&member.address], &["elect", "boss", "--listen"]);
    let mut ann = RunningProcess::start(&[&member.address], &["elect", "boss", "ann"]);
    assert_eq!(ann.line(), "boss/5b00\tann\n");
    assert_eq!(listening.line(), "boss/5b00\tann\n");
    let mut bob = RunningProcess::start(&[&member.address], &["elect", "boss", "bob", "-o", "json"]);
    member.wait_until(|member| member.leases().len() == 2);
    assert_eq!(ann.interrupt(), (String::new(), String::new(), 0));
    assert_eq!(json(&bob.line())["value"], "bob");
    assert_eq!(listening.line(), "boss/5b01\tbob\n");
    bob.interrupt();
    assert_eq!(listening.interrupt(), (String::new(), String::new(), 0));
    assert_eq!((member.count("Unlock"), member.count("Resign")), (0, 2));
    assert!(member.leases().is_empty() && !has_keys(&member, "boss/"));
    assert_eq!(refused_by_usage(&member), 2);
}

fn refused_by_usage(member: &FakeMember) -> i32 {
    let output = super::almadia(&[&member.address], &["elect", "boss"]);
    output.status.code().unwrap()
}
