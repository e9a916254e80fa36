#!/usr/bin/env python3
"""Checks that a real control plane renews Leases and deletes a namespace while it is at its rate and its quota.

ALMADIA names the binary. Needs micromamba and openssl.
"""

import contextlib
import itertools
import sys
import threading
import time
import urllib.error
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / name) for name in ("", "benchmarks")]
from processes import almadia

from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.outcome import fail, make_timeouts_retryable, retryable

NAMESPACE = "/api/v1/namespaces/junk"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
RENEWALS = 20
NAMES = (f"map-{number}" for number in itertools.count())


def create(plane: ControlPlane, size: int) -> bool:
    """Returns whether a ConfigMap was created. The API server reports a rejection by the store as status 500."""
    try:
        plane.request("POST", f"{NAMESPACE}/configmaps", {"metadata": {"name": next(NAMES)}, "data": {"v": "x" * size}})
    except urllib.error.HTTPError as error:
        if error.code != 500:
            raise
        return False
    return True


@contextlib.contextmanager
def flooding(plane: ControlPlane) -> Iterator[None]:
    stop = threading.Event()

    def flood() -> int:
        with plane.one_connection():
            return sum(not create(plane, 0) for _ in iter(lambda: stop.wait(0.005), True))

    with ThreadPoolExecutor() as pool:
        rejected = pool.submit(flood)
        try:
            yield
        finally:
            stop.set()
    if not rejected.result():
        retryable("the flood did not reach the limit")
    print(f"{RENEWALS} of {RENEWALS} renewals succeeded beside {rejected.result()} rejected writes")


def renew(plane: ControlPlane) -> None:
    """Each renewal makes the Lease longer, as a change of its holder can."""
    lease = plane.get(f"{LEASES}/heartbeat")
    for _ in range(RENEWALS):
        time.sleep(0.25)
        lease["spec"]["holderIdentity"] += "x" * 50
        try:
            lease = plane.request("PUT", f"{LEASES}/heartbeat", lease)
        except urllib.error.HTTPError as error:
            fail(f"a Lease renewal failed: {error}")


def main() -> None:
    make_timeouts_retryable()
    with Cluster(1) as cluster, ControlPlane(cluster) as plane:
        cluster.start()
        quota = [f"--endpoints={cluster.endpoints}", "quota"]
        almadia(*quota, "preset", "kubernetes")
        plane.start()
        plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": "junk"}})
        plane.request("POST", LEASES, {"metadata": {"name": "heartbeat"}, "spec": {"holderIdentity": "a"}})
        # Its finalizer makes the deletion take several overwrites.
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        plane.request("POST", f"{NAMESPACE}/persistentvolumeclaims", {"metadata": {"name": "data"}, "spec": claim})

        almadia(*quota, "set", "/registry/", "--writes-per-second=10")
        with flooding(plane):
            renew(plane)

        almadia(*quota, "set", "/registry/", "--writes-per-second=none", "--bytes=2MiB")
        for size in (100_000, 10_000, 1000, 0):
            if all(create(plane, size) for _ in range(100)):
                fail("the quota rejects nothing")
        with flooding(plane):
            renew(plane)
        plane.kubectl("delete", "namespace", "junk")
        plane.kubectl("create", "configmap", "after", f"--from-literal=v={'x' * 100_000}")
        print("a namespace was deleted at a full quota, and its space is usable again")


if __name__ == "__main__":
    main()
