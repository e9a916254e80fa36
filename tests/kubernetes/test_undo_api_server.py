"""Checks that an undo leaves nothing that a real API server rejects or cannot read. Needs micromamba and openssl."""

import json
import urllib.error
from pathlib import Path

import pytest

from lib.cluster import Cluster
from lib.control_plane import ControlPlane, find_kubectl
from lib.member import ALMADIA, free_url
from lib.process import run

from .objects import PATHS, create, define, encryption_flag

pytestmark = pytest.mark.retry_timeouts

CORE, APPS = "/api/v1/namespaces/default", "/apis/apps/v1/namespaces/default"
RBAC, STORAGE = "/apis/rbac.authorization.k8s.io/v1", "/apis/storage.k8s.io/v1"
POD = {"containers": [{"name": "a", "image": "a"}]}
TEMPLATE = {"metadata": {"labels": {"a1": "x", "a2": "x"}}, "spec": POD}
WORKLOAD = {"selector": {"matchLabels": {"a1": "x"}}, "template": TEMPLATE}
SELECTING = {"spec": {**WORKLOAD, "selector": {"matchLabels": {"a#": "x"}}}}
JOB = {"template": {"spec": {**POD, "restartPolicy": "Never"}}}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "#Gi"}}}
NAMED_CLAIM = {"metadata": {"name": "a"}, "spec": CLAIM}
VOLUME = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "#Gi"}}
SERVICE = {"ports": [{"port": 80}], "type": "LoadBalancer", "clusterIP": "10.0.0.20"}
ATTACHMENT = {"attacher": "a", "nodeName": "a#", "source": {"persistentVolumeName": "a"}}
SLICE = {"driver": "a#.io", "nodeName": "a", "pool": {"name": "a", "resourceSliceCount": 1}}
# An object is created with 1 for each #, and again with 2. The undo is refused, keeps the field, or reverts it.
CASES = [
    ("keeps", "/api/v1/nodes", {"spec": {"podCIDR": "10.#.0.0/24", "providerID": "vm://#"}}),
    ("keeps", f"{CORE}/persistentvolumeclaims", {"spec": CLAIM}),
    ("keeps", f"{CORE}/pods", {"spec": {**POD, "tolerations": [{"key": "a#", "operator": "Exists"}]}}),
    ("keeps", f"{APPS}/statefulsets", {"spec": {**WORKLOAD, "serviceName": "a#"}}),
    ("keeps", "/apis/scheduling.k8s.io/v1/priorityclasses", {"value": "#"}),
    ("keeps", f"{STORAGE}/csinodes", {"spec": {"drivers": [{"name": "a", "nodeID": "a#"}]}}),
    *[("fails", f"{APPS}/{name}", SELECTING) for name in ("deployments", "daemonsets", "replicasets", "statefulsets")],
    ("fails", f"{APPS}/statefulsets", {"spec": {**WORKLOAD, "volumeClaimTemplates": [NAMED_CLAIM]}}),
    ("fails", f"{APPS}/controllerrevisions", {"data": {"a": "#"}}),
    ("fails", f"{CORE}/configmaps", {"immutable": True, "data": {"a": "a#"}}),
    ("fails", f"{CORE}/secrets", {"type": "a#"}),
    ("fails", f"{CORE}/pods", {"spec": {**POD, "hostname": "a#"}}),
    ("fails", f"{CORE}/persistentvolumeclaims", {"spec": {**CLAIM, "storageClassName": "a#"}}),
    ("fails", f"{CORE}/services", {"spec": {**SERVICE, "loadBalancerClass": "a#"}}),
    ("fails", "/api/v1/persistentvolumes", {"spec": {**VOLUME, "hostPath": {"path": "/#"}}}),
    ("fails", "/apis/batch/v1/namespaces/default/jobs", {"spec": {**JOB, "completions": "#"}}),
    ("fails", f"{RBAC}/clusterrolebindings", {"roleRef": {"kind": "ClusterRole", "name": "a#"}}),
    ("fails", f"{STORAGE}/storageclasses", {"provisioner": "a", "parameters": {"a": "a#"}}),
    ("fails", f"{STORAGE}/volumeattachments", {"spec": ATTACHMENT}),
    ("fails", f"{STORAGE}/volumeattributesclasses", {"driverName": "a#", "parameters": {"a": "a"}}),
    ("fails", f"{STORAGE}/namespaces/default/csistoragecapacities", {"storageClassName": "a#"}),
    ("fails", "/apis/node.k8s.io/v1/runtimeclasses", {"handler": "a#"}),
    ("fails", "/apis/networking.k8s.io/v1/ingressclasses", {"spec": {"controller": "a.io/#"}}),
    ("fails", "/apis/networking.k8s.io/v1/servicecidrs", {"spec": {"cidrs": ["10.#.0.0/24"]}}),
    ("fails", "/apis/resource.k8s.io/v1/resourceslices", {"spec": SLICE}),
    ("reverts", f"{CORE}/pods", {"spec": {"containers": [{"name": "a", "image": "a#"}]}}),
    ("reverts", "/api/v1/persistentvolumes", {"spec": {**VOLUME, "hostPath": {"path": "/a"}}}),
    ("reverts", "/apis/batch/v1/namespaces/default/jobs", {"spec": {**JOB, "backoffLimit": "#"}}),
]


