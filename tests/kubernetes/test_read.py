"""Compares `kube get` with kubectl for every kind of a real control plane. Needs micromamba and openssl.

Also checks that kubectl creates deleted objects again from their manifests, that every name of a kind is accepted, and
what `kube history` and `kube deleted` say about real changes.
"""

import json
from pathlib import Path

import pytest

from lib.client import encode
from lib.outcome import fail
from tests.fixtures.commands import cli

from .objects import canonical

pytestmark = pytest.mark.retry_timeouts

OBJECTS = str(Path(__file__).with_name("read-objects.yaml"))
WIDGET = {
    "apiVersion": "example.com/v1",
    "kind": "Widget",
    "metadata": {"name": "small", "namespace": "shop"},
    "spec": {"numbers": [0, -1, 1.5, 0.1, 1e-7, 2**62], "on": "no", "empty": [{}, [], "", None]},
}


@pytest.fixture
def kubernetes(start_cluster, start_control_plane, options):
    flags = ["--feature-gates=CBORServingAndStorage=true"] if options.cbor else []
    kubernetes = start_control_plane(start_cluster(1), *flags, "--etcd-compaction-interval=0")
    kubernetes.start_controllers()
    kubernetes.kubectl("apply", "-f", OBJECTS)
    kubernetes.kubectl("wait", "crd/widgets.example.com", "--for=condition=Established", "--timeout=120s")
    kubernetes.request("POST", "/apis/example.com/v1/namespaces/shop/widgets", WIDGET)
    generated = ["get", "replicasets,controllerrevisions,endpoints,endpointslices,events", "-n=shop", "-o=name"]
    kubernetes.wait_for(
        "the controllers", lambda: len({name.split("/")[0] for name in kubernetes.kubectl(*generated).split()}) == 5
    )
    return kubernetes


def kube(kubernetes, *words):
    return cli(kubernetes.cluster, "kube", *words).stdout


def get(kubernetes, item, *flags, kind=None):
    """Prints the same version as `item`, whatever the controllers have written since."""
    metadata = item["metadata"]
    where = [f"--namespace={metadata.get('namespace', 'default')}", f"--revision={metadata['resourceVersion']}"]
    return kube(kubernetes, "get", f"{kind or item['kind']}/{metadata['name']}", *where, *flags)


def save(kubernetes, documents):
    path = kubernetes.directory / "documents.yaml"
    path.write_text("---\n".join(documents))
    return str(path)


def parse(kubernetes, documents):
    """Reads YAML with kubectl's own parser."""
    flags = ["--local", "--type=merge", "--patch={}", "--output=json", "--show-managed-fields"]
    stream = kubernetes.kubectl("patch", "-f", save(kubernetes, documents), *flags)
    return list(json.loads("[" + stream.replace("\n}\n{", "\n},{") + "]"))


def test_kube_get_equals_kubectl(kubernetes):
    resources = json.loads(kubernetes.kubectl("api-resources", "--verbs=watch", "--output=json"))["resources"]
    # The Events of this group are another view of those of the core group.
    resources = [one for one in resources if one.get("group") != "events.k8s.io"]
    names = ",".join(one["name"] for one in resources)
    theirs = parse(kubernetes, [kubernetes.kubectl("get", names, "-A", "--output=yaml", "--show-managed-fields")])
    ours = parse(kubernetes, [get(kubernetes, item, "--full", "--output=yaml") for item in theirs])
    for expected, actual in zip(theirs, ours, strict=True):
        assert canonical(actual) == canonical(expected), expected["kind"]
    examples = {item["kind"]: item for item in theirs}
    for resource in resources:
        item = examples.get(resource["kind"]) or fail(f"the cluster has no {resource['kind']}")
        for name in [f"{resource['name']}.{resource.get('group', '')}", *resource.get("shortNames", [])]:
            assert f"\nkind: {item['kind']}\n" in get(kubernetes, item, kind=name)


def test_kube_history(kubernetes):
    kubernetes.kubectl("set", "image", "deployment/web", "web=web:broken", "-n", "shop")
    kubernetes.kubectl("scale", "deployment/web", "--replicas=1", "-n", "shop")
    lines = kube(kubernetes, "history", "deploy/web", "-n", "shop", "-o", "json").splitlines()
    managers = [json.loads(line)["field_managers"] for line in lines]
    assert managers == [["kubectl-client-side-apply"], ["kubectl-set"], ["kubectl"]]
    assert "web:broken" in lines[1]
    # The password is in an annotation as it was applied, and in `data` in base64.
    secret = kube(kubernetes, "history", "secret/db", "-n", "shop", "--full")
    assert "password: (hidden)" in secret and "swordfish" not in secret and encode("swordfish") not in secret


def test_kube_deleted_and_apply(kubernetes):
    items = json.loads(kubernetes.kubectl("get", "-f", OBJECTS, "--output=json"))["items"]
    kubernetes.kubectl("delete", "deployment/web", "crd/widgets.example.com", "-n", "shop", "--cascade=foreground")
    kubernetes.kubectl("delete", "-f", OBJECTS, "--ignore-not-found")
    deletions = [json.loads(line) for line in kube(kubernetes, "deleted", "--since=1h", "-o", "json").splitlines()]
    for prefix, cause in [
        ("replicaset/web-", "deployment/web"),
        ("widgets.example.com/small", "customresourcedefinition/widgets.example.com"),
        ("serviceaccount/default", "namespace/shop"),
    ]:
        causes = {one["cause"] and one["cause"]["object"] for one in deletions if one["object"].startswith(prefix)}
        assert causes == {cause}, prefix
    kubernetes.kubectl("apply", "-f", save(kubernetes, [get(kubernetes, item) for item in items]))
