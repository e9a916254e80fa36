"""Checks that `almadia kube undo` refuses to work on half of a cluster that is split by --etcd-servers-overrides.

Deployments, Events and Leases are in a second store. Needs micromamba and openssl.
"""


import pytest

from tests.fixtures.commands import cli

from .objects import PATHS, create, define, populate

pytestmark = pytest.mark.retry_timeouts

MOVED = ("apps/deployments", "/events", "coordination.k8s.io/leases")


def check_refused(store, target, missing):
    done = cli(store, "kube", "undo", target, "-n", "shop", "--yes", code=1, says=f"keep {missing} in another store")
    assert not done.stdout


def test_undo_overrides(start_cluster, start_control_plane):
    first, second = start_cluster(1), start_cluster(1)
    flag = "--etcd-servers-overrides=" + ",".join(f"{resource}#{second.endpoints}" for resource in MOVED)
    kubernetes = start_control_plane(first, flag, "--etcd-compaction-interval=0")
    define(kubernetes, "Widget", "Namespaced")
    kubernetes.start_controllers()
    populate(kubernetes, "shop")
    owner = kubernetes.get(PATHS["Deployment"].format("shop") + "/web")
    create(kubernetes, "shop", "ConfigMap", "owned", owner)
    kubernetes.kubectl("-n", "shop", "delete", "configmap", "owned", "settings")
    check_refused(first, "configmap/owned", "deployments")
    cli(first, "kube", "undo", "configmap/settings", "-n", "shop", "--settle=1ms", "--yes")
    kubernetes.kubectl("delete", "namespace", "shop")
    check_refused(first, "namespace/shop", "deployments")
    check_refused(second, "deployment/web", "namespaces, replicasets")
    cli(first, "kube", "undo", "namespace/shop", "--allow-partial", "--settle=1ms", "--yes")
