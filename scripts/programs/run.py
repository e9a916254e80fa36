#!/usr/bin/env python3
"""Runs a real program on three members, kills the leader half-way, and checks that no acknowledged write was lost.

ALMADIA names the binary (default: target/debug/almadia); a real etcd works too.
"""

import argparse
import contextlib
import http.client
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from coredns import CoreDns
from etcd_proxies import Gateway, GrpcProxy
from jetcd import Jetcd
from kube_apiserver import KubeApiserver, OldKubeApiserver
from program import Program
from seaweedfs import SeaweedFs
from traefik import Traefik
from vault import Vault

from lib.cluster import Cluster
from lib.outcome import Outcome, fail

PROGRAMS: dict[str, type[Program]] = {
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


class Writer(threading.Thread):
    """Writes new keys without interruption, so that the leader's death meets requests in flight."""

    def __init__(self, program: Program) -> None:
        super().__init__(daemon=True)
        self.program, self.stop_requested = program, threading.Event()
        self.acknowledged: dict[str, str] = {}
        self.errors: list[str] = []
        self.completed = False

    def run(self) -> None:
        while not self.stop_requested.wait(WRITE_INTERVAL_SECONDS):
            number = len(self.acknowledged) + len(self.errors)
            key, value = f"key-{number}", f"value-{number}"
            try:
                self.program.write(key, value)
                self.acknowledged[key] = value
            except (OSError, http.client.HTTPException) as error:
                self.errors.append(f"{key}: {error}")
        self.completed = True

    def await_writes(self) -> None:
        target = len(self.acknowledged) + WRITES_PER_PHASE
        self.program.wait_for("acknowledged writes", lambda: len(self.acknowledged) >= target or not self.is_alive())

    def finish(self) -> None:
        self.stop_requested.set()
        self.join()
        if not self.completed:
            fail("the writer ended with an exception")


def write_through_failover(program: Program, writer: Writer) -> float:
    """Returns the seconds from the kill to the end of the next phase."""
    writer.start()
    writer.await_writes()
    program.cluster.leader().kill()
    killed_at = time.monotonic()
    writer.await_writes()
    seconds = time.monotonic() - killed_at
    program.cluster.start()
    writer.await_writes()
    writer.finish()
    return seconds


def compare(program: Program, source: str, lookup: Callable[[str], str | None], expected: dict[str, str]) -> None:
    """Repeats a lookup only while it raises an error. A missing key is final."""
    found: dict[str, str | None] = {}

    def compare_remaining() -> bool:
        for key in [key for key in expected if key not in found]:
            found[key] = lookup(key)
            if found[key] != expected[key]:
                fail(f"acknowledged write lost: {source} of {key} gave {found[key]!r}, not {expected[key]!r}")
        return True

    program.wait_for(f"{source} of each key", compare_remaining)


def verify(program: Program, acknowledged: dict[str, str]) -> None:
    program.after_failover()
    compare(program, "a read", program.read, acknowledged)
    # The last write exists, and a watch delivers in order: once it has that one, it must have all.
    last = next(reversed(acknowledged))
    program.wait_for("the watch to reach the last write", lambda: program.watched(last))
    compare(program, "the watch", program.watched, acknowledged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", choices=PROGRAMS)
    parser.add_argument("--plant", action="store_true", help="count a write as acknowledged that was never sent")
    arguments = parser.parse_args()
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        program = PROGRAMS[arguments.program](cluster, stack)
        writer = Writer(program)
        stack.callback(writer.stop_requested.set)
        try:
            program.start()
            seconds = write_through_failover(program, writer)
            verify(program, ({"planted": "lost"} if arguments.plant else {}) | writer.acknowledged)
        except Outcome:
            print(program.log_tails(), *writer.errors[-5:], sep="\n", file=sys.stderr)
            raise
    print(
        f"{arguments.program}: ok: {len(writer.acknowledged)} acknowledged writes, none lost; {len(writer.errors)} "
        f"failed; {WRITES_PER_PHASE} writes took {seconds:.1f} s after the leader was killed"
    )


if __name__ == "__main__":
    main()
