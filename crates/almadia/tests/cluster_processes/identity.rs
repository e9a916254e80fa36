//! Tests member identity across different groups, address changes and lost disks.

use crate::deployment::{Deployment, PROGRAM, refused};
use almadia_test_support::skipped;
use std::process::Command;

/// Returns a member's command line with one flag changed.
pub fn with_flag(deployment: &Deployment, ordinal: usize, flag: &str, value: &str) -> Command {
    let command = deployment.cluster.command(ordinal);
    let mut arguments: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
    match arguments.iter().position(|argument| argument == flag) {
        Some(position) => arguments[position + 1] = value.into(),
        None => arguments.extend([flag.into(), value.into()]),
    }
    let mut changed = Command::new(command.get_program());
    changed.args(arguments);
    changed
}

/// The handshake rejects the member, and the existing cluster continues without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_of_another_group_is_rejected() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let stranger = (leader.ordinal + 1) % 3;
    deployment.cluster.kill(&[stranger]);
    std::fs::remove_dir_all(&deployment.cluster.members()[stranger].data_dir).unwrap();
    let command = with_flag(&deployment, stranger, "--initial-cluster-token", "another");
    deployment.cluster.start_as(stranger, command).unwrap();
    deployment.says(stranger, "cluster token mismatch").await;
    deployment
        .client(leader.ordinal)
        .await
        .put("k", "v")
        .await
        .unwrap();
    assert!(
        deployment.cluster.is_running(stranger),
        "it waits for its own group"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_missing_from_initial_cluster_is_rejected() {
    let deployment = Deployment::planned(3);
    let line = refused(with_flag(&deployment, 0, "--name", "almadia-7")).await;
    assert!(
        line.contains("--initial-cluster") && line.contains("almadia-7"),
        "{line}"
    );
    let line = refused(with_flag(&deployment, 0, "--initial-cluster", "almadia-0:2380")).await;
    assert!(line.contains("--initial-cluster"), "{line}");
}

/// A wiped member must neither bootstrap a new cluster nor vote, and the other members must stay available.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_waits_and_logs_reason() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let wiped = (leader.ordinal + 1) % 3;
    deployment.cluster.kill(&[wiped]);
    std::fs::remove_dir_all(&deployment.cluster.members()[wiped].data_dir).unwrap();
    deployment.clear_log(wiped);
    deployment.cluster.start(wiped).unwrap();
    deployment.says(wiped, "waiting to be added").await;
    deployment
        .client(leader.ordinal)
        .await
        .put("k", "v")
        .await
        .unwrap();
    // The old leader and the wiped member would be two of three, but the wiped one's vote does not count.
    let third = 3 - leader.ordinal - wiped;
    deployment.cluster.kill(&[third]);
    let put = deployment.client(leader.ordinal).await;
    assert!(
        put.put("k", "w").await.is_err(),
        "one real member out of three acknowledged a write"
    );
    assert!(deployment.cluster.is_running(wiped));
}

/// The member keeps its host name, and no other member is reconfigured. Each member uses the test's hosts file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_reconnect_after_member_address_changes() {
    let mut deployment = Deployment::planned(3);
    let names = HostsFile {
        hosts: tempfile::NamedTempFile::new().unwrap(),
    };
    names.set(["127.0.0.1"; 3]);
    if !names.can_be_seen() {
        let reason = "this system does not let a process have a hosts file of its own (unshare --mount)";
        return skipped("peers_reconnect_after_member_address_changes", reason);
    }
    for ordinal in 0..3 {
        let command = names.command(&deployment, ordinal, "127.0.0.1");
        deployment.cluster.start_as(ordinal, command).unwrap();
    }
    let mut leader = deployment.all_serve().await;
    let mut addresses = ["127.0.0.1", "127.0.0.1", "127.0.0.1"];
    for (ordinal, moved_to) in ["127.0.0.11", "127.0.0.12", "127.0.0.13"].into_iter().enumerate() {
        deployment
            .client(leader.ordinal)
            .await
            .put(&format!("k/{ordinal}"), "v")
            .await
            .unwrap();
        deployment.cluster.kill(&[ordinal]);
        addresses[ordinal] = moved_to;
        names.set(addresses);
        let command = names.command(&deployment, ordinal, moved_to);
        deployment.cluster.start_as(ordinal, command).unwrap();
        deployment.caught_up().await;
        leader = deployment.leader_above(0).await;
    }
    let contents = deployment
        .client(leader.ordinal)
        .await
        .contents("k/")
        .await
        .unwrap();
    assert_eq!(contents.pairs.len(), 3);
}

