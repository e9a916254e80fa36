//! Tests that `watch` and `get --stream` print each result exactly once despite member failures.

use std::iter::repeat_with;

use super::{done, json, refused};
use crate::client::process::RunningProcess;
use almadia_test_server::{FakeBehavior, FakeMember};

/// Ctrl-C counts as success.
#[test]
fn watch_prints_events_as_they_arrive() {
    let member = FakeMember::start();
    member.put("app/a", "old");
    let mut watch = RunningProcess::start(
        &[&member.address],
        &["watch", "--prefix", "app/", "--prev-kv", "--rev", "2"],
    );
    assert_eq!(watch.line(), "2\tPUT\tapp/a\told\n");
    member.put("app/a", "new");
    assert_eq!(watch.line(), "3\tPUT\tapp/a\tnew\n");
    assert_eq!(watch.line(), "before: app/a\told\n");
    member.put("other", "x");
    member.delete("app/a");
    assert_eq!(watch.line(), "5\tDELETE\tapp/a\n");
    assert_eq!(watch.line(), "before: app/a\tnew\n");
    assert_eq!(watch.interrupt(), (String::new(), String::new(), 0));
}

#[test]
fn watch_supports_filters_limits_and_json() {
    let member = FakeMember::start();
    member.put("a", "1");
    member.delete("a");
    member.put("a", "2");
    let words = [
        "watch", "a", "--rev", "2", "--filter", "noput", "--limit", "1", "-o", "json",
    ];
    let event = json(&done(&member, &words));
    assert_eq!(
        (&event["type"], &event["revision"]),
        (&"delete".into(), &3.into())
    );
    let lines = done(
        &member,
        &["watch", "a", "--rev", "2", "--limit", "3", "-o", "json"],
    );
    assert_eq!(lines.lines().map(json).count(), 3);
    assert_eq!(
        done(
            &member,
            &["watch", "a", "--rev", "2", "--filter", "nodelete", "--limit", "2"]
        ),
        "2\tPUT\ta\t1\n4\tPUT\ta\t2\n"
    );
}

#[test]
fn progress_is_shown_on_request() {
    let member = FakeMember::start();
    member.put("other", "1");
    let mut watch = RunningProcess::start(&[&member.address], &["watch", "a", "--progress-notify"]);
    assert_eq!(watch.line(), "2\tPROGRESS\n");
    let words = ["watch", "a", "--progress-notify", "-o", "json"];
    let mut programs = RunningProcess::start(&[&member.address], &words);
    assert_eq!(json(&programs.line())["type"], "progress");
    member.put("a", "1");
    // The notification repeats while the watch is idle.
    let event = repeat_with(|| watch.line()).find(|line| line != "2\tPROGRESS\n");
    assert_eq!(event.unwrap(), "3\tPUT\ta\t1\n");
    let event = repeat_with(|| json(&programs.line())).find(|line| line["type"] != "progress");
    assert_eq!(event.unwrap()["revision"], 3);
}

/// No event may be duplicated or lost.
#[test]
fn watch_resumes_on_another_member() {
    let mut first = FakeMember::start();
    let second = first.start_peer();
    let mut watch = RunningProcess::start(
        &[&first.address, &second.address],
        &["watch", "--prefix", "k", "--rev", "1"],
    );
    first.put("k1", "1");
    assert_eq!(watch.line(), "2\tPUT\tk1\t1\n");
    first.stop();
    second.put("k2", "2");
    assert_eq!(watch.line(), "3\tPUT\tk2\t2\n");
    second.break_watch_after(0);
    second.put("k3", "3");
    assert_eq!(watch.line(), "4\tPUT\tk3\t3\n");
    let (rest, diagnostics, code) = watch.interrupt();
    assert_eq!((rest.as_str(), code), ("", 0));
    assert!(diagnostics.contains("reconnecting to resume"), "{diagnostics}");
}

#[test]
fn broken_watch_resumes_after_last_printed_event() {
    let member = FakeMember::start();
    for number in 0..20 {
        member.put("k", &number.to_string());
    }
    member.break_watch_after(7);
    let output = super::almadia(&[&member.address], &["watch", "k", "--rev", "2", "--limit", "20"]);
    let (text, code) = super::outcome(&output);
    let expected: String = (0..20)
        .map(|number| format!("{}\tPUT\tk\t{number}\n", number + 2))
        .collect();
    assert_eq!((text, code), (expected, 0));
}

#[test]
fn watch_reports_compacted_history() {
    let member = FakeMember::start();
    for _ in 2..=5 {
        member.put("a", "1");
    }
    member.compact(5);
    let (text, code) = refused(&member, &["watch", "a", "--rev", "2"]);
    assert!(
        code == 1 && text.contains("compacted up to revision 5") && text.contains("--rev 5"),
        "{text}"
    );
    let leaderless = FakeMember::with(FakeBehavior::NoLeader);
    let (text, code) = refused(&leaderless, &["watch", "a", "--timeout", "3s"]);
    assert!(code == 3 && text.contains("no leader"), "{text}");
    assert_eq!(refused(&member, &["watch", "b", "a"]).1, 2);
}

/// Covers servers with and without RangeStream.
#[test]
fn get_stream_matches_plain_get() {
    let member = FakeMember::start();
    // More than one page.
    for number in 0..2500 {
        member.put(&format!("k{number:04}"), "v");
    }
    let all = done(&member, &["get", "--prefix", "k"]);
    assert_eq!(all.lines().count(), 2500);
    assert_eq!(done(&member, &["get", "--prefix", "k", "--stream"]), all);
    let some = done(&member, &["get", "--prefix", "k", "--limit", "1500"]);
    assert_eq!(
        done(&member, &["get", "--prefix", "k", "--limit", "1500", "--stream"]),
        some
    );
    member.stream_ranges();
    assert_eq!(done(&member, &["get", "--prefix", "k", "--stream"]), all);
    let lines = done(
        &member,
        &["get", "--prefix", "k", "--stream", "--limit", "3", "-o", "json"],
    );
    assert_eq!(
        lines
            .lines()
            .map(|line| json(line)["value"].clone())
            .collect::<Vec<_>>(),
        ["v"; 3]
    );
    assert_eq!(done(&member, &["get", "k0001", "--stream"]), "v\n");
}
