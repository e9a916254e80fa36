"""Gives a store a long history of Kubernetes objects."""

import json
import random

from .client import Client
from .grpc_client import Connection, message

PODS, SETTINGS = "/registry/pods/shop/", "/registry/configmaps/shop/settings"


def stored(kind: str, name: str, value_bytes: int = 0) -> bytes:
    metadata = {"name": name, "uid": name, "annotations": {"a": random.randbytes(value_bytes // 2).hex()}}
    metadata |= {} if kind == "Namespace" else {"namespace": "shop"}
    return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata}).encode()


def create_settings(member: Client) -> int:
    """Creates a namespace and a ConfigMap, and returns the revision."""
    member.put("/registry/namespaces/shop", stored("Namespace", "shop"))
    return member.put(SETTINGS, stored("ConfigMap", "settings"))


def write_pods(member: Client, revisions: int, value_bytes: int, keys: int) -> None:
    """Writes the pods in turn. After the first round, `ignore_value` makes the store repeat their values."""
    goal, in_flight = member.revision() + revisions, 40 if value_bytes < 100_000 else 4
    with Connection(member.url) as connection:
        for number in range(revisions):
            name = f"p{number % keys}"
            value = message((2, stored("Pod", name, value_bytes)) if number < keys else (5, 1))
            # A pod must exist before it is rewritten.
            waits = number % in_flight == 0 or number >= revisions - in_flight or 0 < keys - number <= in_flight
            (connection.call if waits else connection.send)("KV/Put", message((1, f"{PODS}{name}".encode())) + value)
    assert member.revision() >= goal