@pytest.fixture(scope="module")
def kubernetes():
    flags = "--authorization-mode=RBAC", "--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection"
    with Cluster(1) as cluster, ControlPlane(cluster, "--etcd-compaction-interval=0", *flags) as plane:
        cluster.start()
        plane.start(encryption_flag(cluster.root, "key", "serviceaccounts"))
        yield plane


def undo(cluster, *words, path=None, **expected):
    env = {"HOME": cluster.root, "PATH": path or Path(find_kubectl()).parent}
    flags = f"--endpoints={cluster.endpoints}", "--timeout=30s", "--settle=1ms"
    return run(ALMADIA, "kube", "undo", *words, *flags, env=env, **expected).stdout


def is_accepted(kubernetes, path, patch):
    try:
        return bool(kubernetes.request("PATCH", f"{path}?dryRun=All", patch))
    except urllib.error.HTTPError as error:
        assert error.code == 422, error
        return False


@pytest.mark.parametrize("number", range(len(CASES)))
def test_immutable_fields(kubernetes, number):
    outcome, collection, fields = CASES[number]
    name = f"case-{number}"
    text = json.dumps({"metadata": {"name": name, "labels": {"life": "a#"}}, **fields}).replace('"#"', "#")
    path, (first, second) = f"{collection}/{name}", (json.loads(text.replace("#", digit)) for digit in "12")
    point = kubernetes.request("POST", collection, first)["metadata"]["resourceVersion"]
    kubernetes.request("DELETE", f"{path}?propagationPolicy=Background")
    before = kubernetes.request("POST", collection, second)
    assert is_accepted(kubernetes, path, first) == (outcome == "reverts")
    words = f"{before['kind']}/{name}", f"--to-revision={point}", "--yes"
    if outcome == "fails":
        undo(kubernetes.cluster, *words, code=1, says="which is immutable")
        assert kubernetes.get(path) == before
        return
    output = undo(kubernetes.cluster, *words, f"--kubeconfig={kubernetes.kubeconfig}")
    after = kubernetes.get(path)
    assert after["metadata"]["labels"]["life"] == "a1" and "Not checked" not in output
    assert all(after[field] == before[field] for field in fields) == (outcome == "keeps")


