//! Checks that restored and reverted objects fit the cluster as it is now.

use super::*;

const CLAIM: &str = "persistentvolumeclaims/n/data";
const BOUND_CLAIM: &str = "persistentvolumeclaims/n/data spec.volumeName='disk' status.phase='Bound'";
const VOLUME: &str = "persistentvolumes/disk spec.claimRef={'namespace':'n','name':'data','uid':'data'}";
const ERASING: &str = "spec.persistentVolumeReclaimPolicy='Delete'";

/// Undoes the first earlier object, and checks the actions and that the result is stable.
#[track_caller]
fn check(earlier: &[&str], current: &[&str], expected: &str) -> Planner {
    let mut planner = undo(earlier[0].split(' ').next().unwrap(), earlier, current);
    assert_eq!(planner.actions(1), expected);
    assert!(!planner.actions(5).contains("Conflict"));
    planner
}

#[test]
fn revert_keeps_what_controllers_have_written() {
    let scaled = |manager| {
        format!("spec.replicas=3 metadata.managedFields=[{{'manager':'{manager}','subresource':'scale'}}]")
    };
    for (path, later, pointer, expected) in [
        (
            "jobs/n/a",
            "status.succeeded=1",
            "/status",
            json!({"succeeded": 1}),
        ),
        (
            "a.io/widgets/n/a",
            "metadata.finalizers=['f']",
            "/metadata/finalizers",
            json!(["f"]),
        ),
        ("pods/n/a", "spec.nodeName='x'", "/spec/nodeName", json!("x")),
        ("minions/a", "spec.podCIDR='x'", "/spec/podCIDR", json!("x")),
        (
            "persistentvolumeclaims/n/a",
            "spec.volumeName='x'",
            "/spec/volumeName",
            json!("x"),
        ),
        (
            "persistentvolumes/a",
            "spec.claimRef.uid='x'",
            "/spec/claimRef/uid",
            json!("x"),
        ),
        (
            "deployments/n/a",
            &scaled("kube-controller-manager"),
            "/spec/replicas",
            json!(3),
        ),
        (
            "deployments/n/a",
            &scaled("kubectl"),
            "/spec/replicas",
            Value::Null,
        ),
    ] {
        let good = format!("{path} spec={{}} field=1");
        let planner = check(
            &[&good],
            &[&format!("{path} spec={{}} field=2 {later}")],
            "Revert a",
        );
        assert_eq!(planner.field(path, "/field"), 1);
        assert_eq!(planner.field(path, pointer), expected, "{later}");
        let is_same = content::is_same(&pair(&good).value, &pair(&format!("{good} {later}")).value);
        assert_eq!(is_same, !expected.is_null(), "{later}");
    }
}

#[test]
fn immutable_fields_stay_as_they_are() {
    for (path, both, field, action, expected) in [
        ("minions/a", "a=1", "spec.providerID", "Revert a", 2),
        (
            "persistentvolumeclaims/n/a",
            "a=1",
            "spec.resources",
            "Revert a",
            2,
        ),
        ("rolebindings/n/a", "a=1", "roleRef", "Fail a", 2),
        (
            "a.io/rolebindings/n/a",
            "kind='RoleBinding'",
            "roleRef",
            "Revert a",
            1,
        ),
        ("secrets/n/a", "immutable=true", "data", "Fail a", 2),
        ("secrets/n/a", "immutable=false", "data", "Revert a", 1),
        (
            "jobs/n/a",
            "spec.suspend=true",
            "spec.template.spec.nodeSelector",
            "Revert a",
            1,
        ),
        (
            "jobs/n/a",
            "spec.suspend=true status.startTime=1",
            "spec.template.spec.nodeSelector",
            "Fail a",
            2,
        ),
    ] {
        let [old, new] = [1, 2].map(|value| format!("{path} {both} other={value} {field}={value}"));
        let pointer = format!("/{}", field.replace('.', "/"));
        assert_eq!(
            check(&[&old], &[&new], action).field(path, &pointer),
            expected,
            "{new}"
        );
        let cancelled = check(&[&old], &[&format!("{new} !")], "Revert a");
        assert_eq!(cancelled.field(path, &pointer), expected, "{new}");
    }
    let [old, new] = ["minions/a spec.podCIDRs=['x']", "minions/a spec.podCIDRs=['y']"];
    check(&[old], &[new], "Fail a");
    check(
        &[old],
        &[&format!("{new} other=2"), &old.replace("/a", "/b")],
        "Revert a",
    );
}

