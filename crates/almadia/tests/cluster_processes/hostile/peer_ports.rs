//! Tests that members stay connected while idle connections flood their peer ports.

use super::raise_open_files;
use crate::deployment::{Deployment, PATIENCE};
use crate::metrics::{fetch, value};
use almadia_testbed::writers::Writers;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Number of attackers per member. Each reconnects continuously, and together they hold more connections open than the
/// member's limit on pending connections.
const STRANGERS: usize = 4;
const KEPT: usize = 80;

/// Delay between connections, which gives thousands per second at each member.
const PAUSE: Duration = Duration::from_millis(1);

/// All peer ports are flooded while clients write: a killed follower restarts and catches up, a killed leader is
/// replaced, and no acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_survives_peer_port_flood() {
    raise_open_files();
    let (mut deployment, leader) = Deployment::of_three().await;
    let mut followers = (0..3).filter(|ordinal| *ordinal != leader.ordinal);
    let (restarted, asked) = (followers.next().unwrap(), followers.next().unwrap());
    let mut flood = JoinSet::new();
    for member in deployment.cluster.members() {
        for _ in 0..STRANGERS {
            let address = member.peer_url.trim_start_matches("http://").to_owned();
            flood.spawn(come_again(address));
        }
    }
    let writers = Writers::start(&deployment.urls[asked..=asked], "w", 2).unwrap();
    for ordinal in 0..3 {
        refused_above(&deployment, ordinal, 1000.0).await;
    }

    deployment.cluster.kill(&[restarted]);
    deployment.cluster.start(restarted).unwrap();
    catches_up(&deployment, restarted, leader.ordinal).await;

    deployment.cluster.kill(&[leader.ordinal]);
    let next = deployment.leader_above(leader.term).await;
    deployment.cluster.start(leader.ordinal).unwrap();
    catches_up(&deployment, leader.ordinal, next.ordinal).await;

    refused_above(&deployment, restarted, 1000.0).await;
    let history = writers.stop().await;
    flood.abort_all();
    assert!(!history.acknowledged.is_empty());
    deployment.caught_up().await;
    deployment.holds(&history, "w/", 3).await;
}

/// Opens idle connections in a loop, closing the oldest ones.
async fn come_again(address: String) {
    let mut kept = VecDeque::new();
    loop {
        if let Ok(stranger) = TcpStream::connect(&address).await {
            // Otherwise closed connections would use up this machine's ports.
            let _ = stranger.set_zero_linger();
            kept.push_back(stranger);
        }
        if kept.len() > KEPT {
            kept.pop_front();
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a member has refused this many connections since its start.
async fn refused_above(deployment: &Deployment, ordinal: usize, count: f64) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let url = deployment.urls[ordinal].clone();
        let text = tokio::task::spawn_blocking(move || fetch(&url, "/metrics"));
        let refused = value(&text.await.unwrap(), "almadia_peer_strangers_refused_total ");
        if refused > count {
            return;
        }
        assert!(Instant::now() < deadline, "almadia-{ordinal} refused {refused}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until member `ordinal` reaches the current applied index of member `with`.
async fn catches_up(deployment: &Deployment, ordinal: usize, with: usize) {
    let mut wanted = None;
    deployment
        .wait("a member that catches up", |statuses| {
            let revision = |ordinal: usize| {
                let status = statuses[ordinal].as_ref().ok()?;
                Some(status.header.as_ref()?.revision)
            };
            let wanted = match wanted {
                Some(wanted) => wanted,
                None => *wanted.insert(revision(with)?),
            };
            (revision(ordinal)? >= wanted).then_some(())
        })
        .await;
}
