#!/usr/bin/env python3
"""Compares `kube get` with kubectl for every kind of a real control plane. Needs micromamba and openssl.

Also checks that kubectl creates deleted objects again from their manifests, that every name of a kind is accepted, and
what `kube history` and `kube deleted` say about real changes.
"""

import argparse
import difflib
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import fail, make_timeouts_retryable

OBJECTS = str(Path(__file__).with_name("read-objects.yaml"))
WIDGET = {
    "apiVersion": "example.com/v1",
    "kind": "Widget",
    "metadata": {"name": "small", "namespace": "shop"},
    "spec": {"numbers": [0, -1, 1.5, 0.1, 1e-7, 2**62], "on": "no", "empty": [{}, [], "", None]},
}


def kube(kubernetes: ControlPlane, *words: str) -> str:
    command = [ALMADIA, "kube", *words, f"--endpoints={kubernetes.cluster.endpoints}", "--timeout=60s"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return fail(f"kube {' '.join(words)}: {done.stderr}") if done.returncode else done.stdout


def get(kubernetes: ControlPlane, item: Any, *flags: str, kind: str | None = None) -> str:
    """Prints the same version as `item`, whatever the controllers have written since."""
    metadata = item["metadata"]
    where = [f"--namespace={metadata.get('namespace', 'default')}", f"--revision={metadata['resourceVersion']}"]
    return kube(kubernetes, "get", f"{kind or item['kind']}/{metadata['name']}", *where, *flags)


def save(kubernetes: ControlPlane, documents: list[str]) -> str:
    path = kubernetes.directory / "documents.yaml"
    path.write_text("---\n".join(documents))
    return str(path)


def parse(kubernetes: ControlPlane, documents: list[str]) -> list[Any]:
    """Reads YAML with kubectl's own parser."""
    flags = ["--local", "--type=merge", "--patch={}", "--output=json", "--show-managed-fields"]
    stream = kubernetes.kubectl("patch", "-f", save(kubernetes, documents), *flags)
    return list(json.loads("[" + stream.replace("\n}\n{", "\n},{") + "]"))


def compare_all(kubernetes: ControlPlane) -> None:
    resources = json.loads(kubernetes.kubectl("api-resources", "--verbs=watch", "--output=json"))["resources"]
    # The Events of this group are another view of those of the core group.
    resources = [one for one in resources if one.get("group") != "events.k8s.io"]
    names = ",".join(one["name"] for one in resources)
    theirs = parse(kubernetes, [kubernetes.kubectl("get", names, "-A", "--output=yaml", "--show-managed-fields")])
    ours = parse(kubernetes, [get(kubernetes, item, "--full", "--output=yaml") for item in theirs])
    differences: list[str] = []
    for pair in zip(theirs, ours, strict=True):
        expected, actual = (json.dumps(one, indent=1, sort_keys=True).splitlines() for one in pair)
        differences += difflib.unified_diff(expected, actual, pair[0]["kind"], "kube get", lineterm="")
    if differences:
        fail("\n".join(differences[:200]))
    examples = {item["kind"]: item for item in theirs}
    for resource in resources:
        item = examples.get(resource["kind"]) or fail(f"the cluster has no {resource['kind']}")
        for name in [f"{resource['name']}.{resource.get('group', '')}", *resource.get("shortNames", [])]:
            if f"\nkind: {item['kind']}\n" not in get(kubernetes, item, kind=name):
                fail(f"{name} does not name a {item['kind']}")
    print(f"{len(theirs)} objects of all {len(resources)} kinds equal kubectl's output")


def check_history(kubernetes: ControlPlane) -> None:
    kubernetes.kubectl("set", "image", "deployment/web", "web=web:broken", "-n", "shop")
    kubernetes.kubectl("scale", "deployment/web", "--replicas=1", "-n", "shop")
    lines = kube(kubernetes, "history", "deploy/web", "-n", "shop", "-o", "json").splitlines()
    changes = [json.loads(line) for line in lines]
    managers = [change["field_managers"] for change in changes]
    if managers != [["kubectl-client-side-apply"], ["kubectl-set"], ["kubectl"]] or "web:broken" not in lines[1]:
        fail(f"the history of the Deployment is wrong: {changes}")
    # The password is in an annotation as it was applied, and in `data` in base64.
    secret = kube(kubernetes, "history", "secret/db", "-n", "shop", "--full")
    if "password: (hidden)" not in secret or "swordfish" in secret or "c3dvcmRmaXNo" in secret:
        fail(f"the history of the Secret is wrong: {secret}")


def delete_and_apply(kubernetes: ControlPlane) -> None:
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
        if causes != {cause}:
            fail(f"{prefix} is listed under {causes} instead of {cause}")
    kubernetes.kubectl("apply", "-f", save(kubernetes, [get(kubernetes, item) for item in items]))
    print(f"kubectl apply has created {len(items)} deleted objects from their manifests")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cbor", action="store_true", help="store custom resources as CBOR")
    flags = ["--feature-gates=CBORServingAndStorage=true"] if parser.parse_args().cbor else []
    make_timeouts_retryable()
    with Cluster(1) as cluster, ControlPlane(cluster, flags=[*flags, "--etcd-compaction-interval=0"]) as kubernetes:
        cluster.start()
        kubernetes.start()
        kubernetes.kubectl("apply", "-f", OBJECTS)
        kubernetes.kubectl("wait", "crd/widgets.example.com", "--for=condition=Established", "--timeout=120s")
        kubernetes.request("POST", "/apis/example.com/v1/namespaces/shop/widgets", WIDGET)
        generated = ["get", "replicasets,controllerrevisions,endpoints,endpointslices,events", "-n=shop", "-o=name"]
        kubernetes.wait_for(
            "the controllers", lambda: len({name.split("/")[0] for name in kubernetes.kubectl(*generated).split()}) == 5
        )
        compare_all(kubernetes)
        check_history(kubernetes)
        delete_and_apply(kubernetes)


if __name__ == "__main__":
    main()
