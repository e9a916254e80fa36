//! Tests the admin requests that isolate, heal and kill members.

use crate::deployment::{Deployment, PATIENCE, STABLE_LEADER, almadia_at, succeeded};
use almadia_testbed::remote::{Leader, Statuses, agreed_leader};
use serde_json::Value;
use std::os::unix::process::ExitStatusExt;

const FLAG: &str = "--enable-fault-injection";

async fn of_three() -> (Deployment, Leader) {
    Deployment::of_three_with(&[FLAG]).await
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// An isolated leader keeps serving stale reads while a new leader is elected, and rejoins as a follower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_is_isolated_and_healed() {
    let (deployment, leader) = of_three().await;
    succeeded(&deployment.almadia(&["put", "k", "before"]));
    deployment.caught_up().await;
    let name = format!("almadia-{}", leader.ordinal);
    let one = &deployment.urls[leader.ordinal..=leader.ordinal];
    let cut = succeeded(&almadia_at(one, &["fault", "isolate", &name]));
    assert!(cut.contains("all"), "{cut}");
    let others = |statuses: &Statuses| {
        agreed_leader(statuses).filter(|now| now.term > leader.term && now.ordinal != leader.ordinal)
    };
    let next = deployment.wait("another leader", others).await;
    let staying = &deployment.urls[next.ordinal..=next.ordinal];
    succeeded(&almadia_at(staying, &["put", "k", "after"]));
    // Its client port still serves the data from before the isolation.
    let stale = almadia_at(one, &["get", "k", "--serializable"]);
    assert_eq!(succeeded(&stale), "before\n");
    let fresh = almadia_at(one, &["get", "k", "--timeout", "1s"]);
    assert!(!fresh.status.success(), "a linearizable read without a majority");
    let status = json(&succeeded(&almadia_at(
        staying,
        &["fault", "status", "-o", "json"],
    )));
    let members = status["members"].as_array().unwrap();
    assert!(members.iter().all(|member| member["enabled"] == true), "{status}");
    let cut: Vec<&Value> = members
        .iter()
        .filter(|member| member["cut_off_from"] == "all")
        .map(|member| &member["name"])
        .collect();
    assert_eq!(cut, [&Value::from(name.as_str())], "{status}");
    let seen = almadia_at(one, &["status"]);
    let seen = String::from_utf8_lossy(&seen.stdout).into_owned();
    assert!(seen.contains("cut off from peers by fault injection"), "{seen}");
    succeeded(&almadia_at(one, &["fault", "heal"]));
    deployment.caught_up().await;
    assert_eq!(succeeded(&almadia_at(one, &["get", "k"])), "after\n");
    deployment
        .says(leader.ordinal, "FAULT INJECTION IS ENABLED")
        .await;
}

/// A partition between the two followers must affect neither leadership nor replication, and must expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_partition_heals_after_timeout() {
    let (deployment, leader) = Deployment::of_three_with(&[FLAG, STABLE_LEADER]).await;
    let (follower, third) = ((leader.ordinal + 1) % 3, (leader.ordinal + 2) % 3);
    let (from, to) = (follower.to_string(), third.to_string());
    let isolate = |time| {
        let words = [
            "fault", "isolate", &from, "--from", &to, "--for", time, "-o", "json",
        ];
        json(&succeeded(&deployment.almadia(&words)))
    };
    // Longer than any wait of this test, so that the write passes during the isolation.
    let cut = isolate("5m");
    assert_eq!(
        cut["members"][0]["cut_off_from"],
        format!("almadia-{third}"),
        "{cut}"
    );
    // The leader still reaches both, so clients see no change.
    succeeded(&deployment.almadia(&["put", "k", "v"]));
    deployment.caught_up().await;
    assert_eq!(deployment.leader_above(0).await, leader);
    isolate("500ms");
    deployment
        .says(follower, "peer connections are allowed again")
        .await;
    let status = json(&succeeded(
        &deployment.almadia(&["fault", "status", "-o", "json"]),
    ));
    let members = status["members"].as_array().unwrap();
    assert!(
        members.iter().all(|member| member["cut_off_from"] == ""),
        "{status}"
    );
}

/// The process must die immediately from a signal, and the other members must continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_request_kills_leader() {
    let (mut deployment, leader) = of_three().await;
    let ordinal = leader.ordinal.to_string();
    // The response may be lost with the process.
    let _ = deployment.almadia(&["fault", "crash", &ordinal]);
    deployment.leader_above(leader.term).await;
    let status = deployment.cluster.end_of(leader.ordinal, PATIENCE).await.unwrap();
    assert_eq!(status.signal(), Some(9), "{status}");
    deployment.cluster.start(leader.ordinal).unwrap();
    deployment.caught_up().await;
}

/// The rejection must name the flag, and the error for an unknown member must list the valid members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fault_injection_requires_flag() {
    let (mut deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    for words in [
        &["fault", "isolate", "0"][..],
        &["fault", "heal"],
        &["fault", "crash", "almadia-0"],
    ] {
        let output = deployment.almadia(words);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            !output.status.success() && text.contains(FLAG),
            "{words:?}: {text}"
        );
    }
    let status = json(&succeeded(
        &deployment.almadia(&["fault", "status", "-o", "json"]),
    ));
    assert_eq!(status["members"][0]["enabled"], false, "{status}");
    let stranger = deployment.almadia(&["fault", "isolate", "7"]);
    let complaint = String::from_utf8_lossy(&stranger.stderr).into_owned();
    assert!(complaint.contains("member '7' not found"), "{complaint}");
    assert_eq!(deployment.leader_above(0).await, leader);
    assert!((0..3).all(|ordinal| deployment.cluster.is_running(ordinal)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fault_injection_requires_root_when_auth_is_enabled() {
    let (deployment, leader) = of_three().await;
    for words in [
        &["user", "add", "root:secret"][..],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "ann:secret"],
        &["auth", "enable"],
    ] {
        succeeded(&deployment.almadia(words));
    }
    for words in [
        &["fault", "isolate", "0", "--user", "ann:secret"][..],
        &["fault", "isolate", "0"],
    ] {
        let output = deployment.almadia(words);
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{words:?}: {text}");
        assert!(
            text.contains("permission denied") || text.contains("user name is empty"),
            "{text}"
        );
    }
    let root = ["--user", "root:secret"];
    let ordinal = leader.ordinal.to_string();
    let with_root = |words: &[&str]| deployment.almadia(&[words, &root[..]].concat());
    succeeded(&with_root(&["fault", "isolate", &ordinal]));
    succeeded(&with_root(&["fault", "heal", &ordinal]));
    succeeded(&with_root(&["log", "--compare"]));
    succeeded(&with_root(&["verify", "--only", "T3"]));
}
