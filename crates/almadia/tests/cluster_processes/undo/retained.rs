//! Tests history and undo after compactions, from the retained history.

use super::*;

impl UndoFixture {
    async fn compact_everything(&self) {
        let revision = self.put("/unrelated", "v").await;
        self.run_all(&[&format!("compact {revision}")]);
    }

    /// Returns both outputs of a command that must end with this exit code.
    #[track_caller]
    fn outputs(&self, line: &str, exit_code: i32) -> String {
        let output = self.run(line);
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }
}

#[tokio::test]
async fn undo_outlasts_compactions_until_the_history_is_erased() {
    let site = UndoFixture::start(&[]).await;
    let set = "retention set --prefix /app/ --exclude-prefix /app/x --duration 2d";
    assert!(site.outputs(set, 1).contains("--erase"));
    assert!(site.outputs(&format!("{set} --erase"), 0).contains("48h"));
    let mut point = 0;
    for key in ["x", "a", "b", "c", "d"] {
        point = site.put(&format!("/app/{key}"), "old").await;
    }
    let time = site.json("history /app/d", 0)[0]["time"]
        .as_str()
        .unwrap()
        .to_owned();
    for mistake in [
        "del /app/a",
        "put /app/b bad",
        "put /app/b worse",
        "put /app/new 1",
        "put /app/x later",
    ] {
        site.run_all(&[mistake]);
        site.compact_everything().await;
    }
    site.run_all(&["del /app/c"]);

    assert!(
        site.outputs(&format!("get /app/a --rev {point}"), 1)
            .contains("compacted")
    );
    assert!(site.outputs("status", 0).contains("ago) under /app/"));
    assert_eq!(
        site.json("history /app/b --values", 0)[2]["previous_value"],
        "bad"
    );
    for keys in ["--prefix /", "/app/x", "/unrelated"] {
        let error = site.outputs(
            &format!("undo {keys} --to-revision {point} --delete-created --yes"),
            1,
        );
        assert!(error.contains("/app/"), "{error}");
    }
    let undo = format!("undo --prefix /app/ --to-time {time} --delete-created");
    site.run_all(&[&undo, &format!("{undo} --yes")]);
    assert_eq!(site.contents().await, "a=old b=old c=old d=old x=later");

    site.outputs("retention erase", 2);
    site.run_all(&["retention erase --yes"]);
    assert!(
        site.outputs(&format!("undo /app/a --to-revision {point}"), 1)
            .contains("compacted")
    );
    assert!(
        site.outputs("history --events", 0)
            .contains("erase the retained history")
    );
}

#[tokio::test]
async fn retained_history_obeys_permissions() {
    let site = UndoFixture::start(&["--bcrypt-cost=4"]).await;
    site.run_all(&["retention set --prefix /app/ --prefix /hidden/ --erase"]);
    site.run_all(&["put /app/mine 1", "put /app/hidden 2", "del --prefix /app/"]);
    site.compact_everything().await;
    site.run_all(&[
        "user add root:secret",
        "user grant-role root root",
        "user add ann:secret",
        "role add mine",
        "role grant-permission mine read /app/mine",
        "user grant-role ann mine",
        "auth enable",
    ]);
    for line in ["history --values", "retention status"] {
        let text = site.outputs(&format!("{line} --user ann:secret"), 0);
        assert!(text.contains("/app/") && !text.contains("hidden"), "{text}");
    }
    assert_eq!(site.json("history --user ann:secret", 0).len(), 2);
    assert!(
        site.outputs("retention erase --yes --user ann:secret", 1)
            .contains("permission denied")
    );
}
