//! Tests the non-KV client commands end to end, against fake members.

mod auth;
mod etcd_names;
mod etcdctl;
mod leases;
mod locks;
mod maintenance;
mod streams;

use crate::client::process::{almadia, outcome};
use almadia_test_server::FakeMember;

/// Runs a command that must succeed; returns standard output.
#[track_caller]
fn done(member: &FakeMember, words: &[&str]) -> String {
    let output = almadia(&[&member.address], words);
    let complaint = String::from_utf8_lossy(&output.stderr).into_owned();
    let (text, code) = outcome(&output);
    assert_eq!((code, complaint.as_str()), (0, ""), "{words:?}: {text}");
    text
}

/// Runs a command that must fail, and returns its one-line error and exit code.
#[track_caller]
fn refused(member: &FakeMember, words: &[&str]) -> (String, i32) {
    let output = almadia(&[&member.address], words);
    let complaint = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(complaint.lines().count(), 1, "one line, not: {complaint}");
    (complaint, output.status.code().unwrap())
}

/// Parses JSON output.
#[track_caller]
fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
