"""Checks that the commands find and decrypt Kubernetes as it is installed. Needs micromamba and openssl."""

import base64
import hashlib
import json
import re
import shlex
from pathlib import Path

import pytest

from lib.client import encode, prefix_range
from lib.control_plane import find_kubectl
from lib.member import ALMADIA, free_url
from lib.process import run
from tests.fixtures.commands import BackupJob, cli, follow_command

from .objects import PATHS, create, define

pytestmark = pytest.mark.retry_timeouts

APPLY = "--yes", "--settle=1ms"
GET = "kube", "get", "cm/web", "-n", "shop"
PLAINTEXT = "planted-plaintext"


def store(member, prefix, *kinds):
    """Writes the namespace shop, or objects in it whose data is their prefix. Returns their keys."""
    values = {}
    for kind in kinds:
        name, path = ("shop", "shop") if kind == "Namespace" else ("web", "shop/web")
        value = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "uid": kind}, "data": {"at": prefix}}
        values[f"{prefix}/{kind.lower()}s/{path}"] = json.dumps(value)
    member.put_all(values)
    return list(values)


def run_printed(plan, home, *flags):
    command = re.search(r"almadia (kube undo .* --yes)", plan.stdout)[1]
    return run(ALMADIA, *shlex.split(command), "--settle=1ms", "--timeout=60s", *flags, env={"HOME": home})


def test_prefix_is_found_in_every_source(server, start_cluster, stack, tmp_path):
    cluster = start_cluster(1, binary=server)
    member = cluster[0]
    member.put_all({f"/app/{number}/key": "" for number in range(100)} | {"/a": "", "/b/namespaces/x": "{}"})
    job = stack.enter_context(BackupJob(follow_command(cluster.endpoints, tmp_path / "archive"), tmp_path))

    def check(**expected):
        job.wait_until_archived(member.revision())
        snapshot = tmp_path / f"{member.revision()}.db"
        cli(cluster, "snapshot", "save", snapshot)
        for source in [], ["--from", snapshot], ["--from", tmp_path / "archive"]:
            cli(cluster, *GET, *source, **expected)

    store(member, "/tenants/a", "Namespace", "ConfigMap")
    member.put("/tenants/a/secrets/namespaces/x", "k8s:enc:kms:v2:a:")
    check(says="at: /tenants/a")
    store(member, "/tenants/b", "Namespace", "ConfigMap")
    check(code=2, says="/tenants/a/, /tenants/b/; select one with --kubernetes-prefix")
    cli(cluster, *GET, "--kubernetes-prefix=tenants/b/", says="at: /tenants/b")
    store(member, "/registry", "Namespace", "ConfigMap")
    check(says="at: /registry")


@pytest.mark.parametrize("prefix", ["/tenant", "/kubernetes.io"])
def test_user_finds_the_permitted_prefix(server, start_cluster, prefix):
    cluster = start_cluster(1, binary=server, tls="mutual")
    member, tls = cluster[0], cluster.certificates
    for each in "/registry", prefix:
        store(member, each, "Namespace", "ConfigMap")
    member.add_user("tenant", "pw", permType="READWRITE", **prefix_range(f"{prefix}/"))
    member.add_user("root", "pw")
    member.call("auth/enable")
    cli(cluster, *GET, *cluster.client_flags, "--user=tenant:pw", says=f"at: {prefix}")
    named = cluster.root / "tenant.crt"
    signer = "-CA", tls.ca, "-CAkey", tls.ca_key, "-addext", "basicConstraints=CA:FALSE"
    run("openssl", "req", "-x509", "-key", tls.client_key, "-subj", "/CN=tenant", "-out", named, *signer)
    point = "--to-revision=3"
    cli(cluster, "kube", "undo", "ns/shop", point, *cluster.client_flags, f"--cert={named}", says=f"under {prefix}/")


def test_other_commands_use_the_prefix(start_cluster):
    cluster = start_cluster(1)
    cluster[0].delete(store(cluster[0], "/tenant", "Namespace", "ConfigMap")[1])
    cli(cluster, "quota", "preset", "kubernetes", says="/tenant/leases/")
    cli(cluster, "kube", "deleted", says="configmap/web")
    cli(cluster, "undo", "--prefix=/tenant/configmaps/", "--to-revision=2", says="--kubernetes-prefix /tenant ")


