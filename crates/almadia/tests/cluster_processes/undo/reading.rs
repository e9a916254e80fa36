//! Reads Kubernetes objects by name, from the cluster and from an archive.

use super::UndoFixture;
use crate::deployment::{failed, succeeded};
use serde_json::json;

const DEFINITION: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io";
const WIDGET: &str = "/registry/a.io/widgets/shop/w";

/// This works even if the object's kind was deleted too. Unreadable values are reported.
#[tokio::test]
async fn deleted_objects_are_listed_compared_and_exported() {
    let site = UndoFixture::start(&[]).await;
    let names = json!({"plural": "widgets", "shortNames": ["wd"]});
    let definition = json!({"metadata": {}, "spec": {"group": "a.io", "names": names}});
    site.put(DEFINITION, &definition.to_string()).await;
    let pod = r#"{"metadata": {"ownerReferences": [{"uid": "w"}]}}"#;
    site.put("/registry/pods/shop/p\x1b", pod).await;
    site.put("/registry/secrets/shop/a", "k8s:enc:aesgcm:v1:key1:x")
        .await;
    let mut revision = site.put("/registry/secrets/shop/b", "k8s\0\x12\x7f").await;
    // Both sources now have these values only in their initial state.
    site.run_all(&[&format!("compact {revision}")]);
    let _follower = site.follow("/registry/events/").await;
    for (size, status) in [(1, 1), (1, 2), (2, 2)] {
        let widget = json!({"metadata": {"name": "w", "uid": "w"}, "size": size, "status": status});
        revision = site.put(WIDGET, &widget.to_string()).await;
    }
    site.run_all(&["del /registry/ --prefix"]);
    site.until_archived(WIDGET, "delete").await;

    for source in ["", "--from archive"] {
        let run = |line: &str| site.run(&format!("kube {line} -n shop {source}"));
        let listing = succeeded(&run("deleted --since 1h"));
        let column = listing.find("OBJECT").unwrap();
        let expected = [
            "customresourcedefinition/widgets.a.io",
            "  widgets.a.io/w",
            r"  pod/p\u{1b}",
            "secret/a (encrypted)",
            "secret/b (damaged)",
        ];
        assert_eq!(
            Vec::from_iter(listing.lines().skip(1).map(|line| &line[column..])),
            expected
        );
        let history = succeeded(&run("history WD w"));
        assert!(
            history.contains("- size: 1\n    + size: 2\n") && history.matches("updated").count() == 1,
            "{history}"
        );
        let manifest = succeeded(&run(&format!("get widgets.a.io/w --revision {revision} -o yaml")));
        assert_eq!(manifest.trim_end(), "metadata:\n  name: w\nsize: 2");
        let whole = site.json(
            &format!("kube get wd/w -n shop --revision {revision} --full {source}"),
            0,
        );
        assert_eq!(whole[0]["status"], 2);
        for (line, cause) in [
            ("get wd/w", "does not exist"),
            (
                "get event/e",
                if source.is_empty() {
                    "does not exist"
                } else {
                    "excludes"
                },
            ),
            (
                &format!("get secret/a --revision {revision}"),
                "encrypted at rest (aesgcm:v1:key1)",
            ),
        ] {
            assert!(failed(&run(line)).contains(cause), "{line}");
        }
    }
}
