//! Runs a member with more data than its memory budget.

use crate::deployment::{Deployment, succeeded};
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use std::time::Duration;

fn value(number: usize) -> String {
    format!("{number:04}").repeat(25_000)
}

/// Returns a stopped member with 30 MB of values and a budget of 2 MiB.
async fn filled() -> Deployment {
    let mut deployment = Deployment::planned_with(1, &["--memory-budget-bytes=2MiB"]);
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;

    let client = deployment.client(0).await;
    for number in 0..300 {
        client
            .put(&format!("key/{number:04}"), &value(number))
            .await
            .unwrap();
    }
    // The backup makes a checkpoint, so that the next start has evicted what does not fit.
    let backup = deployment.directory().join("backup");
    succeeded(&deployment.almadia(&["snapshot", "save", backup.to_str().unwrap()]));
    deployment.cluster.kill_all();
    deployment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_serves_data_larger_than_budget_and_reports_limits() {
    let mut deployment = filled().await;
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;
    let mut kv = KvClient::new(deployment.client(0).await.channel());
    let all = RangeRequest {
        key: "key/".into(),
        range_end: "key0".into(),
        ..RangeRequest::default()
    };
    let delete = DeleteRangeRequest {
        key: all.key.clone(),
        range_end: all.range_end.clone(),
        prev_kv: true,
    };
    for refusal in [
        kv.range(all.clone()).await.unwrap_err(),
        kv.delete_range(delete).await.unwrap_err(),
    ] {
        assert!(refusal.message().contains("paginate with a limit"), "{refusal}");
    }
    let keys = kv
        .range(RangeRequest {
            keys_only: true,
            ..all.clone()
        })
        .await
        .unwrap();
    assert_eq!(keys.into_inner().kvs.len(), 300);
    let (mut stream, mut pairs) = (kv.range_stream(all).await.unwrap().into_inner(), Vec::new());
    while let Some(chunk) = stream.message().await.unwrap() {
        pairs.extend(chunk.range_response.unwrap().kvs);
    }
    assert!(pairs.into_iter().map(|pair| pair.value).eq((0..300).map(value)));

    succeeded(&deployment.almadia(&[
        "bench",
        "get",
        "--keys=7000",
        "--clients=1",
        "--rounds=1",
        "--duration=1s",
    ]));
    let everything = DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: false,
    };
    assert_eq!(
        kv.delete_range(everything).await.unwrap().into_inner().deleted,
        7300
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_over_budget_is_compacted_and_writes_continue() {
    let mut deployment = Deployment::planned_with(1, &["--memory-budget-bytes=2000"]);
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;
    let client = deployment.client(0).await;
    // The index of so many versions takes twice the budget. Puts are refused while they outrun the compactor.
    let written = async {
        for _ in 0..600 {
            while client.put("key", "value").await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(90), written)
        .await
        .unwrap();
    deployment.says(0, "completed automatic compaction").await;
    assert!(
        client
            .contents_at("key", 2)
            .await
            .is_err_and(|error| error.contains("compacted"))
    );
}

/// Follows the log's advice. With a retention, the member compacts by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_over_budget_starts_and_accepts_puts_after_deletion_and_compaction() {
    for retention in ["0", "1h"] {
        let flag = format!("--auto-compaction-retention={retention}");
        let mut deployment = Deployment::planned_with(1, &[&flag]);
        deployment.cluster.start_all().unwrap();
        deployment.leader_above(0).await;
        let (client, mut revision) = (deployment.client(0).await, 0);
        for number in 0..3 {
            revision = client.put(&format!("key/{}", value(number)), "").await.unwrap();
        }
        let backup = deployment.directory().join("backup");
        succeeded(&deployment.almadia(&["snapshot", "save", backup.to_str().unwrap()]));
        deployment.cluster.kill_all();

        let mut smaller = deployment.cluster.command(0);
        smaller.arg("--memory-budget-bytes=200000");
        deployment.cluster.start_as(0, smaller).unwrap();
        deployment.leader_above(0).await;
        deployment
            .says(0, "the key index exceeds the memory budget")
            .await;
        deployment.says(0, "then compact to the current revision").await;
        let client = deployment.client(0).await;
        client.put("new", "").await.unwrap_err();

        succeeded(&deployment.almadia(&["del", "key/", "--prefix"]));
        if retention == "0" {
            succeeded(&deployment.almadia(&["compact", &(revision + 1).to_string()]));
        }
        deployment.says(0, "memory usage is below the limit again").await;
        client.put("new", "").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_small_budget_shortens_purge_delay() {
    for (flag, delay) in [
        ("--memory-budget-bytes=64MiB", "after 0 ms"),
        ("--memory-budget-bytes=128MiB", "after 10 ms"),
        ("--memory-budget-bytes=1GiB", "after 1000 ms"),
    ] {
        let mut deployment = Deployment::planned_with(1, &[flag, "--log-level=debug"]);
        deployment.cluster.start_all().unwrap();
        deployment.says_all(0, &["returns freed memory", delay]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_delay_from_environment_overrides_budget() {
    let mut deployment = Deployment::planned_with(1, &["--memory-budget-bytes=64MiB", "--log-level=debug"]);
    let mut member = deployment.cluster.command(0);
    member.env("MIMALLOC_PURGE_DELAY", "25");
    deployment.cluster.start_as(0, member).unwrap();
    deployment.says(0, "returns freed memory after 25 ms").await;
}
