//! Tests migration between two clusters, one of which stands in for etcd.
//!
//! `scripts/interop/move.sh` tests against a real etcd and injects faults.

use crate::deployment::{Deployment, failed, succeeded};

async fn started(members: usize) -> Deployment {
    let mut deployment = Deployment::planned_with(members, &[]);
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;
    deployment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_over_moves_history_users_and_writes() {
    let (old, new) = (started(1).await, started(1).await);
    let as_root = |side: &Deployment, line: &str| {
        side.almadia(
            &line
                .split(' ')
                .chain(["--user=root:pw", "--timeout=30s"])
                .collect::<Vec<_>>(),
        )
    };
    for line in [
        "put k first",
        "put k second",
        "user add root:pw",
        "user grant-role root root",
        "auth enable",
    ] {
        succeeded(&as_root(&old, line));
    }
    let migrate = format!(
        "migrate --cut-over --from {}",
        old.cluster.client_urls().join(",")
    );
    assert_eq!(as_root(&old, &migrate).status.code(), Some(2), "into itself");
    let report: serde_json::Value = succeeded(&as_root(&new, &format!("{migrate} -o json")))
        .parse()
        .unwrap();
    assert!(
        report["cut_over"] == true && report["revision"] == 3 && report["keys"] == 1,
        "{report}"
    );
    assert!(succeeded(&as_root(&new, &migrate)).contains("has already completed"));

    assert!(succeeded(&as_root(&new, "get k --rev 2")).contains("first"));
    assert!(failed(&new.almadia(&["get", "k"])).contains("user name is empty"));
    assert!(failed(&as_root(&old, "del k")).contains("corrupt cluster"));
    succeeded(&as_root(&new, "del k"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_over_from_unused_cluster_is_refused() {
    let (old, new) = (started(1).await, started(1).await);
    let from = old.cluster.client_urls().join(",");
    let refused = new.almadia(&["migrate", "--cut-over", "--timeout=30s", "--from", &from]);
    assert!(failed(&refused).contains("is empty"));
    for side in [old, new] {
        succeeded(&side.almadia(&["put", "k", "v", "--timeout=30s"]));
    }
}

/// The keys differ before, between and after those of the target, and the source has a later change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_names_differing_keys_at_revision_of_target() {
    let (old, new) = (started(1).await, started(1).await);
    let from = old.cluster.client_urls().join(",");
    let verify = || new.almadia(&["migrate", "--verify", "-o=json", "--timeout=30s", "--from", &from]);
    let put = async |side: &Deployment, pairs: &str| {
        for (key, value) in pairs.split(' ').filter_map(|pair| pair.split_once('=')) {
            side.client(0).await.put(key, value).await.unwrap();
        }
    };
    put(&old, "same=1 value=1 a=1 z=1 same=2").await;
    assert!(failed(&verify()).contains("nothing is copied yet"));
    let error = released_verify(&from, &new.cluster.client_urls().join(","));
    assert!(error.contains("nothing is copied yet"), "{error}");
    put(&new, "same=1 value=2 extra=1 extra=2").await;
    let output = verify();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        report["different_keys"],
        serde_json::json!(["a", "extra", "value", "z"])
    );
    assert!(
        report["lag_revisions"] == 1 && output.status.code() == Some(1),
        "{report}"
    );
    put(&new, "a=1 z=1").await;
    assert!(failed(&verify()).contains("is not a copy"));
}

/// Returns the error of the released entry point. With `--cut-over`, an adapter that migrated would succeed.
fn released_verify(from: &str, to: &str) -> String {
    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        global: almadia_client::global::GlobalOptions,
        #[command(flatten)]
        migrate: almadia_client::migrate::MigrateArguments,
    }
    let line: CommandLine =
        clap::Parser::parse_from(["migrate", "--cut-over", "--from", from, "--endpoints", to]);
    let verify = move || almadia_cli::verify_migration(&line.migrate, &line.global, Box::new(|| Ok(None)));
    std::thread::spawn(verify)
        .join()
        .unwrap()
        .unwrap_err()
        .to_string()
}
