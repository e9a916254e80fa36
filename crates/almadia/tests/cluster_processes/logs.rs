//! Tests what a member logs, and that it continues when its log output fails.

use crate::deployment::{Deployment, PATIENCE};
use crate::metrics::{fetch, value};
use rustix::fs::OFlags;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Returns a named pipe, opened for reading too, so that writes fill it.
fn pipe(path: &Path) -> File {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    let flags = i32::try_from(OFlags::NONBLOCK.bits()).unwrap();
    let mut options = File::options();
    options.read(true).write(true).custom_flags(flags);
    options.open(path).unwrap()
}

/// Members must serve, report the lost messages and shut down when their log output is a full disk, an unread pipe or a
/// closed pipe.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_serving_when_log_output_fails() {
    // Every request is slow: the first of each cause is logged, and later ones in periodic summaries.
    let mut deployment = Deployment::planned_with(3, &["--slow-request-threshold", "1us"]);
    let [unread, left] = ["unread", "left"].map(|name| deployment.directory().join(name));
    let (mut full, reader) = (pipe(&unread), pipe(&left));
    loop {
        match full.write(&[b'\n'; 4096]) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("{error}"),
        }
    }
    for (ordinal, output) in [Path::new("/dev/full"), &unread, &left].into_iter().enumerate() {
        let member = deployment.cluster.command(ordinal);
        let mut command = Command::new("sh");
        command
            .args(["-c", "exec \"$@\" >\"$0\" 2>&1"])
            .arg(output)
            .arg(member.get_program())
            .args(member.get_args());
        for (name, _) in member.get_envs() {
            command.env_remove(name);
        }
        deployment.cluster.start_as(ordinal, command).unwrap();
    }
    deployment.all_serve().await;
    drop(reader);
    for ordinal in 0..3 {
        let client = deployment.client(ordinal).await;
        client.put("k", &ordinal.to_string()).await.unwrap();
        client.put("k", "again").await.unwrap();
    }
    deployment.caught_up().await;
    for ordinal in [0, 2] {
        // A message counts as lost only after the output has blocked for a moment.
        let client = deployment.client(ordinal).await;
        let deadline = Instant::now() + PATIENCE;
        let lost = || {
            value(
                &fetch(&deployment.urls[ordinal], "/metrics"),
                "almadia_log_messages_lost_total ",
            )
        };
        while lost() < 1.0 {
            assert!(Instant::now() < deadline, "almadia-{ordinal} counts what it lost");
            client.put("k", "once more").await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    for ordinal in 0..3 {
        let status = deployment.cluster.stop(ordinal, Duration::from_secs(30)).unwrap();
        assert!(status.success(), "almadia-{ordinal}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_quorum_logs_address_and_error_of_each_peer() {
    let mut deployment = Deployment::planned(3);
    (0..3).for_each(|ordinal| deployment.cluster.start(ordinal).unwrap());
    deployment.all_serve().await;
    deployment.cluster.kill(&[0, 1, 2]);
    deployment.clear_log(0);
    deployment.cluster.start(0).unwrap();
    deployment.says(0, "no leader: quorum is not active").await;
    let log = deployment.cluster.last_words(0, usize::MAX);
    for peer in ["almadia-1", "almadia-2"] {
        let words = ["cannot connect to a peer", peer, "(127.0.0.1:"];
        let lines = log
            .iter()
            .filter(|line| words.iter().all(|word| line.contains(word)));
        // It has dialed many times by now. Only a slow run reaches the repetition after 30 s.
        assert!((1..=2).contains(&lines.count()), "{log:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_and_bench_warn_only_if_unoptimized() {
    let mut deployment = Deployment::planned(1);
    deployment.cluster.start(0).unwrap();
    deployment.says(0, "ready to serve").await;
    let log = deployment.cluster.last_words(0, usize::MAX).join("\n");
    let bench = deployment.almadia(&["bench", "kube", "--keys", "10", "--no-preload"]);
    for text in [log, String::from_utf8(bench.stderr).unwrap()] {
        assert_eq!(
            text.contains("this build is not optimized"),
            cfg!(debug_assertions),
            "{text}"
        );
    }
}
