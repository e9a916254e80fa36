//! Runs `quota`, `du` and `top` against real members, across a restart.

use crate::deployment::{Deployment, STABLE_LEADER, failed, succeeded};
use crate::metrics::wait_for_value;
use serde_json::{Value, json};

fn run(deployment: &Deployment, line: &str) -> Value {
    let words = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
    serde_json::from_str(&succeeded(&deployment.almadia(&words))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefix_quota_is_enforced_and_usage_is_reported() {
    let mut deployment = Deployment::planned_with(1, &[STABLE_LEADER, "--initial-quota-preset=kubernetes"]);
    deployment.cluster.start_all().unwrap();
    deployment.all_serve().await;
    let events = "almadia_quota_limit_bytes{prefix=\"/registry/events/\"} ";
    wait_for_value(&deployment, 0, events, f64::from(512 << 20)).await;
    let preset = run(&deployment, "quota list");
    assert_eq!(run(&deployment, "quota preset kubernetes"), preset);
    run(&deployment, "quota delete /registry/events/");

    run(&deployment, "quota set /a/ --keys 1 --priority low");
    let merged = run(&deployment, "quota set /a/ --bytes 1KiB --priority none");
    let quota = &merged["quotas"][0];
    assert_eq!(
        json!([quota["keys"], quota["bytes"], quota["priority"]]),
        json!([1, 1024, null])
    );
    run(&deployment, "put /a/x/1 value");
    let before = run(&deployment, "quota list");

    deployment.cluster.kill_all();
    deployment.cluster.start_all().unwrap();
    deployment.all_serve().await;
    assert_eq!(run(&deployment, "quota list"), before);
    let usage = run(&deployment, "du --depth 2");
    let expected = json!({ "prefix": "/a/x/", "keys": 1, "live_bytes": 11, "history_bytes": 0 });
    assert_eq!(usage["prefixes"][1], expected);
    // The write must be within the last seconds, which a busy machine may miss.
    let is_named = || {
        let error = failed(&deployment.almadia(&["put", "/a/x/2", "value"]));
        assert!(error.contains("quota exceeded for prefix \"/a/\""), "{error}");
        let top = run(&deployment, "top --sort rejected");
        (top["prefixes"][0]["prefix"] == "/a/x/")
            .then_some(())
            .ok_or_else(|| top.to_string())
    };
    deployment.until(is_named).await;

    run(&deployment, "put /c/k v");
    run(&deployment, "quota set /c/ --bytes 1");
    let grow = |step: usize| deployment.almadia(&["put", "/c/k", &"v".repeat(step * 4096)]);
    for step in 1..=16 {
        succeeded(&grow(step));
    }
    assert!(failed(&grow(17)).contains("quota exceeded"));
    run(&deployment, "quota set /c/ --bytes 1");
    succeeded(&grow(17));

    let file = deployment.directory().join("quotas.yaml");
    std::fs::write(&file, "[{prefix: /b/, keys: 5}]").unwrap();
    succeeded(&deployment.almadia(&["quota", "apply", file.to_str().unwrap(), "--prune"]));
    assert_eq!(
        run(&deployment, "quota list")["quotas"].as_array().unwrap().len(),
        1
    );
    run(&deployment, "put /a/x/2 value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_keep_all_changes_of_a_setting() {
    let mut deployment = Deployment::planned_with(1, &[STABLE_LEADER]);
    deployment.cluster.start_all().unwrap();
    deployment.all_serve().await;
    for round in 1..=8 {
        let lines = [
            format!("quota set /a/ --keys {round}"),
            format!("quota set /a/ --bytes {round}"),
            format!("retention set --disk-percent {round}"),
            format!("retention set --duration {round}h"),
        ];
        std::thread::scope(|scope| {
            for line in &lines {
                scope.spawn(|| run(&deployment, line));
            }
        });
        let (quota, policy) = (
            &run(&deployment, "quota list")["quotas"][0],
            run(&deployment, "retention status"),
        );
        assert_eq!(
            json!([
                quota["keys"],
                quota["bytes"],
                policy["disk_percent"],
                policy["duration_ms"]
            ]),
            json!([round, round, round, round * 3_600_000])
        );
    }
}
