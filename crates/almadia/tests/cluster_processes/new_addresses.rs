//! Restarts members at other peer addresses, as docs/operating/membership.md describes.

use crate::deployment::{Deployment, almadia_at, succeeded};
use almadia_testbed::local::free_ports;
use std::process::Command;

/// Restarts members on new ports. Each is given all new addresses if `lists_all`, otherwise only its own.
fn move_members(deployment: &mut Deployment, ordinals: &[usize], lists_all: bool) -> Vec<String> {
    deployment.cluster.kill(ordinals);
    let ports = free_ports(ordinals.len()).unwrap();
    let new: Vec<String> = ports
        .iter()
        .map(|port| format!("http://127.0.0.1:{port}"))
        .collect();
    for ordinal in ordinals {
        let before = deployment.cluster.command(*ordinal);
        let mut command = Command::new(before.get_program());
        for argument in before.get_args() {
            let mut argument = argument.to_str().unwrap().to_owned();
            for (moved, url) in ordinals.iter().zip(&new) {
                if lists_all || moved == ordinal {
                    argument = argument.replace(&deployment.cluster.members()[*moved].peer_url, url);
                }
            }
            command.arg(argument);
        }
        deployment.cluster.start_as(*ordinal, command).unwrap();
    }
    new
}

async fn regains_its_quorum(moved: &[usize], lists_all: bool) {
    let (mut deployment, _) = Deployment::of_three().await;
    deployment.client(0).await.put("before", "v").await.unwrap();
    deployment.caught_up().await;
    let urls = move_members(&mut deployment, moved, lists_all);
    for (ordinal, url) in moved.iter().zip(&urls) {
        let members = deployment.lists(0, "a quorum", |_| true).await;
        let name = format!("almadia-{ordinal}");
        let id = members.iter().find(|member| member.name == name).unwrap().id;
        let update = [
            "member",
            "update",
            &format!("{id:x}"),
            "--peer-urls",
            url,
            "--timeout=60s",
        ];
        succeeded(&almadia_at(&deployment.urls[..1], &update));
    }
    for ordinal in 0..3 {
        let has_all = |members: &[almadia_etcd::proto::etcdserverpb::Member]| {
            urls.iter()
                .all(|url| members.iter().any(|member| member.peer_ur_ls.contains(url)))
        };
        deployment.lists(ordinal, "the new addresses", has_all).await;
        let client = deployment.client(ordinal).await;
        assert!(client.get("before").await.unwrap().is_some());
    }
}

/// As in etcd: one member that keeps its address is enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_when_two_of_three_addresses_change() {
    regains_its_quorum(&[1, 2], false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_when_all_addresses_change() {
    regains_its_quorum(&[0, 1, 2], true).await;
}
