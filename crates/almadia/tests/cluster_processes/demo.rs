//! Tests `almadia demo`, the first command in the README.

use crate::deployment::{PATIENCE, PROGRAM, almadia_at, succeeded};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// Checks both the text and the JSON output.
#[test]
fn demo_succeeds_and_cleans_up() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("demo");
    let output = Command::new(PROGRAM)
        .args(["demo", "-o", "json", "--directory"])
        .arg(&directory)
        .output()
        .unwrap();
    let text = succeeded(&output);
    let summary: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (&summary["passed"], &summary["lost"]),
        (&Value::Bool(true), &Value::from(0)),
        "{summary}"
    );
    assert!(summary["acknowledged"].as_u64().unwrap() > 300, "{summary}");
    assert!(
        summary["terms"][1].as_u64() > summary["terms"][0].as_u64(),
        "{summary}"
    );
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(
        progress.contains("PASS") && !progress.contains('\x1b'),
        "no colours into a pipe: {progress}"
    );
    assert!(!directory.exists(), "data is left behind");
}

#[test]
fn witness_demo_shows_each_state_and_cleans_up() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("demo");
    let output = Command::new(PROGRAM)
        .args(["demo", "--witness", "--directory"])
        .arg(&directory)
        .output()
        .unwrap();
    let text = succeeded(&output);
    let mut lines = text.lines();
    for expected in [
        "protected",
        "degraded: only almadia-",
        "waiting for almadia-",
        "protected",
        "PASS",
    ] {
        assert!(lines.any(|line| line.contains(expected)), "{expected}: {text}");
    }
    assert!(!directory.exists(), "data is left behind");
}

/// No process or directory may remain after any signal, even a repeated one.
#[test]
fn interrupted_demo_cleans_up() {
    let place = tempfile::tempdir().unwrap();
    for (signal, exit_code) in [(Signal::INT, 130), (Signal::TERM, 143), (Signal::HUP, 129)] {
        let directory = place.path().join("demo");
        // Under nohup the demo would inherit an ignored SIGHUP, and rightly keep ignoring it.
        let mut demo = Command::new("env")
            .args(["--default-signal", PROGRAM, "demo", "--directory"])
            .arg(&directory)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(demo.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let pids: Vec<String> = lines
            .by_ref()
            .filter_map(|line| Some(line.rsplit_once("  pid ")?.1.to_owned()))
            .take(3)
            .collect();
        for _ in 0..2 {
            // The process may have ended before the second signal.
            let _ = kill_process(Pid::from_child(&demo), signal);
        }
        let rest: Vec<String> = lines.collect();
        assert_eq!(demo.wait().unwrap().code(), Some(exit_code), "{rest:?}");
        assert!(!directory.exists(), "data is left behind: {rest:?}");
        let is_there = |pid: &String| Path::new("/proc").join(pid).exists();
        assert!(pids.len() == 3 && !pids.iter().any(is_there), "{pids:?} {rest:?}");
    }
}

/// With --keep the cluster continues; the output says how to use and how to stop it.
#[test]
fn keep_flag_leaves_cluster_running() {
    let place = tempfile::tempdir().unwrap();
    let output = Command::new(PROGRAM)
        .args(["demo", "--keep", "--directory"])
        .arg(place.path())
        .output()
        .unwrap();
    let text = succeeded(&output);
    let endpoints = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("export ALMADIA_ENDPOINTS="))
        .expect("endpoints");
    let urls: Vec<String> = endpoints.split(',').map(str::to_owned).collect();
    let stop = text
        .lines()
        .find_map(|line| line.strip_prefix("To stop it: "))
        .expect("how to stop it")
        .to_owned();
    let kill = stop.split(" && ").next().expect("the first command");
    let pids: Vec<&str> = kill.split_whitespace().skip(1).collect();
    assert_eq!((urls.len(), pids.len()), (3, 3), "{text}");
    let put = almadia_at(&urls, &["put", "hello", "world"]);
    let got = almadia_at(&urls, &["get", "hello"]);
    let killed = Command::new("sh").args(["-c", kill]).status().unwrap();
    succeeded(&put);
    assert_eq!(succeeded(&got), "world\n");
    assert!(killed.success());
    let deadline = std::time::Instant::now() + PATIENCE;
    while pids
        .iter()
        .any(|pid| Path::new("/proc").join(pid).exists() && !is_zombie(pid))
    {
        assert!(
            std::time::Instant::now() < deadline,
            "a member did not stop when asked to"
        );
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

/// Returns true if the process has exited but has not been reaped.
fn is_zombie(pid: &str) -> bool {
    let status = std::fs::read_to_string(Path::new("/proc").join(pid).join("stat")).unwrap_or_default();
    status
        .rsplit(") ")
        .next()
        .is_some_and(|rest| rest.starts_with('Z'))
}
