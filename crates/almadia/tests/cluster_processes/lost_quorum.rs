//! Tests recovery from a surviving member, as described in docs/operating/disaster-recovery.md.

use crate::deployment::{Deployment, PATIENCE, almadia_at, succeeded};
use crate::self_managed::StatefulSet;

fn start_with(deployment: &mut Deployment, ordinal: usize, flag: &str) {
    let mut command = deployment.cluster.command(ordinal);
    command.arg(flag);
    deployment.cluster.start_as(ordinal, command).unwrap();
}

async fn has(deployment: &Deployment, ordinal: usize, key: &str) -> bool {
    let client = deployment.client(ordinal).await;
    client.get(key).await.unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_survivor_saves_current_snapshot_and_recovers() {
    let (mut deployment, _) = Deployment::of_three().await;
    let revision = deployment.client(0).await.put("last", "v").await.unwrap();
    deployment.caught_up().await;
    let file = deployment.directory().join("saved.db");
    let save = ["snapshot", "save", file.to_str().unwrap()];

    deployment.cluster.kill(&[1, 2]);
    deployment.cluster.stop(0, PATIENCE).unwrap();
    deployment.clear_log(0);
    deployment.cluster.start(0).unwrap();
    deployment.says(0, "this member has no quorum").await;
    let saved = almadia_at(&deployment.urls[..1], &save);
    assert!(!succeeded(&saved).contains("complete"));
    let warning = String::from_utf8_lossy(&saved.stderr);
    assert!(
        warning.contains("warning: the snapshot may be incomplete"),
        "{warning}"
    );
    deployment.says(0, "the snapshot may be incomplete").await;
    let status = succeeded(&deployment.almadia(&["snapshot", "status", save[2], "-o", "json"]));
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["revision"], revision);

    deployment.cluster.kill(&[0]);
    start_with(&mut deployment, 0, "--force-new-cluster");
    deployment
        .lists(0, "a cluster of one", |members| members.len() == 1)
        .await;
    assert!(has(&deployment, 0, "last").await);
    deployment.cluster.start(1).unwrap();
    deployment.says(0, "belongs to another cluster").await;
}

/// As with the Helm chart, the recovery setting is applied to every pod and stays set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn self_managed_cluster_recovers_from_designated_survivor() {
    let mut set = StatefulSet::of(3, 3).await;
    set.deployment.client(1).await.put("last", "v").await.unwrap();
    set.deployment.caught_up().await;
    // Both at once: the cluster would replace a single lost disk by itself.
    set.deployment.cluster.kill(&[0, 2]);
    for ordinal in [0, 2] {
        set.deployment.cluster.wipe(ordinal).unwrap();
        set.deployment.cluster.start(ordinal).unwrap();
    }
    let line = set
        .deployment
        .says_all(1, &["this member has no quorum", "almadia-1@"])
        .await;
    let survivor = &line[line.find("almadia-1@").expect(&line)..];
    let survivor = survivor.split([' ', '"']).next().unwrap();
    let flag = format!("--force-new-cluster-from={survivor}");
    let mut clusters = Vec::new();
    for restarted in [&[1][..], &[0, 1, 2]] {
        set.deployment.cluster.kill(restarted);
        for ordinal in restarted {
            start_with(&mut set.deployment, *ordinal, &flag);
        }
        set.size_is(3).await;
        assert!(has(&set.deployment, 2, "last").await);
        let status = set.deployment.client(1).await.status().await.unwrap();
        clusters.push(format!("almadia-1@{:x}", status.header.unwrap().cluster_id));
    }
    assert!(
        clusters[0] == clusters[1] && clusters[0] != survivor,
        "{clusters:?}"
    );
}
