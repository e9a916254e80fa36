//! Tests undo planning on small sets of objects, without a cluster.

mod workloads;

use almadia_kube::DEFINITIONS;
use serde_json::{Value, json};

use super::content::field;
use super::*;
use crate::undo::step::{ExpiredLeasePolicy, LiveLeasePolicy, UndoAction};

const RULES: UndoPolicy = UndoPolicy {
    deletes_created: false,
    expired_leases: ExpiredLeasePolicy::Skip,
    live_leases: LiveLeasePolicy::Skip,
    overwrites: false,
    archive_end: None,
    plan_revision: 1,
};

fn key(path: &str) -> Bytes {
    format!("/registry/{}", path.replace("crd/", &format!("{DEFINITIONS}/"))).into()
}

fn name(key: &[u8]) -> &str {
    str::from_utf8(key).unwrap().rsplit('/').next().unwrap()
}

/// Builds an object from `PATH WORD…`, using its name as its UID. Each word is an owner, `!` (terminating), `?`
/// (encrypted) or `FIELD.FIELD=JSON`, where JSON may have single quotes.
fn pair(line: &str) -> KeyValue {
    let mut words = line.split(' ');
    let key = key(words.next().unwrap());
    let (mut object, mut owners) = (
        json!({"metadata": {"name": name(&key), "uid": name(&key)}}),
        Vec::new(),
    );
    let resource = Layout::new("/registry").parse(&key).unwrap().resource;
    if let Some(kind) = Kind::built_in().iter().find(|kind| kind.resource == resource) {
        object["kind"] = json!(kind.kind);
    }
    for word in words {
        if let Some((path, value)) = word.split_once('=') {
            *path
                .split('.')
                .fold(&mut object, |parent, name| &mut parent[name]) =
                value.replace('\'', "\"").parse().unwrap();
        } else if word == "!" {
            object["metadata"]["deletionTimestamp"] = json!("2026-03-01T09:30:00Z");
        } else {
            owners.push(json!({"kind": "Owner", "name": word, "uid": word, "controller": true}));
            object["metadata"]["ownerReferences"] = json!(owners);
        }
    }
    let value = if line.ends_with('?') {
        "k8s:enc:aesgcm:v1:key:data".into()
    } else {
        object.to_string().into()
    };
    KeyValue {
        key,
        value,
        version: 1,
        ..KeyValue::default()
    }
}

fn definition(version: &str) -> String {
    let names = json!({"plural": "widgets", "kind": "Widget"});
    let spec =
        json!({"group": "a.io", "scope": "Namespaced", "names": names, "versions": [{"name": version}]});
    format!(
        "crd/widgets.a.io spec={spec} status.storedVersions={}",
        json!([version])
    )
}

/// Creates a planner for the object `root`, or for all keys if `root` is empty.
fn undo(root: &str, earlier: &[&str], current: &[&str]) -> Planner {
    let layout = Layout::new("/registry");
    let scope = ObjectScope {
        range: registry(&layout),
        layout: layout.into(),
        namespaces: None,
        has_all_services: true,
        bulk: None,
    };
    let [earlier, current] = [earlier, current].map(|lines| {
        let mut state = Inventory::new(&scope).unwrap();
        lines.iter().for_each(|line| state.record(&pair(line)).unwrap());
        state
    });
    let goal = match root {
        "" => UndoTarget::Keys(earlier.entries.keys().cloned().collect()),
        _ => UndoTarget::Named(NamedObject {
            key: key(root),
            has_dependents: true,
            is_deletion_only: false,
        }),
    };
    Planner::new(goal, RULES, earlier, current)
}

impl Planner {
    /// Applies one round to the current state.
    fn run(&mut self, revision: i64) -> Vec<UndoStep> {
        let mut round = RestoreRound::plan(self, revision).unwrap();
        let steps = Vec::from_iter(std::iter::from_fn(|| round.steps.read().unwrap()));
        for step in round
            .reservations
            .iter()
            .chain(&steps)
            .filter(|step| step.is_write())
        {
            if let Some(purpose) = round.purposes.get(&step.key) {
                self.record_write(step, *purpose, revision).unwrap();
            }
            let UndoStep { key, value, .. } = step.clone();
            self.current
                .record(&KeyValue {
                    key,
                    value,
                    version: 1,
                    ..KeyValue::default()
                })
                .unwrap();
        }
        steps
    }