@pytest.mark.parametrize("retained", [[], ["/kubernetes.io/", "/openshift.io/"], ["/kubernetes.io/"]], ids=len)
def test_openshift_has_two_prefixes(start_cluster, retained):
    cluster = start_cluster(1)
    member = cluster[0]
    if retained:
        cli(cluster, "retention", "set", "--erase", *(f"--prefix={prefix}" for prefix in retained))
    member.put("/kubernetes.io/namespaces/default", json.dumps({"kind": "Namespace", "metadata": {"uid": "1"}}))
    keys = store(member, "/kubernetes.io", "Namespace", "ConfigMap") + store(member, "/openshift.io", "Route")
    between = store(member, "/metrics", "ConfigMap")
    cli(cluster, "kube", "get", "route/web", "-n", "shop", says="at: /openshift.io")
    for key in keys + between:
        member.delete(key)
    cli(cluster, "kube", "deleted", says="routes.route.openshift.io/web")
    if retained:
        member.call("kv/compaction", revision=member.put("later"), physical=True)
    plan = cli(cluster, "kube", "undo", "ns/shop")
    if len(retained) == 1:
        assert "excludes the keys under /openshift.io/" in plan.stdout
        keys.pop()
    run_printed(plan, cluster.root, f"--endpoints={cluster.endpoints}")
    assert [key for key in keys + between if member.get(key)] == keys


def write_config(path, *names, salt=""):
    """Each resource has another provider. Returns the flag."""
    keys = [{"name": name, "secret": encode(hashlib.sha256((name + salt).encode()).digest())} for name in names]
    rules = [{"resources": ["serviceaccounts"], "providers": [{"identity": {}}]}]
    for resource, provider in ("secrets", "aescbc"), ("*.example.com", "secretbox"), ("*.*", "aesgcm"):
        rules.append({"resources": [resource], "providers": [{provider: {"keys": keys}}]})
    kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    path.write_text(json.dumps({**kind, "resources": rules}))
    return f"--encryption-provider-config={path}"


def test_encryption_agrees_with_the_api_server(start_cluster, start_control_plane, tmp_path):
    cluster = start_cluster(1)
    member, old = cluster[0], write_config(tmp_path / "old", "old")
    kubernetes = start_control_plane(cluster, old, "--etcd-prefix=/tenant", "--etcd-compaction-interval=0")
    define(kubernetes, "Widget", "Namespaced")
    owner = create(kubernetes, "default", "Widget", "a", data={"a": PLAINTEXT})
    create(kubernetes, "default", "Secret", "a", owner, stringData={"a": PLAINTEXT})
    create(kubernetes, "default", "ConfigMap", "a", owner, data={"a": PLAINTEXT})
    create(kubernetes, "default", "ServiceAccount", "a", owner)
    create(kubernetes, "default", "Service", "a", owner, spec={"type": "NodePort", "ports": [{"port": 80}]})
    kinds = "Widget", "Secret", "ConfigMap", "ServiceAccount", "Service"
    paths = [PATHS[kind].format("default") + "/a" for kind in kinds]
    before, point = [kubernetes.get(path).get("data") for path in paths], f"--to-revision={member.revision()}"
    cli(cluster, "kube", "get", "secret/a", old, says=encode(PLAINTEXT))
    cli(cluster, "kube", "history", "widget/a", old, says=PLAINTEXT)
    assert encode(PLAINTEXT) not in cli(cluster, "kube", "history", "secret/a", old, says="(hidden)").stdout
    for path in paths:
        kubernetes.request("DELETE", path)
    assert "encrypted" not in cli(cluster, "kube", "deleted", old, says="secret/a").stdout

    rotated = write_config(tmp_path / "rotated", "new:1", "old")
    kubernetes.start(rotated)
    create(kubernetes, "default", "Secret", "bystander")
    new, replaced = write_config(tmp_path / "new", "new:1"), write_config(tmp_path / "other", "old", salt="x")
    cli(cluster, "kube", "get", "secret/a", point, new, code=1, says="aescbc:v1:old")
    for flag, cause in (new, "lacks its key"), (replaced, "lacks its key"), (old, "the API server has"):
        cli(cluster, "kube", "undo", "secret/a", point, flag, *APPLY, code=1, says=f"{cause} aescbc:v1:old")

    plan = cli(cluster, "kube", "undo", "widget/a", new, old)
    saved = b"".join(path.read_bytes() for path in (cluster.root / ".local").rglob("*") if path.is_file())
    assert b"k8s:enc:aescbc" in saved and PLAINTEXT.encode() not in saved
    run_printed(plan, cluster.root, f"--endpoints={cluster.endpoints}")
    after = [kubernetes.get(path) for path in paths]
    assert [item.get("data") for item in after] == before
    uids = {item["metadata"]["ownerReferences"][0]["uid"] for item in after[1:]}
    assert uids == {after[0]["metadata"]["uid"]} != {owner["metadata"]["uid"]}
    # The API server can still read its bitmap of ports.
    create(kubernetes, "default", "Service", "b", spec={"type": "NodePort", "ports": [{"port": 80}]})

    kubernetes.request("PATCH", paths[2], {"data": {"a": "changed"}})
    flags = f"--endpoints={cluster.endpoints}", "--timeout=60s", f"--kubeconfig={kubernetes.kubeconfig}"
    env = {"HOME": cluster.root, "PATH": Path(find_kubectl()).parent}
    output = run(ALMADIA, "kube", "undo", "cm/a", rotated, *APPLY, *flags, env=env, says=".data.a").stdout
    assert PLAINTEXT not in output and "Not checked" not in output
    assert kubernetes.get(paths[2])["data"] == before[2]
    for resource, start in [
        ("secrets", b"k8s:enc:aescbc:v1:new:1:"),
        ("configmaps", b"k8s:enc:aesgcm:v1:new:1:"),
        ("example.com/widgets", b"k8s:enc:secretbox:v1:new:1:"),
        ("serviceaccounts", b"k8s\0"),
    ]:
        assert base64.b64decode(member.pairs(f"/tenant/{resource}/default/a")[0]["value"]).startswith(start)


