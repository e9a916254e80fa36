#!/usr/bin/env python3
"""Deletes a namespace on a real control plane, compacts the store, and restores the namespace from an archive.

Usage: undo.py [--encrypted] [--stay SECONDS]

Checks that Deployments, Services, Secrets, ConfigMaps and custom resources are back within 60 s with their owners and
contents, that they stay, and that watches see them return without interruption. Needs micromamba and openssl.
"""

import argparse
import contextlib
import json
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import fail, make_timeouts_retryable, retryable
from lib.undo_drill import PATHS, almadia, check_objects, define, encryption_flags, has_pods, objects, populate

# Also the plural of a cluster-scoped custom resource, whose keys then look like those of the namespace.
NAMESPACE = "shops"
RETURN_SECONDS = 60
SHOPS = "/apis/example.com/v1/shops"


class Watch(threading.Thread):
    """Collects the events of one watch request, which is never repeated."""

    def __init__(self, kubernetes: ControlPlane, kind: str) -> None:
        super().__init__(name=kind, daemon=True)
        path = PATHS[kind].format(NAMESPACE)
        version = kubernetes.get(path)["metadata"]["resourceVersion"]
        self.response = kubernetes.open("GET", f"{path}?watch=1&resourceVersion={version}", timeout=3600)
        self.added: set[str] = set()
        self.start()

    def run(self) -> None:
        with contextlib.suppress(OSError):
            for event in map(json.loads, self.response):
                if event["type"] == "ERROR":
                    return
                if event["type"] == "ADDED":
                    self.added.add(f"{self.name}/{event['object']['metadata']['name']}")

    def has_added(self, names: set[str]) -> bool:
        if not self.is_alive():
            fail(f"the watch of {self.name} objects has ended")
        return {name for name in names if name.startswith(f"{self.name}/")} <= self.added


def drill(kubernetes: ControlPlane, archive: str, stay_seconds: float) -> None:
    cluster = kubernetes.cluster
    define(kubernetes, "Widget", "Namespaced")
    define(kubernetes, "Shop", "Cluster")
    # Only now, because the garbage collector would take 30 s to notice new resources.
    kubernetes.start_controllers()
    kubernetes.request("POST", SHOPS, {"apiVersion": "example.com/v1", "kind": "Shop", "metadata": {"name": "closed"}})
    for namespace in (NAMESPACE, "neighbor"):
        populate(kubernetes, namespace)
    expected = objects(kubernetes, NAMESPACE)
    watches = [Watch(kubernetes, kind) for kind in PATHS]

    kubernetes.kubectl("delete", "namespace", NAMESPACE)
    kubernetes.request("DELETE", f"{SHOPS}/closed")
    kubernetes.request("DELETE", PATHS["ConfigMap"].format("neighbor") + "/settings")
    neighbor = objects(kubernetes, "neighbor")
    if left := objects(kubernetes, NAMESPACE):
        fail(f"the deletion has left {sorted(left)}")
    history = ("history", f"/registry/namespaces/{NAMESPACE}", "--from", archive)
    kubernetes.wait_for("the deletion in the archive", lambda: " delete " in almadia(cluster, *history).stdout)
    almadia(cluster, "compact", str(cluster[0].revision()))
    almadia(cluster, "retention", "erase", "--yes")
    undo = ("undo", "--kubernetes-namespace", NAMESPACE, "--yes")
    if almadia(cluster, *undo, check=False).returncode != 1:
        fail("the undo was not refused without the archive")

    started = time.monotonic()
    print(almadia(cluster, *undo, "--from", archive).stdout, end="")

    check_objects(kubernetes, NAMESPACE, expected, "after the undo")
    kubernetes.wait_for("the watches", lambda: all(watch.has_added(set(expected)) for watch in watches))
    kubernetes.wait_for("new pods", lambda: has_pods(kubernetes, NAMESPACE))
    seconds = time.monotonic() - started
    while time.monotonic() < started + seconds + stay_seconds:
        time.sleep(1)
        check_objects(kubernetes, NAMESPACE, expected, "some time after the undo")
    kubernetes.check_running()
    if not all(watch.is_alive() for watch in watches):
        fail("a watch has ended")
    if kubernetes.get(SHOPS)["items"] or objects(kubernetes, "neighbor") != neighbor:
        fail("the undo has changed objects outside the namespace")
    if seconds > RETURN_SECONDS:
        retryable(f"the namespace took {seconds:.1f} s to return")
    print(f"{len(expected)} objects were back after {seconds:.1f} s, and unchanged {stay_seconds:g} s later")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--encrypted", action="store_true", help="encrypt Secrets and Namespaces at rest")
    parser.add_argument("--stay", type=float, default=15, metavar="SECONDS", help="how long the objects must stay")
    arguments = parser.parse_args()
    make_timeouts_retryable()
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        archive = str(cluster.root / "archive")
        follow = [ALMADIA, "backup", "follow", archive, "--exclude", "/registry/events/"]
        follower = subprocess.Popen([*follow, "--endpoints", cluster.endpoints])
        stack.callback(follower.wait)
        stack.callback(follower.kill)
        flags = encryption_flags(cluster.root, "test", "secrets", "namespaces") if arguments.encrypted else []
        kubernetes = stack.enter_context(ControlPlane(cluster, controllers=False, flags=flags))
        kubernetes.start()
        history = ("history", "/registry/namespaces/default", "--from", archive)
        kubernetes.wait_for("the archive", lambda: almadia(cluster, *history, check=False).returncode == 0)
        drill(kubernetes, archive, arguments.stay)


if __name__ == "__main__":
    main()
