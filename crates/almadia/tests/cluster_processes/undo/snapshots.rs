//! Tests `--from` with snapshot files of both formats, and with the location of `backup create`.

use super::*;

const FILES: [&str; 3] = ["own.db", "etcd.db", "converted.db"];

/// Saves [`FILES`] and a backup in `series` at revision 8, compacted at 4.
async fn saved() -> UndoFixture {
    let site = UndoFixture::start(&[]).await;
    site.run_all(&[
        "put /app/a 1",
        "put /app/b 1",
        "put /other//deep/key 1",
        "compact 4",
        "put /app/a 2",
        "put /app/sub/c 1",
        "put /app/sub/d 1",
        "del /app/sub/ --prefix",
        "snapshot save own.db",
        "snapshot save etcd.db --format etcd",
        "backup create series",
        "backup restore series --etcd-snapshot converted.db",
    ]);
    site
}

#[track_caller]
fn assert_fails(site: &UndoFixture, line: &str, cause: &str) {
    let output = site.run(line);
    let is_named = String::from_utf8_lossy(&output.stderr).contains(cause);
    assert!(output.status.code() == Some(1) && is_named, "{line}: {output:?}");
}

/// The member that wrote a snapshot is the reference for its history and usage.
#[tokio::test]
async fn snapshot_answers_like_its_cluster() {
    let site = saved().await;
    for from in FILES.into_iter().chain(["series"]) {
        for line in ["du", "du --depth 3 --limit 3", "du /app/ --separator u"] {
            assert_eq!(
                site.json(&format!("{line} --from {from}"), 0),
                site.json(line, 0),
                "{from}"
            );
        }
        for line in [
            "history --prefix /app/ --values",
            "history /app/sub/d --from-revision 8",
        ] {
            let mut expected = site.json(line, 0);
            for change in expected.iter_mut().filter(|_| FILES[1..].contains(&from)) {
                (change["time"], change["author"]) = (Value::Null, Value::Null);
            }
            assert_eq!(site.json(&format!("{line} --from {from}"), 0), expected, "{from}");
        }
    }
}

#[tokio::test]
async fn undo_returns_to_snapshot_or_to_point_in_it() {
    let site = saved().await;
    let inside = site.json("history /app/sub/c", 0)[0]["time"].clone();
    site.run_all(&["put /app/a 3"]);
    let between = site.json("history /app/a", 0)[1]["time"].clone();
    site.run_all(&["put /app/a 4", "compact 10", "backup create series"]);
    for (flags, expected) in [
        ("own.db", "a=2 b=1"),
        ("etcd.db", "a=2 b=1"),
        ("etcd.db --to-revision 4", "a=1 b=1"),
        ("series", "a=4 b=1"),
        ("series --to-revision 4", "a=1 b=1"),
        (&format!("series --to-time {inside}"), "a=2 b=1 sub/c=1"),
        (&format!("series --to-time {between}"), "a=2 b=1"),
    ] {
        site.run_all(&[
            "del /app/ --prefix",
            &format!("undo --prefix /app/ --yes --from {flags}"),
        ]);
        assert_eq!(site.contents().await, expected, "{flags}");
    }
    for (flags, cause) in [
        ("own.db --to-revision 3", "nearest restorable point is revision 4"),
        ("own.db --to-revision 9", "after the end of own.db"),
        ("series --to-revision 9", "compacted in series"),
        ("series --to-time 30d", "before the history"),
        ("etcd.db --to-time 1s", "does not record when"),
    ] {
        assert_fails(&site, &format!("undo /app/a --from {flags}"), cause);
    }
}

#[tokio::test]
async fn unusable_file_is_explained_and_nothing_is_written() {
    let site = saved().await;
    site.run_all(&["del /app/ --prefix"]);
    let mut cases = vec![
        (Vec::new(), "too short"),
        (b"SQLite format 3\0".repeat(64), "not an Almadia or etcd snapshot"),
        (b"age-encryption.org/v1\n".repeat(4), "--identity"),
    ];
    for file in &FILES[..2] {
        let mut bytes = std::fs::read(site.0.directory().join(file)).unwrap();
        cases.extend([100, bytes.len() / 2, bytes.len() - 1].map(|len| (bytes[..len].to_vec(), "truncated")));
        *bytes.last_mut().unwrap() ^= 1;
        cases.push((bytes, "SHA-256 does not match"));
    }
    for (bytes, cause) in cases {
        std::fs::write(site.0.directory().join("bad.db"), bytes).unwrap();
        for line in [
            "history /app/a --limit 1",
            "kube get cm/a",
            "du",
            "undo /app/a --yes",
        ] {
            assert_fails(&site, &format!("{line} --from bad.db"), cause);
        }
    }
    assert_fails(&site, "history --from absent.db", "no snapshot");
    assert_fails(&site, "backup restore series --etcd-snapshot own.db", "exists");
    assert_eq!(site.contents().await, "");
}

#[tokio::test]
async fn file_without_checksum_causes_a_warning() {
    let site = saved().await;
    let bytes = std::fs::read(site.0.directory().join("etcd.db")).unwrap();
    std::fs::write(site.0.directory().join("db"), &bytes[..bytes.len() - 32]).unwrap();
    for command in ["du --from", "backup verify"] {
        let warns = ["etcd.db", "db"].map(|file| {
            let output = site.run(&format!("{command} {file}"));
            succeeded(&output);
            String::from_utf8_lossy(&output.stderr).contains("has no SHA-256")
        });
        assert_eq!(warns, [false, true], "{command}");
    }
}

#[tokio::test]
async fn plan_applies_only_the_snapshot_that_it_showed() {
    let (site, other) = (saved().await, UndoFixture::start(&[]).await);
    other.run_all(&["put /app/a foreign"; 7]);
    other.run_all(&["snapshot save etcd.db --format etcd"]);
    site.run_all(&["del /app/ --prefix"]);
    let [own, foreign] =
        [&site, &other].map(|site| std::fs::read(site.0.directory().join("etcd.db")).unwrap());
    // With and without a SHA-256.
    for cut in [0, 32] {
        let store = |bytes: &[u8]| {
            std::fs::write(site.0.directory().join("db"), &bytes[..bytes.len() - cut]).unwrap()
        };
        store(&own);
        let plan = site.json("undo /app/a --from db", 0);
        let printed = &plan.last().unwrap()["apply_command"].as_str().unwrap()["almadia ".len()..];
        store(&foreign);
        for line in ["undo /app/a --from db --yes", printed] {
            assert_fails(&site, line, "was replaced");
        }
        assert_eq!(site.contents().await, "");
        store(&own);
        site.run_all(&[printed, "del /app/a"]);
    }
    site.run_all(&[
        "undo /app/a --from series",
        "backup create series",
        "undo /app/a --from series --yes",
    ]);
    assert_eq!(site.contents().await, "a=2");
}
