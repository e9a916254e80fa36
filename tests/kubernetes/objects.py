"""Creates and compares Kubernetes objects."""

import json
import secrets
from functools import partial
from pathlib import Path
from typing import Any

from lib.client import encode
from lib.control_plane import ControlPlane

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
PATHS = {
    "Deployment": "/apis/apps/v1/namespaces/{}/deployments",
    "ReplicaSet": "/apis/apps/v1/namespaces/{}/replicasets",
    "Service": "/api/v1/namespaces/{}/services",
    "Secret": "/api/v1/namespaces/{}/secrets",
    "ConfigMap": "/api/v1/namespaces/{}/configmaps",
    "ServiceAccount": "/api/v1/namespaces/{}/serviceaccounts",
    "Widget": "/apis/example.com/v1/namespaces/{}/widgets",
}
REPLICAS = 2


def define(kubernetes: ControlPlane, kind: str, scope: str, version: str = "v1") -> None:
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": version, "served": True, "storage": True, "schema": schema}]
    spec = {"group": "example.com", "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions}
    definition = {"metadata": {"name": f"{plural}.example.com"}, "spec": spec}
    kubernetes.request("POST", DEFINITIONS, definition)
    kubernetes.wait_for(f"the resource {plural}", lambda: kubernetes.get(f"/apis/example.com/{version}/{plural}"))


def metadata(name: str, *owners: Any) -> dict[str, Any]:
    references = [
        {field: owner[field] for field in ("apiVersion", "kind")}
        | {field: owner["metadata"][field] for field in ("name", "uid")}
        | {"controller": owner is owners[0]}
        for owner in owners
        if owner
    ]
    return {"name": name, "ownerReferences": references}


def create(kubernetes: ControlPlane, namespace: str, kind: str, name: str, *owners: Any, **fields: Any) -> Any:
    """Creates an object, whose first owner is its controller. A kind that is not in PATHS is a custom one."""
    path = PATHS.get(kind, f"/apis/example.com/v1/namespaces/{{}}/{kind.lower()}s")
    version = path.split("/namespaces/")[0].split("/", 2)[2]
    body = {"apiVersion": version, "kind": kind, "metadata": metadata(name, *owners), **fields}
    return kubernetes.request("POST", path.format(namespace), body)


def populate(kubernetes: ControlPlane, namespace: str, owner: Any = None) -> None:
    add = partial(create, kubernetes, namespace)
    kubernetes.request("POST", "/api/v1/namespaces", {"metadata": metadata(namespace, owner)})
    labels = {"app": "web"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    add("Deployment", "web", spec={"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": pod})
    add("Service", "web", spec={"type": "NodePort", "selector": labels, "ports": [{"port": 80}]})
    add("ConfigMap", "settings", data={"color": "red"})
    add("Secret", "token", stringData={"token": secrets.token_hex()})
    database = add("Widget", "database", spec={"size": 3})
    add("Secret", "password", database, stringData={"password": secrets.token_hex()})
    volume = add("Widget", "volume", database, spec={"size": 1})
    add("ConfigMap", "volume", volume, data={"path": "/data"})
    kubernetes.wait_for("the pods", lambda: has_pods(kubernetes, namespace))
    root_ca = PATHS["ConfigMap"].format(namespace) + "/kube-root-ca.crt"
    kubernetes.wait_for("the root CA", lambda: kubernetes.get(root_ca))


def has_pods(kubernetes: ControlPlane, namespace: str) -> bool:
    return len(kubernetes.get(f"/api/v1/namespaces/{namespace}/pods?labelSelector=app")["items"]) == REPLICAS


def objects(kubernetes: ControlPlane, namespace: str) -> dict[str, Any]:
    """Returns the content, the owners and the deletion mark of each object."""
    items = {
        f"{kind}/{item['metadata']['name']}": item
        for kind, path in PATHS.items()
        for item in kubernetes.get(path.format(namespace))["items"]
    }
    names = {item["metadata"]["uid"]: name for name, item in items.items()}
    return {
        name: (
            item.get("spec"),
            item.get("data"),
            [names.get(owner["uid"]) for owner in item["metadata"].get("ownerReferences", [])],
            item["metadata"].get("deletionTimestamp"),
        )
        for name, item in items.items()
    }


def canonical(item: Any) -> str:
    """Unlike Python's values, their JSON distinguishes 1, 1.0 and true."""
    return json.dumps(item, indent=1, sort_keys=True)


def encryption_flag(directory: Path, key_name: str, *encrypted: str) -> str:
    keys = [{"name": key_name, "secret": encode(secrets.token_bytes(32))}]
    resources = [{"resources": encrypted, "providers": [{"aesgcm": {"keys": keys}}, {"identity": {}}]}]
    kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    (directory / "encryption.json").write_text(json.dumps({**kind, "resources": resources}))
    return f"--encryption-provider-config={directory}/encryption.json"