/// A hosts file that maps member names to their current addresses.
struct HostsFile {
    hosts: tempfile::NamedTempFile,
}

impl HostsFile {
    fn set(&self, addresses: [&str; 3]) {
        let lines: String = addresses
            .iter()
            .enumerate()
            .map(|(ordinal, address)| format!("{address} {}\n", Self::name(ordinal)))
            .collect();
        // Written in place: the file that the members see must stay the same one.
        std::fs::write(self.hosts.path(), format!("127.0.0.1 localhost\n{lines}")).unwrap();
    }

    fn name(ordinal: usize) -> String {
        format!("almadia-{ordinal}.test")
    }

    /// Builds a command that uses this hosts file.
    fn seeing(&self, program: &std::ffi::OsStr) -> Command {
        let mut command = Command::new("unshare");
        command.args([
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            "mount --bind \"$0\" /etc/hosts && exec \"$@\"",
        ]);
        command.arg(self.hosts.path()).arg(program);
        command
    }

    fn can_be_seen(&self) -> bool {
        let output = self
            .seeing("getent".as_ref())
            .args(["hosts", &Self::name(0)])
            .output();
        output.is_ok_and(|output| output.status.success())
    }

    /// Returns the member's command line with names instead of addresses; it listens on its current address.
    fn command(&self, deployment: &Deployment, ordinal: usize, address: &str) -> Command {
        let members = deployment.cluster.members();
        let named = |ordinal: usize| {
            members[ordinal]
                .peer_url
                .replace("127.0.0.1", &Self::name(ordinal))
        };
        let list: Vec<String> = (0..3)
            .map(|ordinal| format!("almadia-{ordinal}={}", named(ordinal)))
            .collect();
        let plain = deployment.cluster.command(ordinal);
        let mut command = self.seeing(plain.get_program());
        // The last of several flags counts.
        command.args(plain.get_args());
        command.args([
            "--initial-cluster",
            &list.join(","),
            "--initial-advertise-peer-urls",
            &named(ordinal),
        ]);
        command.args([
            "--listen-peer-urls",
            &members[ordinal].peer_url.replace("127.0.0.1", address),
        ]);
        command
    }
}

/// The members listen only on `[::1]`, for both peers and clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_works_over_ipv6() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return skipped("cluster_works_over_ipv6", "this machine has no [::1]");
    }
    let mut deployment = Deployment::planned(3);
    for ordinal in 0..3 {
        let planned = deployment.cluster.command(ordinal);
        let arguments = planned.get_args().map(|argument| argument.to_str().unwrap());
        let mut command = Command::new(PROGRAM);
        command.args(arguments.map(|argument| argument.replace("127.0.0.1", "[::1]")));
        deployment.cluster.start_as(ordinal, command).unwrap();
    }
    for url in &mut deployment.urls {
        *url = url.replace("127.0.0.1", "[::1]");
    }
    let leader = deployment.all_serve().await;
    let client = deployment.client(leader.ordinal).await;
    client.put("k", "v").await.unwrap();
    let follower = deployment.client((leader.ordinal + 1) % 3).await;
    assert_eq!(follower.get("k").await.unwrap().unwrap().value, "v");
    let listed = String::from_utf8_lossy(&deployment.almadia(&["members"]).stdout).into_owned();
    assert_eq!(listed.matches("http://[::1]:").count(), 6, "{listed}");
}
