"""Checks that a real control plane renews Leases and deletes a namespace while it is at its rate and its quota.

ALMADIA names the binary. Needs micromamba and openssl.
"""

import itertools
import time
import urllib.error

import pytest

from lib.outcome import fail, retryable
from lib.probe import repeated
from tests.fixtures.commands import cli

pytestmark = pytest.mark.retry_timeouts

NAMESPACE = "/api/v1/namespaces/junk"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
RENEWALS = 20
NAMES = (f"map-{number}" for number in itertools.count())


def create(plane, size):
    """Returns whether a ConfigMap was created. The API server reports a rejection by the store as status 500."""
    try:
        plane.request("POST", f"{NAMESPACE}/configmaps", {"metadata": {"name": next(NAMES)}, "data": {"v": "x" * size}})
    except urllib.error.HTTPError as error:
        if error.code != 500:
            raise
        return False
    return True


def renew_beside_flood(plane):
    """Each renewal makes the Lease longer, as a change of its holder can."""
    created = []
    with repeated(lambda: created.append(create(plane, 0)), 0.005):
        lease = plane.get(f"{LEASES}/heartbeat")
        for _ in range(RENEWALS):
            time.sleep(0.25)
            lease["spec"]["holderIdentity"] += "x" * 50
            try:
                lease = plane.request("PUT", f"{LEASES}/heartbeat", lease)
            except urllib.error.HTTPError as error:
                fail(f"a Lease renewal failed: {error}")
    if all(created):
        retryable("the flood did not reach the limit")


def test_tenant_limits(start_cluster, start_control_plane):
    cluster = start_cluster(1)
    cli(cluster, "quota", "preset", "kubernetes")
    plane = start_control_plane(cluster)
    plane.start_controllers()
    plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": "junk"}})
    plane.request("POST", LEASES, {"metadata": {"name": "heartbeat"}, "spec": {"holderIdentity": "a"}})
    # Its finalizer makes the deletion take several overwrites.
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    plane.request("POST", f"{NAMESPACE}/persistentvolumeclaims", {"metadata": {"name": "data"}, "spec": claim})

    cli(cluster, "quota", "set", "/registry/", "--writes-per-second=10")
    renew_beside_flood(plane)

    cli(cluster, "quota", "set", "/registry/", "--writes-per-second=none", "--bytes=2MiB")
    for size in (100_000, 10_000, 1000, 0):
        assert not all(create(plane, size) for _ in range(100)), "the quota rejects nothing"
    renew_beside_flood(plane)
    plane.kubectl("delete", "namespace", "junk")
    plane.kubectl("create", "configmap", "after", f"--from-literal=v={'x' * 100_000}")