def test_rejected_revert_is_not_written(kubernetes):
    define(kubernetes, "Widget", "Namespaced")
    create(kubernetes, "default", "Widget", "a", size=1)
    path = PATHS["Widget"].format("default") + "/a"
    before = kubernetes.request("PATCH", path, {"size": 2})
    rule = {"size": {"type": "integer", "minimum": 2}}
    patch = [{"op": "add", "path": "/spec/versions/0/schema/openAPIV3Schema/properties", "value": rule}]
    kubernetes.kubectl("patch", "crd/widgets.example.com", "--type=json", "-p", json.dumps(patch))
    kubernetes.wait_for("the new schema", lambda: not is_accepted(kubernetes, path, {"size": 1}))
    undo(kubernetes.cluster, "widget/a", says="Not checked without --kubeconfig")
    undo(kubernetes.cluster, "widget/a", f"--kubeconfig={kubernetes.kubeconfig}", "--yes", code=1, says="rejects it")
    assert kubernetes.get(path) == before


@pytest.mark.parametrize(
    ("collection", "spec", "field", "is_checked"),
    [
        (f"{APPS}/deployments", WORKLOAD, "replicas", True),
        ("/apis/policy/v1/namespaces/default/poddisruptionbudgets", {}, "expectedPods", False),
    ],
)
def test_new_status_does_not_stop_a_revert(kubernetes, tmp_path, collection, spec, field, is_checked):
    """The status changes before every dry run. Only the second kind needs a resource version for an update."""
    name = kubernetes.request("POST", collection, {"metadata": {"name": "busy"}, "spec": spec})["kind"] + "/busy"
    kubernetes.request("PATCH", f"{collection}/busy", {"metadata": {"labels": {"bad": "yes"}}})
    flag = f"--kubeconfig={kubernetes.kubeconfig}"
    patch = f'patch {name} {flag} --subresource=status --type=merge -p "status: {{{field}: $$}}" </dev/null >/dev/null'
    (tmp_path / "kubectl").write_text(
        f'#!/bin/sh -e\n[ "$1" != replace ] || "{find_kubectl()}" {patch}\nexec "{find_kubectl()}" "$@"\n'
    )
    (tmp_path / "kubectl").chmod(0o700)
    output = undo(kubernetes.cluster, name, flag, "--yes", path=tmp_path, says="1 reverted")
    assert ("Not checked" not in output) == is_checked


def test_dry_run_writes_nothing(kubernetes):
    kubernetes.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "a?b#c"}})
    path = f"{RBAC}/clusterroles/a%3Fb%23c"
    before = kubernetes.request("PATCH", path, {"metadata": {"labels": {"a": "b"}}})
    output = undo(kubernetes.cluster, "clusterrole/a?b#c", f"--kubeconfig={kubernetes.kubeconfig}", says="1 to revert")
    assert kubernetes.get(path) == before and "Not checked" not in output


def test_unreadable_write_is_rolled_back(kubernetes):
    """The earlier value stands for one whose key was replaced under the same name."""
    member, key = kubernetes.cluster[0], "/registry/serviceaccounts/default/lost"
    create(kubernetes, "default", "ServiceAccount", "bystander")
    point = member.put(key, b"k8s:enc:aesgcm:v1:key:" + bytes(64))
    member.delete(key)
    words = "sa/lost", f"--to-revision={point}", f"--kubeconfig={kubernetes.kubeconfig}", "--yes"
    says = ["rolled back", "0 restored, 0 reverted, 1 failed"]
    undo(kubernetes.cluster, *words, code=1, says=says)
    assert not member.pairs(key)
    # A run was killed between its write and the read.
    planned = member.put(key, b"k8s:enc:aesgcm:v1:key:" + bytes(64)) - 1
    undo(kubernetes.cluster, *words, f"--plan-revision={planned}", code=1, says=says)
    uid = create(kubernetes, "default", "ServiceAccount", "lost")["metadata"]["uid"]
    undo(kubernetes.cluster, *words, code=1, says=says)
    assert kubernetes.get(f"{CORE}/serviceaccounts/lost")["metadata"]["uid"] == uid
    assert len(kubernetes.wait_for("the list", lambda: kubernetes.get(f"{CORE}/serviceaccounts"))["items"]) == 2