#[test]
fn every_reference_follows_new_uid() {
    let uid = "01234567-89ab-cdef-0123-456789abcdef";
    let watcher =
        format!("a.io/widgets/n/w spec.jobUIDs=['{uid}'] metadata.labels={{'of':'{uid}','name':'{uid}'}}");
    let earlier: [&str; 4] = [
        &format!("cronjobs/n/cron status.active=[{{'uid':'{uid}'}}]"),
        &format!("jobs/n/job cron metadata.uid='{uid}'"),
        &format!("pods/n/pod {uid}"),
        &watcher,
    ];
    let planner = check(
        &earlier,
        &[&watcher],
        "Skip pod, Revert w, Restore cron, Restore job",
    );
    let new = planner.field("jobs/n/job", "/metadata/uid");
    assert_ne!(new, uid);
    assert_eq!(planner.field("cronjobs/n/cron", "/status/active/0/uid"), new);
    assert_eq!(planner.field("a.io/widgets/n/w", "/spec/jobUIDs/0"), new);
    assert_eq!(
        planner.field("a.io/widgets/n/w", "/metadata/labels"),
        json!({"of": new, "name": uid})
    );
}

#[test]
fn orphan_keeps_its_status_when_it_is_linked_again() {
    let planner = check(
        &["cronjobs/n/cron", "jobs/n/job cron status.active=1"],
        &["jobs/n/job status.succeeded=1"],
        "Restore cron, Revert job",
    );
    assert_eq!(planner.field("jobs/n/job", "/status"), json!({"succeeded": 1}));
}

#[test]
fn volume_follows_recreated_claim_unless_either_is_taken() {
    let (earlier, recreated) = ([BOUND_CLAIM, VOLUME], format!("{CLAIM} metadata.uid='new'"));
    let planner = check(&earlier, &[&recreated, VOLUME], "Revert data, Revert disk");
    assert_eq!(
        planner.field("persistentvolumes/disk", "/spec/claimRef/uid"),
        "new"
    );
    // A run was killed between its two writes.
    check(
        &earlier,
        &[&format!("{recreated} spec.volumeName='disk'"), VOLUME],
        "Keep data, Revert disk",
    );
    check(
        &earlier,
        &[&format!("{recreated} spec.volumeName='other'"), VOLUME],
        "Fail data",
    );
    check(&earlier, &[&VOLUME.replace("data", "other")], "Fail data");
}

#[test]
fn claim_is_never_bound_to_deleted_volume() {
    check(&[BOUND_CLAIM, VOLUME], &[], "Fail data");
    let mut planner = undo(CLAIM, &[BOUND_CLAIM, &format!("{VOLUME} {ERASING}")], &[]);
    assert!(planner.run(1)[0].reason.contains("deleted with its data"));
    assert_eq!(
        (planner.field(CLAIM, "/spec"), planner.field(CLAIM, "/status")),
        (json!({}), Value::Null)
    );
}

#[test]
fn undo_never_causes_volume_to_be_erased() {
    let erasing = format!("{VOLUME} {ERASING}");
    check(&[&erasing], &[], "Fail disk");
    check(&[&erasing], &[VOLUME], "Fail disk");
    check(&[&erasing], &[VOLUME, BOUND_CLAIM], "Revert disk");
}

#[test]
fn disk_network_or_external_address_in_use_is_not_taken() {
    for line in [
        "persistentvolumes/a spec.csi.volumeHandle='h'",
        "minions/a spec.podCIDRs=['192.0.2.0/24']",
        "services/specs/n/a spec={'externalIPs':['192.0.2.1'],'ports':[{'port':80}]}",
    ] {
        let other = line.replace("/a ", "/b ");
        check(&[line], &[&other], "Fail a");
        check(&[line, &other], &[&other], "Restore a");
    }
}

#[test]
fn service_gets_free_addresses_and_reserves_them() {
    let web = "services/specs/n/web spec={'clusterIP':'10.0.0.5','clusterIPs':['10.0.0.5','fd00::5'],\
        'ports':[{'nodePort':100},{'nodePort':100},{'nodePort':101}],'healthCheckNodePort':102}";
    let current = [
        &web.replace("n/web", "m/other").replace("101", "110"),
        "ipaddresses/10.0.0.6",
        "servicecidrs/a spec.cidrs=['10.0.0.0/29','fd00::/64']",
        // The ports 100, 102, 109 and 110.
        "ranges/servicenodeports range='100-110' data='BgU='",
    ];
    let planner = check(&[web], &current, "Restore web");
    let ports = [108, 108, 101].map(|port| json!({"nodePort": port}));
    assert_eq!(
        planner.field("services/specs/n/web", "/spec"),
        json!({"clusterIP": "10.0.0.4", "clusterIPs": ["10.0.0.4", "fd00::fffe"], "ports": ports, "healthCheckNodePort": 107})
    );
    assert_eq!(planner.field("ranges/servicenodeports", "/data"), "B4c=");
    check(&[web], &current[..3], "Fail web");
    let headless = "services/specs/n/a spec.clusterIP='None'";
    check(&[headless], &[&headless.replace("n/a", "n/b")], "Restore a");
}

#[test]
fn restored_object_has_no_stale_address() {
    for (path, status, expected) in [
        (
            "pods/n/a",
            "{'phase':'Running','podIP':'x'}",
            json!({"phase": "Pending"}),
        ),
        ("pods/n/a", "{'phase':'Succeeded'}", json!({"phase": "Succeeded"})),
        (
            "services/specs/n/a",
            "{'loadBalancer':{'ingress':[1]}}",
            json!({"loadBalancer": {}}),
        ),
    ] {
        let planner = check(&[&format!("{path} status={status}")], &[], "Restore a");
        assert_eq!(planner.field(path, "/status"), expected);
    }
}

