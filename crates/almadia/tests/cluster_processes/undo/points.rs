//! Checks the point that an undo chooses, and the reach that commands report.

use super::UndoFixture;
use crate::deployment::{failed, succeeded};

#[tokio::test]
async fn key_goes_back_before_its_last_change() {
    let site = UndoFixture::start(&[]).await;
    let _follower = site.follow("/none").await;
    site.run_all(&["put /app/a 1", "put /app/a 2", "put /app/b 1"]);
    for mistake in ["put /app/a 3", "del /app/a"] {
        for undo in ["undo /app/a", "undo /app/a --from archive"] {
            site.run_all(&[mistake, "put /app/b 2", undo, &format!("{undo} --yes")]);
            assert_eq!(site.contents().await, "a=2 b=2", "{mistake}, {undo}");
        }
    }
    let revision = site.put("/app/a", "bad").await;
    site.until_archived("/app/a", "3 B").await;
    site.run_all(&[&format!("compact {revision}")]);
    assert!(failed(&site.run("undo /app/a --yes")).contains("--from"));
    site.run_all(&[
        "undo /app/a --from archive --yes",
        "put /app/c 1",
        "undo /app/c --yes",
    ]);
    assert_eq!(site.contents().await, "a=2 b=2 c=1");
    assert_eq!(site.run("undo --prefix /app/").status.code(), Some(2));
}

#[tokio::test]
async fn age_before_the_first_write_means_the_empty_store() {
    let site = UndoFixture::start(&[]).await;
    site.run_all(&["put /app/a 1", "put /app/a 2", "put /gone 1", "del /gone"]);
    let undo = "undo --prefix /app/ --to-time 1d --yes";
    for (line, advice) in [
        (undo, "--to-revision 2"),
        ("undo /gone --to-time 1d", "--to-revision 4"),
    ] {
        let text = succeeded(&site.run(line));
        assert!(text.contains("is younger") && text.contains(advice), "{text}");
    }
    failed(&site.run(&format!("{undo} --delete-created")));
    site.compact().await;
    failed(&site.run(undo));
    assert_eq!(site.contents().await, "a=2");
}

#[tokio::test]
async fn plans_and_empty_results_say_how_far_back_the_history_reaches() {
    let site = UndoFixture::start(&[]).await;
    site.put("/app/a", "1").await;
    let _follower = site.follow("/none").await;
    site.put("/app/a", "2").await;
    site.until_archived("/app/a", "version 2").await;
    site.run_all(&["snapshot save own.db", "snapshot save etcd.db --format etcd"]);
    for (from, reach) in [
        ("", "Z (revision 1)"),
        ("--from archive", "Z (revision 2)"),
        ("--from own.db", "Z (revision 1)"),
        ("--from etcd.db", "revision 1 (no time is recorded"),
    ] {
        for line in ["undo /app/a", "undo /typo", "history /typo", "kube deleted"]
            .into_iter()
            .chain(["kube undo cm/a", "kube get cm/a", "kube history cm/a"])
        {
            let text = format!("{:?}", site.run(&format!("{line} {from}")));
            let rest = text.split_once("reaches back to ").unwrap_or_default().1;
            assert!(rest.contains(reach), "{line} {from}: {text}");
        }
    }
    assert!(!succeeded(&site.run("undo /app/a -o json")).contains("reaches"));
}