def test_unusable_api_server_gives_no_verdict(kubernetes, start_cluster, tmp_path):
    create(kubernetes, "default", "ConfigMap", "a")
    before = kubernetes.request("PATCH", f"{CORE}/configmaps/a", {"data": {"a": "b"}})
    kubernetes.kubectl("create", "role", "reader", "--verb=get,list", "--resource=configmaps")
    kubernetes.kubectl("create", "rolebinding", "reader", "--role=reader", "--user=reader")
    other, good = start_cluster(1), kubernetes.kubeconfig.read_text()
    for data in "ab":
        other[0].put("/registry/configmaps/default/a", json.dumps({"metadata": {"uid": "1"}, "data": data}))
    for cluster, config, path, cause in [
        (kubernetes.cluster, good.replace(kubernetes.url, free_url("https")), None, "refused"),
        (kubernetes.cluster, good.replace('"token"', '"as": "reader", "token"'), None, "cannot update"),
        (kubernetes.cluster, good, tmp_path, "cannot run kubectl"),
        (other, good, None, "another store"),
    ]:
        (tmp_path / "config").write_text(config)
        words = "cm/a", f"--kubeconfig={tmp_path}/config", "--allow-partial", "--yes"
        assert not undo(cluster, *words, path=path, code=1, says=[cause, "omit --kubeconfig"])
    assert kubernetes.get(f"{CORE}/configmaps/a") == before


def test_resumed_plan_is_read_back_after_compaction(kubernetes, tmp_path):
    member, key = kubernetes.cluster[0], "/registry/serviceaccounts/default/compacted"
    unreadable = b"k8s:enc:aesgcm:v1:key:" + bytes(64)
    create(kubernetes, "default", "ServiceAccount", "neighbour")
    point = member.put(key, unreadable)
    member.delete(key)
    run(ALMADIA, "snapshot", "save", tmp_path / "saved.db", f"--endpoints={member.url}", "--timeout=30s")
    planned = member.put(key, unreadable) - 1
    member.call("kv/compaction", revision=member.put("/noise"), physical=True)
    words = f"--to-revision={point}", f"--plan-revision={planned}", f"--from={tmp_path}/saved.db", "--yes"
    says = ["the API server cannot read", "not rolled back"]
    undo(kubernetes.cluster, "sa/compacted", *words, f"--kubeconfig={kubernetes.kubeconfig}", code=1, says=says)
    assert member.pairs(key)
    member.delete(key)


def test_timeout_after_write_rolls_nothing_back(kubernetes, tmp_path):
    create(kubernetes, "default", "ConfigMap", "slow")
    kubernetes.request("DELETE", f"{CORE}/configmaps/slow")
    (tmp_path / "kubectl").write_text(
        f'#!/bin/sh\n"{find_kubectl()}" "$@" || exit\n'
        'case "$3" in */slow) echo "Error from server: etcdserver: request timed out" >&2; exit 1;; esac\n'
    )
    (tmp_path / "kubectl").chmod(0o700)
    words = "cm/slow", f"--kubeconfig={kubernetes.kubeconfig}", "--yes"
    undo(kubernetes.cluster, *words, path=tmp_path, code=1, says="was not read back")
    assert kubernetes.get(f"{CORE}/configmaps/slow")
    undo(kubernetes.cluster, *words, says="continues the plan")


def test_kms_key_ids_are_compared(start_cluster):
    cluster = start_cluster(1)
    cluster[0].put("/registry/namespaces/default", json.dumps({"metadata": {"uid": "1"}}))
    for name, key_id in ("retired", "id:1"), ("current", "id:2"), ("bystander", "id:2"):
        cluster[0].put(f"/registry/secrets/default/{name}", f"k8s:enc:kms:v2:vault:\n\x01x\x12\x04{key_id}")
    for name in "retired", "current":
        cluster[0].delete(f"/registry/secrets/default/{name}")
    undo(cluster, "secret/current", "--yes", says="1 restored")
    undo(cluster, "secret/retired", "--yes", code=1, says="--assume-readable kms:v2:vault:id:1")
    for name in "kms:v2:vault:id:1", "kms:v2:vault":
        undo(cluster, "secret/retired", f"--assume-readable={name}", says="1 to restore")
