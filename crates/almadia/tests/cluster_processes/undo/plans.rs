//! Checks what a plan shows, and that it outlasts a compaction.

use super::{UndoFixture, summary};
use crate::deployment::{failed, succeeded};
use serde_json::json;

const SECRET: &str = "/registry/secrets/shop/db";

fn secret(manager: &str, team: &str, password: &str) -> String {
    let metadata = json!({"uid": "s", "labels": {"team": team}, "managedFields": [{"manager": manager}]});
    json!({"kind": "Secret", "metadata": metadata, "data": {"password": password}}).to_string()
}

async fn start() -> UndoFixture {
    let site = UndoFixture::start(&[]).await;
    site.put("/registry/namespaces/shop", r#"{"metadata":{"uid":"n"}}"#)
        .await;
    site
}

#[tokio::test]
async fn plan_shows_diff_manager_and_recent_changes_but_no_secret() {
    let site = start().await;
    let good = site.put(SECRET, &secret("helm", "a", "hunter1")).await;
    site.put(SECRET, &secret("kubectl-edit", "a", "hunter2")).await;
    site.put(SECRET, &secret("rotator", "b", "hunter3")).await;
    let undo = "kube undo secret/db -n shop --full";
    let [text, lines] = ["", "-o json"].map(|flag| succeeded(&site.run(&format!("{undo} {flag}"))));
    for part in [
        "(undoes changes by field manager rotator)",
        "+     team: a",
        "password: (hidden, changed)",
        &format!("  --to-revision {good} "),
        ".data.password by field manager kubectl-edit",
    ] {
        assert!(text.contains(part) && !lines.contains(part), "{part}: {text}");
    }
    assert!(!(text + &lines).contains("hunter"));
}

/// A new status is no conflict, but new content is, although the history no longer shows either.
#[tokio::test]
async fn shown_plan_for_object_survives_compaction() {
    let site = start().await;
    let (undo, bad) = (
        "kube undo secret/db -n shop --settle 1ms",
        secret("m", "a", "bad"),
    );
    for (later, code, expected) in [
        (bad.replacen('{', r#"{"status":1,"#, 1), 0, "good"),
        (secret("m", "a", "theirs"), 1, "theirs"),
    ] {
        site.put(SECRET, &secret("m", "a", "good")).await;
        site.put(SECRET, &bad).await;
        site.run_all(&[undo]);
        site.put(SECRET, &later).await;
        site.compact().await;
        site.json(&format!("{undo} --yes"), code);
        assert!(succeeded(&site.run(&format!("get {SECRET}"))).contains(expected));
    }
}

#[tokio::test]
async fn printed_command_survives_compaction_and_removes_saved_values() {
    let site = start().await;
    site.put("/app/a", "1").await;
    let revision = site.put(SECRET, &secret("m", "a", "good")).await;
    site.run_all(&["del / --prefix"]);
    let plan = site.json(
        &format!("undo --prefix / --to-revision {revision} --settle 1ms"),
        0,
    );
    site.compact().await;
    let command = plan.last().unwrap()["apply_command"].as_str().unwrap();
    assert_eq!(
        summary(&site.json(&command["almadia ".len()..], 0), &["restored"]),
        json!([3])
    );
    assert_eq!(site.contents().await, "a=1");
    assert_eq!(
        site.0
            .directory()
            .join("almadia/undo")
            .read_dir()
            .unwrap()
            .count(),
        0
    );
}

#[tokio::test]
async fn overrides_in_api_server_pod_refuse_plan_unless_harmless() {
    let site = start().await;
    site.run_all(&["del /registry/namespaces/shop"]);
    let pod = |moved| {
        let flag = format!("--etcd-servers-overrides=/events#a;b,{moved}#a");
        json!({"metadata": {}, "spec": {"containers": [{"command": [flag]}]}}).to_string()
    };
    let key = "/registry/pods/kube-system/kube-apiserver-a";
    site.put(key, &pod("coordination.k8s.io/leases")).await;
    site.run_all(&["kube undo ns/shop"]);
    site.put(key, &pod("/secrets")).await;
    assert!(failed(&site.run("kube undo ns/shop")).contains("keep secrets in another store"));
    site.run_all(&["kube undo ns/shop --allow-partial"]);
}

#[tokio::test]
async fn resumed_undo_says_that_compaction_limits_its_reversal() {
    let site = start().await;
    site.put("/app/a", "1").await;
    let revision = site.put("/app/b", "1").await;
    site.run_all(&["del /app/ --prefix"]);
    let plan = site.json(&format!("undo --prefix /app/ --to-revision {revision}"), 0);
    site.compact().await;
    // The write of a run that was killed.
    site.put("/app/a", "1").await;
    let command = plan.last().unwrap()["apply_command"].as_str().unwrap();
    let text = succeeded(&site.run(&command["almadia ".len()..]));
    assert!(text.contains("may leave out writes of an earlier run"), "{text}");
}

#[tokio::test]
async fn reverse_command_covers_every_run_despite_compaction() {
    let site = UndoFixture::start(&["--max-txn-ops=3"]).await;
    for key in ["a", "b", "c", "d"] {
        site.put(&format!("/app/{key}"), "1").await;
    }
    let _follower = site.follow("/none").await;
    site.run_all(&["del /app/ --prefix", "quota set /app/ --keys 2"]);
    let undo = "undo --prefix /app/ --to-revision 5 --from archive --yes";
    site.json(undo, 1);
    site.until_archived("/app/b", "put").await;
    site.run_all(&["quota delete /app/", "compact 7"]);
    let lines = site.json(undo, 0);
    site.until_archived("/app/d", "put").await;
    let command = lines.last().unwrap()["undo_command"].as_str().unwrap();
    site.json(
        &format!("{} --from archive --yes", &command["almadia ".len()..]),
        0,
    );
    assert_eq!(site.contents().await, "");
}