    /// Runs a round and returns `ACTION NAME` for each step. Asserts that no writes remain.
    fn actions(&mut self, revision: i64) -> String {
        let steps = self.run(revision);
        assert!(
            !RestoreRound::plan(self, revision + 1).unwrap().has_writes,
            "{steps:?}"
        );
        Vec::from_iter(
            steps
                .iter()
                .map(|step| format!("{:?} {}", step.action(), name(&step.key))),
        )
        .join(", ")
    }

    fn field(&self, path: &str, pointer: &str) -> Value {
        field(&self.current.get(&key(path)).unwrap().value().unwrap(), pointer)
    }
}

/// The restored names in order: `+` joins a transaction, and `|` separates stages.
fn order(lines: &[&str]) -> String {
    let mut steps = undo("", lines, &[]).run(1);
    steps.retain(|step| step.action() == UndoAction::Restore);
    let mut text = name(&steps[0].key).to_owned();
    for (before, step) in steps.iter().zip(&steps[1..]) {
        text += match (before.stage == step.stage, before.group == step.group) {
            (true, true) => "+",
            (true, false) => " ",
            (false, _) => " | ",
        };
        text += name(&step.key);
    }
    text
}

#[test]
fn owners_are_never_written_after_dependents() {
    let lines = [
        "configmaps/shop/config",
        "controllerrevisions/shop/history set",
        "deployments/shop/web",
        "endpointslices/shop/slice service",
        "example.com/databases/shop/db",
        "example.com/podinfos/shop/info pod",
        "leases/shop/lock",
        "namespaces/shop tenant",
        "persistentvolumeclaims/shop/data",
        "pods/shop/bare",
        "pods/shop/pod replicas",
        "replicasets/shop/replicas web",
        "secrets/shop/password db",
        "secrets/shop/shared db web",
        "serviceaccounts/shop/default",
        r#"services/endpoints/shop/generated metadata.labels={"endpoints.kubernetes.io/managed-by":""}"#,
        "services/endpoints/shop/manual",
        "services/specs/shop/service shop",
        "statefulsets/shop/set db",
        "z.io/tenants/tenant",
    ];
    assert_eq!(
        order(&lines),
        "tenant+shop+default | config data manual | service | web+replicas db+password+set bare | shared | history"
    );
    assert_eq!(
        order(&["configmaps/n/a b", "configmaps/n/b a", "configmaps/n/c c"]),
        "a+b+c"
    );
}

#[test]
fn possible_owners_of_encrypted_objects_share_txn_and_keep_uids() {
    let lines = [
        "configmaps/shop/config",
        "deployments/shop/web db",
        "example.com/databases/shop/db",
        "namespaces/shop ?",
        "pods/shop/pod ?",
        "replicasets/shop/replicas web",
        "secrets/shop/password ?",
    ];
    assert_eq!(order(&lines), "shop | config | db+web+password | replicas");
    assert_eq!(
        order(&["a.io/widgets/n/a", "a.io/widgets/n/b a", "secrets/n/c ?"]),
        "a+b | c"
    );
    let mut planner = undo(
        "deployments/shop/web",
        &lines,
        &["namespaces/shop ?", "pods/shop/pod ?"],
    );
    assert_eq!(
        planner.actions(1),
        "Skip password, Restore db, Restore web, Restore replicas"
    );
    assert_eq!(
        planner.field("example.com/databases/shop/db", "/metadata/uid"),
        "db"
    );
}

/// No object refers to a UID that the garbage collector has seen deleted, even after a second deletion.
#[test]
fn restored_owner_gets_new_uid() {
    let earlier = [
        r#"jobs/n/job metadata.labels.controller-uid="job""#,
        "pods/n/survivor job",
        r#"secrets/n/lost job data.uid="job""#,
        "secrets/n/other",
        "secrets/n/shared job other",
        "secrets/n/unrelated",
    ];
    let mut planner = undo(
        "jobs/n/job",
        &earlier,
        &[earlier[1], earlier[3], "secrets/n/shared other"],
    );
    let mut deleted = vec![json!("job")];
    for (revision, action) in [(1, "Restore"), (5, "Revert")] {
        assert_eq!(
            planner.actions(revision),
            format!("Restore job, Revert survivor, {action} lost, Revert shared")
        );
        let uid = planner.field("jobs/n/job", "/metadata/uid");
        assert!(!deleted.contains(&uid));
        assert_eq!(
            planner.field("jobs/n/job", "/metadata/labels/controller-uid"),
            uid
        );
        assert_eq!(planner.field("jobs/n/job", "/metadata/name"), "job");
        for path in ["pods/n/survivor", "secrets/n/lost", "secrets/n/shared"] {
            assert_eq!(planner.field(path, "/metadata/ownerReferences/0/uid"), uid);
        }
        assert_eq!(planner.field("secrets/n/lost", "/metadata/uid"), "lost");
        assert_eq!(planner.field("secrets/n/lost", "/data/uid"), "job");
        planner.current.entries.remove(&key("jobs/n/job"));
        deleted.push(uid);
    }
}