def test_manifest_supplies_the_settings(start_cluster, tmp_path):
    cluster = start_cluster(1, tls="mutual")
    store(cluster[0], "/registry", "Namespace", "ConfigMap")
    _, key = store(cluster[0], "/tenant", "Namespace", "ConfigMap")
    write_config(cluster.root / "keys", "key")
    command = ["kube-apiserver", f"--etcd-servers={cluster.endpoints}", "--etcd-prefix=/tenant"]
    command += ["--etcd-cafile=/pki/ca.crt", "--etcd-certfile=/pki/client.crt", "--etcd-keyfile=/pki/client.key"]
    command += ["--encryption-provider-config=/pki/keys"]
    container = {"command": command, "volumeMounts": [{"name": "a", "mountPath": "/pki"}]}
    spec = {"containers": [container], "volumes": [{"name": "a", "hostPath": {"path": str(cluster.root)}}]}
    (tmp_path / "pod").write_text(json.dumps({"kind": "Pod", "spec": spec}))
    flag, nowhere = f"--api-server-manifest={tmp_path}/pod", free_url()
    env = {"HOME": tmp_path, "ALMADIA_ENDPOINTS": nowhere, "ALMADIA_TIMEOUT": "60s"}
    run(ALMADIA, flag, *GET, env=env, says="at: /tenant")
    run(ALMADIA, *GET, flag, "--kubernetes-prefix=/registry", env=env, says="at: /registry")
    run(ALMADIA, *GET, flag, f"--endpoints={nowhere}", "--timeout=1s", code=3, says=nowhere.removeprefix("http://"))
    cluster[0].delete(key)
    undo = ALMADIA, "kube", "undo", "cm/web", "-n", "shop", flag
    # Nothing in this store is encrypted, so the file may be another cluster's.
    run(*undo, *APPLY, env=env, code=1, says="--assume-readable aesgcm:v1:key")
    run_printed(run(*undo, "--assume-readable=aesgcm:v1:key", env=env, says=flag.replace("=", " ")), tmp_path)
    assert base64.b64decode(cluster[0].pairs(key)[0]["value"]).startswith(b"k8s:enc:aesgcm:v1:key:")
    alarmed = cluster[0].status()["header"]["member_id"]
    cluster[0].call("maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=alarmed)
    run(ALMADIA, "doctor", flag, env=env, code=1, says=f"--cacert={cluster.certificates.ca}")
