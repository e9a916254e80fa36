"""Runs a real program on three members, kills the leader half-way, and checks that no acknowledged write was lost.

ALMADIA names the binary (default: target/debug/almadia); a real etcd works too.
"""

import itertools

import pytest

from lib.client import REQUEST_ERRORS
from lib.probe import repeated

from .coredns import CoreDns
from .etcd_proxies import Gateway, GrpcProxy
from .jetcd import Jetcd
from .kube_apiserver import KubeApiserver, OldKubeApiserver
from .seaweedfs import SeaweedFs
from .traefik import Traefik
from .vault import Vault

PROGRAMS = {
    "coredns": CoreDns,
    "gateway": Gateway,
    "grpc-proxy": GrpcProxy,
    "jetcd": Jetcd,
    "kubernetes": KubeApiserver,
    "kubernetes-old": OldKubeApiserver,
    "seaweedfs": SeaweedFs,
    "traefik": Traefik,
    "vault": Vault,
}

# Acknowledged writes before the leader is killed, while it is down, and after it has returned.
WRITES_PER_PHASE = 20
WRITE_INTERVAL_SECONDS = 0.02


def write_through_failover(program):
    """Writes new keys without interruption, so that the leader's death meets requests in flight."""
    acknowledged, numbers = {}, itertools.count()

    def write(number):
        key, value = f"key-{number}", f"value-{number}"
        try:
            program.write(key, value)
            acknowledged[key] = value
        except REQUEST_ERRORS as error:
            print(f"the write of {key} failed: {error}")

    def await_writes():
        target = len(acknowledged) + WRITES_PER_PHASE
        program.wait_for("acknowledged writes", lambda: len(acknowledged) >= target)

    with repeated(lambda: write(next(numbers)), WRITE_INTERVAL_SECONDS):
        await_writes()
        program.cluster.leader().kill()
        await_writes()
        program.cluster.start()
        await_writes()
    return acknowledged


def compare(program, lookup, expected):
    """Repeats a lookup only while it raises an error. A missing key is final."""
    remaining = dict(expected)

    def compare_remaining():
        for key in list(remaining):
            assert lookup(key) == remaining.pop(key), "acknowledged write lost"
        return True

    program.wait_for("a lookup of each key", compare_remaining)


@pytest.mark.parametrize("name", PROGRAMS)
def test_program(name, cluster, stack, options):
    program = stack.enter_context(PROGRAMS[name](cluster))
    program.start()
    acknowledged = ({"planted": "lost"} if options.plant else {}) | write_through_failover(program)
    program.after_failover()
    compare(program, program.read, acknowledged)
    # The last write exists, and a watch delivers in order: once it has that one, it must have all.
    last = next(reversed(acknowledged))
    program.wait_for("the watch to reach the last write", lambda: program.watched(last))
    compare(program, program.watched, acknowledged)