#[test]
fn written_objects_have_no_deletion_mark_or_missing_owner() {
    let marked = r#"secrets/n/a ! gone metadata.finalizers=["orphan","mine"]"#;
    let mut planner = undo("", &[marked], &[]);
    assert_eq!(planner.actions(1), "Restore a");
    assert_eq!(
        planner.field("secrets/n/a", "/metadata"),
        json!({"name": "a", "uid": "a", "finalizers": ["mine"]})
    );
}

#[test]
fn in_progress_deletion_is_cancelled() {
    let namespace = r#"namespaces/n spec.finalizers=["kubernetes"]"#;
    let earlier = [
        namespace,
        "secrets/n/held",
        "secrets/n/late",
        "secrets/n/unwanted !",
    ];
    let mut planner = undo(
        "namespaces/n",
        &earlier,
        &["namespaces/n !", "secrets/n/held !", earlier[2]],
    );
    assert_eq!(
        planner.actions(1),
        "Keep late, Skip unwanted, Revert n, Revert held"
    );
    // The namespace controller finishes its pass.
    planner.current.entries.remove(&key("secrets/n/late"));
    planner.current.record(&pair("namespaces/n spec={}")).unwrap();
    assert_eq!(planner.actions(5), "Skip unwanted, Revert n, Restore late");
}

#[test]
fn restore_requires_namespace_and_api_version() {
    let (old, new) = (definition("v1"), definition("v2"));
    let earlier = [
        &old,
        "namespaces/n",
        r#"a.io/widgets/n/w apiVersion="a.io/v1""#,
        "secrets/n/s w",
        "secrets/n/t",
    ];
    for (root, current, expected) in [
        (
            "namespaces/n",
            &[&*new][..],
            "Skip w, Skip s, Restore n, Restore t",
        ),
        ("namespaces/n", &[], "Skip w, Skip s, Restore n, Restore t"),
        ("a.io/widgets/n/w", &[&new, "namespaces/n"], "Fail w, Skip s"),
        (
            "secrets/n/s",
            &[],
            "Restore widgets.a.io, Restore n, Restore w, Restore s",
        ),
        ("crd/widgets.a.io", &[], "Skip w, Skip s, Restore widgets.a.io"),
        ("crd/widgets.a.io", &[&new], "Skip w, Fail widgets.a.io, Skip s"),
    ] {
        assert_eq!(undo(root, &earlier, current).actions(1), expected, "{root}");
    }
}

#[test]
fn only_content_changes_are_conflicts() {
    let (good, bad) = (
        "deployments/n/web spec=1 metadata.generation=1",
        "deployments/n/web spec=2 metadata.generation=2",
    );
    for (later, expected, generation) in [
        ("status=1", "Revert web", 3),
        ("spec=3", "Conflict web", 2),
        ("!", "Conflict web", 2),
    ] {
        let mut planner = undo("", &[good], &[bad]);
        planner.current.record(&pair(&format!("{bad} {later}"))).unwrap();
        assert_eq!(planner.actions(1), expected);
        assert_eq!(
            planner.field("deployments/n/web", "/metadata/generation"),
            generation
        );
    }
}

#[test]
fn recreated_object_is_overwritten_on_request() {
    let earlier = [
        "namespaces/n",
        "secrets/n/s data=1",
        r#"services/specs/n/web spec.clusterIP="a""#,
    ];
    let current = [
        "namespaces/n",
        r#"secrets/n/s data=2 metadata.uid="new""#,
        r#"services/specs/n/web spec.clusterIP="b""#,
    ];
    let mut planner = undo("namespaces/n", &earlier, &current);
    assert_eq!(planner.run(1)[1].reason, "it exists with other content");
    planner.rules.overwrites = true;
    assert_eq!(planner.actions(1), "Keep n, Fail web, Revert s");
    assert_eq!(planner.field("secrets/n/s", "/metadata/uid"), "new");
}
