//! Injects network partitions between members.
//!
//! Each member has its own network namespace. A bridge in one more namespace connects them, and the test re-executes
//! itself there. No other namespace is touched. If namespaces cannot be created, the test is reported as skipped.

use super::disks::run;
use super::faults::nap;
use super::harness::{SoakHarness, SoakLoad, seconds};
use super::recorder::Recorder;
use super::workload::new_rng;
use crate::deployment::Deployment;
use almadia_test_support::TestRng;
use almadia_test_support::skipped;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The variable that passes the namespace prefix to the re-executed test.
const SPACES: &str = "ALMADIA_SOAK_SPACES";
const MEMBERS: usize = 3;
const CUT_MS_MAX: u64 = 3000;

/// Network namespaces that are deleted on drop.
struct NetworkNamespaces {
    prefix: String,
}

impl NetworkNamespaces {
    fn make() -> Result<NetworkNamespaces, String> {
        let spaces = NetworkNamespaces {
            prefix: format!("alm{}", std::process::id()),
        };
        let hub = spaces.hub();
        run("ip", &["netns", "add", &hub])?;
        ip(&hub, "link set lo up")?;
        ip(&hub, "link add br0 type bridge")?;
        ip(&hub, "addr add 10.77.0.254/24 dev br0")?;
        ip(&hub, "link set br0 up")?;
        for ordinal in 0..MEMBERS {
            let space = spaces.of_member(ordinal);
            run("ip", &["netns", "add", &space])?;
            ip(
                &hub,
                &format!("link add v{ordinal} type veth peer name eth0 netns {space}"),
            )?;
            ip(&hub, &format!("link set v{ordinal} master br0 up"))?;
            ip(&space, &format!("addr add {}/24 dev eth0", address(ordinal)))?;
            ip(&space, "link set lo up")?;
            ip(&space, "link set eth0 up")?;
        }
        Ok(spaces)
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.prefix)
    }

    fn of_member(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.prefix)
    }

    fn remove(&self) {
        for ordinal in 0..MEMBERS {
            let _ = run("ip", &["netns", "del", &self.of_member(ordinal)]);
        }
        let _ = run("ip", &["netns", "del", &self.hub()]);
    }
}

fn ip(space: &str, words: &str) -> Result<(), String> {
    let words: Vec<&str> = words.split(' ').collect();
    run("ip", &[&["-n", space], words.as_slice()].concat())
}

fn address(ordinal: usize) -> String {
    format!("10.77.0.{}", ordinal + 1)
}

/// Creates the namespaces and runs [`run_partitions_in_namespace`] in the bridge's namespace.
#[test]
fn cluster_survives_network_partitions() {
    let spaces = match NetworkNamespaces::make() {
        Ok(spaces) => spaces,
        Err(why) => return skipped("cluster_survives_network_partitions", why),
    };
    let program = std::env::current_exe().unwrap();
    let status = Command::new("ip")
        .args(["netns", "exec", &spaces.hub()])
        .arg(program)
        .args([
            "--exact",
            "soak::links::run_partitions_in_namespace",
            "--nocapture",
        ])
        .env(SPACES, &spaces.prefix)
        .status();
    spaces.remove();
    let status = status.unwrap();
    assert!(status.success(), "the test inside: {status}");
}

/// The body of [`cluster_survives_network_partitions`]. It does nothing when run directly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_partitions_in_namespace() {
    let Ok(prefix) = std::env::var(SPACES) else {
        return println!("nothing to do, cluster_survives_network_partitions runs it in its namespaces");
    };
    let spaces = NetworkNamespaces { prefix };
    let mut deployment = Deployment::planned(MEMBERS);
    start_in(&spaces, &mut deployment);
    deployment.leader_above(0).await;
    let soak = SoakHarness {
        deployment,
        recorder: Arc::new(Recorder::new(MEMBERS)),
    };
    let load = SoakLoad::begin(&soak.deployment.urls, &soak.recorder);
    let mut rng = new_rng();
    let end = Instant::now() + Duration::from_secs(seconds());
    while Instant::now() < end {
        let begun = soak.recorder.now_us();
        let what = cut(&spaces, &mut rng).await;
        soak.deployment.leader_above(0).await;
        soak.recorder.disturbed(begun, what);
    }
    soak.finish(load).await;
}

/// Starts each member in its own network namespace.
fn start_in(spaces: &NetworkNamespaces, deployment: &mut Deployment) {
    let moved = |url: &str, ordinal: usize| url.replace("127.0.0.1", &address(ordinal));
    let urls: Vec<(String, String)> = deployment
        .cluster
        .members()
        .iter()
        .enumerate()
        .flat_map(|(ordinal, member)| {
            [&member.client_url, &member.peer_url].map(|url| (url.clone(), moved(url, ordinal)))
        })
        .collect();
    deployment.urls = urls.iter().step_by(2).map(|(_, to)| to.clone()).collect();
    for ordinal in 0..MEMBERS {
        let planned = deployment.cluster.command(ordinal);
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &spaces.of_member(ordinal)]);
        command.arg(planned.get_program());
        for argument in planned.get_args() {
            let mut text = argument.to_str().unwrap().to_owned();
            for (from, to) in &urls {
                text = text.replace(from, to);
            }
            command.arg(text);
        }
        deployment.cluster.start_as(ordinal, command).unwrap();
    }
}

/// Partitions a member fully, in one direction or from one peer, then heals the partition.
async fn cut(spaces: &NetworkNamespaces, rng: &mut TestRng) -> String {
    let member = rng.below(MEMBERS as u64) as usize;
    let other = (member + 1) % MEMBERS;
    match rng.below(4) {
        0 => {
            let link = |state: &str| ip(&spaces.hub(), &format!("link set v{member} {state}")).unwrap();
            link("down");
            nap(rng, CUT_MS_MAX).await;
            link("up");
            nap(rng, CUT_MS_MAX).await;
            format!("member {member} cut off")
        }
        1 => {
            let silenced: Vec<(usize, usize)> = others(member).map(|other| (member, other)).collect();
            silence(spaces, &silenced, rng).await;
            format!("member {member} not heard by its peers")
        }
        2 => {
            let silenced: Vec<(usize, usize)> = others(member).map(|other| (other, member)).collect();
            silence(spaces, &silenced, rng).await;
            format!("member {member} does not hear its peers")
        }
        _ => {
            silence(spaces, &[(member, other), (other, member)], rng).await;
            format!("members {member} and {other} cut off from each other")
        }
    }
}

fn others(member: usize) -> impl Iterator<Item = usize> {
    (0..MEMBERS).filter(move |other| *other != member)
}

/// Temporarily drops all packets for each (sender, receiver) pair.
async fn silence(spaces: &NetworkNamespaces, pairs: &[(usize, usize)], rng: &mut TestRng) {
    let routes = |what: &str| {
        for (from, to) in pairs {
            let route = format!("route {what} blackhole {}/32", address(*to));
            ip(&spaces.of_member(*from), &route).unwrap();
        }
    };
    routes("add");
    nap(rng, CUT_MS_MAX).await;
    routes("del");
    nap(rng, CUT_MS_MAX).await;
}
