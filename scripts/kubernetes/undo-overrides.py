#!/usr/bin/env python3
"""Checks that `almadia kube undo` refuses to work on half of a cluster that is split by --etcd-servers-overrides.

Usage: undo-overrides.py

Deployments, Events and Leases are in a second store. Needs micromamba and openssl.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.outcome import fail, make_timeouts_retryable
from lib.undo_drill import PATHS, almadia, create, define, populate

MOVED = ("apps/deployments", "/events", "coordination.k8s.io/leases")


def check_refused(store: Cluster, target: str, missing: str) -> None:
    done = almadia(store, "kube", "undo", target, "-n", "shop", "--yes", check=False)
    if done.returncode != 1 or done.stdout or f"keep {missing} in another store" not in done.stderr:
        fail(f"the undo of {target} was not refused for {missing}: {done}")


def main() -> None:
    make_timeouts_retryable()
    with Cluster(1) as first, Cluster(1) as second:
        first.start()
        second.start()
        flag = "--etcd-servers-overrides=" + ",".join(f"{resource}#{second.endpoints}" for resource in MOVED)
        with ControlPlane(first, controllers=False, flags=[flag, "--etcd-compaction-interval=0"]) as kubernetes:
            kubernetes.start()
            define(kubernetes, "Widget", "Namespaced")
            kubernetes.start_controllers()
            populate(kubernetes, "shop")
            owner = kubernetes.get(PATHS["Deployment"].format("shop") + "/web")
            create(kubernetes, "shop", "ConfigMap", "owned", owner)
            kubernetes.kubectl("-n", "shop", "delete", "configmap", "owned", "settings")
            check_refused(first, "configmap/owned", "deployments")
            almadia(first, "kube", "undo", "configmap/settings", "-n", "shop", "--settle=1ms", "--yes")
            kubernetes.kubectl("delete", "namespace", "shop")
            check_refused(first, "namespace/shop", "deployments")
            check_refused(second, "deployment/web", "namespaces, replicasets")
            almadia(first, "kube", "undo", "namespace/shop", "--allow-partial", "--settle=1ms", "--yes")
    print("every undo that involves both stores was refused, and the others were applied")


if __name__ == "__main__":
    main()
