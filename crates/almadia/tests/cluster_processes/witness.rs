//! Tests what an operator sees of a pair with a witness.

use crate::deployment::Deployment;
use crate::metrics::fetch_or_error;

/// Starts a one-member cluster, and returns it with its URL as a witness.
pub async fn start_witness() -> (Deployment, String) {
    let mut witness = Deployment::planned(1);
    witness.cluster.start_all().unwrap();
    witness.all_serve().await;
    let url = format!("{}/site", witness.urls[0].replace("http:", "etcd:"));
    (witness, url)
}

/// Repeats a command until its output has all `parts`.
async fn prints(deployment: &Deployment, line: &str, parts: &[&str]) -> String {
    let run = || {
        let output = deployment.almadia(&Vec::from_iter(line.split(' ')));
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    deployment.until_contains(parts, run).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_report_each_state_and_the_awaited_member() {
    let (witness, url) = start_witness().await;
    prints(&witness, &format!("witness check {url}"), &["passed"]).await;
    let mut pair = Deployment::planned_with(2, &["--witness", &url]);
    pair.cluster.start_all().unwrap();
    prints(
        &pair,
        "status -o json",
        &[r#""state":"protected""#, r#""failure_tolerance":1"#],
    )
    .await;
    prints(&pair, "status", &["witness: protected\n", "failure tolerance: 1"]).await;

    for name in ["almadia-0", "almadia-1"] {
        let line = format!("doctor --can-stop {name}");
        prints(
            &pair,
            &line,
            &["the pair needs 1 of 2 voters", "the pair is protected"],
        )
        .await;
    }

    // Only a follower can be killed at any time: on a slow machine, the leader may have just taken over.
    let survivor = pair.leader_above(0).await.ordinal;
    let stale = 1 - survivor;
    pair.cluster.kill(&[stale]);
    prints(
        &pair,
        "status",
        &[
            &format!("witness: degraded: only almadia-{survivor}"),
            "failure tolerance: 0",
        ],
    )
    .await;

    pair.cluster.kill(&[survivor]);
    pair.cluster.start(stale).unwrap();
    let waiting = &format!("waiting for almadia-{survivor}");
    pair.says(stale, waiting).await;
    pair.until_contains(&["503", waiting], || fetch_or_error(&pair.urls[stale], "/readyz"))
        .await;
    for line in ["status", "doctor", "put a b", "health", "status --user a:b"] {
        prints(&pair, &format!("{line} --timeout 1s"), &[waiting]).await;
    }
}
