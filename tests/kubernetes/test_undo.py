"""Deletes a namespace on a real control plane, compacts the store, and restores the namespace from an archive.

Usage: scripts/kubernetes/undo.py [--encrypted] [--stay SECONDS]

Checks that Deployments, Services, Secrets, ConfigMaps and custom resources are back within 60 s with their owners and
contents, that they stay, and that watches see them return without interruption. Needs micromamba and openssl.
"""

import contextlib
import json
import threading
import time

import pytest

from lib.outcome import retryable
from tests.fixtures.commands import BackupJob, cli, follow_command

from .objects import PATHS, define, encryption_flag, has_pods, objects, populate

pytestmark = pytest.mark.retry_timeouts

# Also the plural of a cluster-scoped custom resource, whose keys then look like those of the namespace.
NAMESPACE = "shops"
RETURN_SECONDS = 60
SHOPS = "/apis/example.com/v1/shops"


class Watch(threading.Thread):
    """Collects the events of one watch request, which is never repeated."""

    def __init__(self, kubernetes, kind):
        super().__init__(name=kind, daemon=True)
        path = PATHS[kind].format(NAMESPACE)
        version = kubernetes.get(path)["metadata"]["resourceVersion"]
        self.response = kubernetes.open("GET", f"{path}?watch=1&resourceVersion={version}", timeout=3600)
        self.added: set[str] = set()
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            for event in map(json.loads, self.response):
                if event["type"] == "ERROR":
                    return
                if event["type"] == "ADDED":
                    self.added.add(f"{self.name}/{event['object']['metadata']['name']}")

    def has_added(self, names):
        assert self.is_alive(), f"the watch of {self.name} objects has ended"
        return {name for name in names if name.startswith(f"{self.name}/")} <= self.added


def test_undo_namespace(start_cluster, start_control_plane, stack, options):
    cluster = start_cluster(1)
    archive = cluster.root / "archive"
    follow = follow_command(cluster.endpoints, archive, "--exclude=/registry/events/")
    job = stack.enter_context(BackupJob(follow, cluster.root))
    flags = [encryption_flag(cluster.root, "test", "secrets", "namespaces")] if options.encrypted else []
    kubernetes = start_control_plane(cluster, *flags)
    job.wait_until_archived(cluster[0].revision())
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
    assert not objects(kubernetes, NAMESPACE)
    history = ("history", f"/registry/namespaces/{NAMESPACE}", "--from", archive)
    kubernetes.wait_for("the deletion in the archive", lambda: " delete " in cli(cluster, *history).stdout)
    cli(cluster, "compact", str(cluster[0].revision()))
    cli(cluster, "retention", "erase", "--yes")
    undo = ("undo", "--kubernetes-namespace", NAMESPACE, "--yes")
    cli(cluster, *undo, code=1)

    started = time.monotonic()
    print(cli(cluster, *undo, "--from", archive).stdout, end="")

    assert objects(kubernetes, NAMESPACE) == expected
    kubernetes.wait_for("the watches", lambda: all(watch.has_added(set(expected)) for watch in watches))
    kubernetes.wait_for("new pods", lambda: has_pods(kubernetes, NAMESPACE))
    seconds = time.monotonic() - started
    while time.monotonic() < started + seconds + options.stay:
        time.sleep(1)
        assert objects(kubernetes, NAMESPACE) == expected
    kubernetes.check_running()
    assert all(watch.is_alive() for watch in watches)
    assert not kubernetes.get(SHOPS)["items"]
    assert objects(kubernetes, "neighbor") == neighbor
    if seconds > RETURN_SECONDS:
        retryable(f"the namespace took {seconds:.1f} s to return")
    print(f"{len(expected)} objects were back after {seconds:.1f} s, and unchanged {options.stay:g} s later")
