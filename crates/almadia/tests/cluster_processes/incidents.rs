//! Tests what the client commands report while members are down or have lost their data.

use crate::deployment::{Deployment, almadia_at, succeeded};

fn status(deployment: &Deployment) -> String {
    String::from_utf8(deployment.almadia(&["status", "--cluster"]).stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_first_endpoint_is_skipped_and_printed_remedy_works() {
    let (mut deployment, _) = Deployment::of_three().await;
    deployment.all_serve().await;
    deployment.cluster.kill(&[0]);
    std::fs::remove_dir_all(&deployment.cluster.members()[0].data_dir).unwrap();
    deployment.cluster.start(0).unwrap();
    deployment
        .says(0, "'almadia member add almadia-0 --peer-urls http")
        .await;
    deployment
        .says(1, "peer has started with an empty data directory")
        .await;
    let parts = [
        "If the data is lost, replace the member: run",
        "its lag is unknown",
        "failure tolerance: 0",
        "last election: won by almadia-",
    ];
    let text = deployment.until_contains(&parts, || status(&deployment)).await;
    let remedy = text.lines().find(|line| line.contains(parts[0])).unwrap();
    for command in remedy
        .split('\'')
        .filter_map(|part| part.strip_prefix("almadia "))
    {
        succeeded(&deployment.almadia(&Vec::from_iter(command.split(' ').chain(["--timeout=60s"]))));
    }
    deployment.all_serve().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_before_bootstrap_fails_with_reason_and_known_outcome() {
    let mut deployment = Deployment::planned(3);
    deployment.cluster.start(0).unwrap();
    let put = || {
        let output = deployment.almadia(&["put", "k", "v"]);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    deployment
        .until_contains(&["waiting to bootstrap", "nothing was changed"], put)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_without_quorum_explains_failed_login() {
    let (mut deployment, _) = Deployment::of_three_with(&["--bcrypt-cost=4"]).await;
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        succeeded(&deployment.almadia(&Vec::from_iter(line.split(' ').chain(["--timeout=60s"]))));
    }
    let read = ["get", "--prefix", "k", "--user=root:pw", "--timeout=60s"];
    succeeded(&almadia_at(&deployment.urls[..1], &read));
    deployment.cluster.kill(&[1, 2]);
    let status = || {
        let output = deployment.almadia(&["status", "--cluster", "--user=root:pw", "--timeout=2s"]);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    deployment
        .until_contains(&["login needs a quorum", "no leader"], status)
        .await;
}