#[test]
fn dependents_without_owner_reference_come_back() {
    check(
        &["services/specs/n/db", "services/endpoints/n/db metadata.uid='e'"],
        &[],
        "Restore db, Restore db",
    );
    let earlier = [
        "serviceaccounts/n/robot",
        "secrets/n/token data.token='t' metadata.annotations=\
         {'kubernetes.io/service-account.name':'robot','kubernetes.io/service-account.uid':'robot'}",
    ];
    let planner = check(&earlier, &[], "Restore robot, Restore token");
    assert_eq!(planner.field("secrets/n/token", "/data/token"), "t");
    let planner = check(
        &earlier,
        &["serviceaccounts/n/robot metadata.uid='new'"],
        "Keep robot, Restore token",
    );
    assert_eq!(planner.field("secrets/n/token", "/data"), json!({}));
}

#[test]
fn job_forgets_only_failures_that_deletion_caused() {
    let earlier = ["namespaces/n", "jobs/n/job status.active=1"];
    let failed =
        "jobs/n/job status={'failed':1,'succeeded':2,'conditions':[{'type':'Failed','status':'True'}]}";
    let planner = check(&earlier, &["namespaces/n !", failed], "Revert n, Revert job");
    assert_eq!(planner.field("jobs/n/job", "/status"), json!({"succeeded": 2}));
    check(&earlier, &["namespaces/n", failed], "Keep job, Keep n");
    check(
        &earlier,
        &["namespaces/n !", failed, "pods/n/pod job status.phase='Failed'"],
        "Keep job, Revert n",
    );
}

#[test]
fn expired_job_is_not_restored() {
    let job = |year| {
        format!(
            "jobs/n/job spec.ttlSecondsAfterFinished=60 \
             status.conditions=[{{'type':'Complete','status':'True','lastTransitionTime':'{year}-01-01T00:00:00Z'}}]"
        )
    };
    check(&["namespaces/n", &job(2020)], &[], "Skip job, Restore n");
    let mut planner = check(&["namespaces/n", &job(2200)], &[], "Restore n, Restore job");
    planner.current.entries.remove(&key("jobs/n/job"));
    assert_eq!(planner.actions(9), "");
}

#[test]
fn namespace_brings_back_cluster_scoped_objects_of_its_releases() {
    let role = |name| {
        format!(
            "clusterroles/{name} metadata.annotations={{'meta.helm.sh/release-name':'{name}','meta.helm.sh/release-namespace':'n'}}"
        )
    };
    let earlier = [
        "namespaces/n",
        "secrets/n/sh.helm.release.v1.a.v1",
        &role("a"),
        &role("b"),
    ];
    check(
        &earlier,
        &[],
        "Restore n, Restore a, Restore sh.helm.release.v1.a.v1",
    );
}

#[test]
fn overwriting_status_keeps_later_binding() {
    let mut planner = undo("", &[&format!("{CLAIM} spec={{}} status=1")], &[BOUND_CLAIM]);
    planner.rules.overwrites = true;
    assert_eq!(planner.actions(1), "Revert data");
    assert_eq!(
        [
            planner.field(CLAIM, "/spec/volumeName"),
            planner.field(CLAIM, "/status")
        ],
        [json!("disk"), json!(1)]
    );
}

#[test]
fn relinked_object_with_other_content_is_still_reported() {
    let mut planner = check(
        &["jobs/n/a", "secrets/n/b a data=1"],
        &["secrets/n/b a data=2"],
        "Restore a, Revert b",
    );
    assert_eq!(planner.run(9)[0].reason, "it exists with other content");
}

#[test]
fn workload_that_lost_pods_to_terminating_namespace_gets_new_uid() {
    let earlier = ["namespaces/n", "daemonsets/n/set", "pods/n/a set", "pods/n/b set"];
    let current = ["namespaces/n !", earlier[1], earlier[2], earlier[3]];
    check(&earlier, &current, "Keep set, Keep a, Keep b, Revert n");
    let mut planner = undo(earlier[0], &earlier, &current[..3]);
    planner.run(1);
    assert_eq!(planner.actions(5), "Skip b, Revert set, Revert a");
    let uid = planner.field("daemonsets/n/set", "/metadata/uid");
    assert_ne!(uid, "set");
    assert_eq!(planner.field("pods/n/a", "/metadata/ownerReferences/0/uid"), uid);
}

#[test]
fn controller_revision_follows_renewed_owner_in_later_stage() {
    let earlier = [
        "namespaces/n",
        "daemonsets/n/set",
        "controllerrevisions/n/a set",
        "pods/n/b set",
    ];
    let mut planner = undo(earlier[0], &earlier, &["namespaces/n !", earlier[1], earlier[2]]);
    planner.run(1);
    let steps = planner.run(5);
    let stage = |wanted| steps.iter().find(|step| name(&step.key) == wanted).unwrap().stage;
    assert!(stage("set") < stage("a"));
}
