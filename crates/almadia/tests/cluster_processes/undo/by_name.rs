//! Runs `almadia kube undo` on objects that are written without an API server.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::{UndoFixture, summary};
use crate::deployment::failed;
use serde_json::{Value, json};

const DEPLOYMENT: &str = "/registry/deployments/shop/web";
const SECRET: &str = "/registry/secrets/shop/password";
const OWNED: &str = r#"{"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"Deployment","name":"web","uid":"d"}]}}"#;

fn deployment(spec: u32, status: u32) -> String {
    json!({"metadata": {"uid": "d"}, "spec": spec, "status": status}).to_string()
}

async fn read(site: &UndoFixture, key: &str) -> Value {
    serde_json::from_slice(&site.0.client(0).await.get(key).await.unwrap().unwrap().value).unwrap()
}

fn run_suggested(site: &UndoFixture, lines: &[Value], field: &str, flags: &str) -> Vec<Value> {
    let command = lines.last().unwrap()[field].as_str().unwrap();
    site.json(
        &format!("{} --settle 1ms {flags}", &command["almadia ".len()..]),
        0,
    )
}

/// The last change and the deletion are found without a revision, even after the end of the archive.
#[tokio::test]
async fn undo_finds_revision_by_object_name() {
    let site = UndoFixture::start(&[]).await;
    site.put(SECRET, OWNED).await;
    site.put(DEPLOYMENT, &deployment(1, 1)).await;
    drop(site.follow("/registry/events/").await);
    site.put(DEPLOYMENT, &deployment(2, 1)).await;
    site.put(DEPLOYMENT, &deployment(2, 2)).await;
    let plan = site.json("kube undo deploy/web -n shop --from archive", 0);
    site.put(DEPLOYMENT, &deployment(2, 3)).await;
    let applied = run_suggested(&site, &plan, "apply_command", "");
    assert_eq!(read(&site, DEPLOYMENT).await["spec"], 1);
    run_suggested(&site, &applied, "undo_command", "--yes");
    assert_eq!(read(&site, DEPLOYMENT).await["spec"], 2);

    site.run_all(&[&format!("del {DEPLOYMENT}"), &format!("del {SECRET}")]);
    site.json(
        "kube undo secret/password -n shop --from archive --settle 1ms --yes",
        0,
    );
    let uid = &read(&site, DEPLOYMENT).await["metadata"]["uid"];
    assert_ne!(uid, "d");
    assert_eq!(
        read(&site, SECRET).await["metadata"]["ownerReferences"][0]["uid"],
        *uid
    );
    assert!(site.json("kube undo secret/password --yes", 1).is_empty());
}

/// An object that is deleted again while the command watches is restored again, and reported.
#[tokio::test]
async fn object_deleted_during_undo_is_restored_again() {
    let site = UndoFixture::start(&[]).await;
    site.put(SECRET, OWNED).await;
    let delete = || site.run_all(&[&format!("del {SECRET}")]);
    delete();
    let mut command = site.command("kube undo secret/password -n shop --settle 2m --yes");
    let mut undo = super::BackgroundProcess(
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let mut lines = BufReader::new(undo.0.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("restore"));
    delete();
    assert_eq!(
        lines.next().unwrap(),
        format!("restore  {SECRET} (it was deleted again)")
    );
}

/// An object encrypted with a key that is no longer in use is restored only on request.
#[tokio::test]
async fn object_with_retired_encryption_key_is_not_restored() {
    let site = UndoFixture::start(&[]).await;
    site.put(SECRET, "k8s:enc:aesgcm:v1:old:data").await;
    site.run_all(&[&format!("del {SECRET}")]);
    let undo = "kube undo secret/password -n shop --settle 1ms --yes";
    assert_eq!(site.json(undo, 1)[0]["action"], "fail");
    site.put("/registry/secrets/other/a", "k8s:enc:aesgcm:v1:new:data")
        .await;
    assert_eq!(
        site.json(undo, 1)[0]["reason"],
        "its encryption key aesgcm:v1:old is no longer in use"
    );
    let lines = site.json(&format!("{undo} --assume-readable aesgcm:v1:old"), 0);
    assert_eq!(summary(&lines, &["restored"]), json!([1]));
}

/// The release returns as it was before Helm marked its last record, even if that record is encrypted.
#[tokio::test]
async fn uninstalled_release_comes_back() {
    let site = UndoFixture::start(&[]).await;
    let annotations = json!({"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"});
    let member = json!({"metadata": {"annotations": annotations}}).to_string();
    let undo = "kube undo release/web -n shop --assume-readable aesgcm:v1:key --settle 1ms";
    for (prefix, last) in [("", 10), ("k8s:enc:aesgcm:v1:key:", 2)] {
        let name = |number| format!("sh.helm.release.v1.web.v{number}");
        let key = |number| format!("/registry/secrets/shop/{}", name(number));
        let record = |number, status| {
            format!(
                "{prefix}{}",
                json!({"metadata": {"name": name(number), "labels": {"status": status}}})
            )
        };
        site.put("/registry/roles/other/web", &member).await;
        for (number, status) in [
            (last - 1, "superseded"),
            (last, "pending-upgrade"),
            (last, "deployed"),
        ] {
            site.put(&key(number), &record(number, status)).await;
        }
        assert!(failed(&site.run(undo)).contains("helm rollback"));
        let installed = site.put(&key(last), &record(last, "uninstalling")).await - 1;
        site.run_all(&["del /registry/roles/ --prefix", "del /registry/secrets/ --prefix"]);
        let lines = site.json(&format!("{undo} --yes"), 0);
        assert_eq!(
            summary(&lines, &["restored", "to_revision", "undo_command"]),
            json!([3, installed, "helm uninstall web -n shop"])
        );
        site.put(&key(last + 1), &record(last + 1, "deployed")).await;
        assert!(failed(&site.run(&format!("{undo} --to-revision {installed}"))).contains("upgraded after"));
        site.run_all(&["del /registry/ --prefix"]);
    }
}
