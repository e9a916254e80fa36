#!/usr/bin/env python3
"""Joins, pauses, replaces and scales down the read replicas of a self-managed cluster with mutual TLS.

Usage: read-replicas.py [--earlier BINARY]

With --earlier, the voters run that release during the scale-down. Needs openssl.
"""

import argparse
import base64
import contextlib
import os
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Certificates, Cluster
from lib.member import ALMADIA, Member, free_port
from lib.outcome import fail, make_timeouts_retryable, wait_for

NAMES = ("m-0", "m-1", "m-2", "m-replica-0", "m-replica-1")
HOST_PATTERN = "127.0.0.1%d"
# Together more than the socket buffers of a paused replica hold.
PUTS_COUNT, VALUE_BYTES = 100, 100_000


class SetMember(Member):
    def identity(self) -> list[str]:
        return [flag for flag in super().identity() if not flag.startswith("--initial-cluster=")]


def create(stack: contextlib.ExitStack, size_file: Path) -> list[Member]:
    hosts, ports = [HOST_PATTERN % number for number in range(len(NAMES))], (free_port(), free_port())
    certificates = Certificates(size_file.parent, set(hosts))
    command = [ALMADIA, "server", f"--peer-pattern=https://{HOST_PATTERN}:{ports[1]}", "--cluster-size=3"]
    # An earlier release cannot run at a later cluster version.
    command += ["--max-cluster-version=3", *certificates.flags("mutual")]
    members: list[Member] = []
    for name, host in zip(NAMES, hosts, strict=True):
        member = SetMember(
            *command, name=name, certificate=certificates.ca, peer_scheme="https", host=host, ports=ports
        )
        member.tls.load_cert_chain(certificates.client_cert, certificates.client_key)
        if "replica" in name:
            member.command += ["--read-replica", f"--target-size=file:{size_file}"]
        members.append(stack.enter_context(member))
    return members


def start(members: list[Member]) -> None:
    for member in members:
        member.spawn()
    for member in members:
        member.wait()


def check_learners(voter: Member, replicas: list[Member], when: str) -> None:
    listed = voter.call("cluster/member/list", linearizable=True)["members"]
    expected = {replica.call("maintenance/status")["header"]["member_id"] for replica in replicas}
    if len(listed) != 3 + len(replicas) or {one["ID"] for one in listed if one.get("isLearner")} != expected:
        fail(f"unexpected members {when}: {listed}")
    print(f"3 voters and {len(replicas)} read replicas {when}")


def put(member: Member) -> int:
    value = base64.b64encode(os.urandom(VALUE_BYTES)).decode()
    return int(member.call("kv/put", key="aw==", value=value)["header"]["revision"])


def scale_down(size_file: Path, replicas: list[Member]) -> None:
    leaving = replicas.pop()
    size_file.write_text(str(len(replicas)))
    wait_for("the replica to exit", lambda: leaving.pid is None)
    if leaving.stop() != 0:
        fail(f"{leaving.name} failed:\n{leaving.log_tail()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--earlier", metavar="BINARY", help="a release without read replicas")
    arguments = parser.parse_args()
    make_timeouts_retryable()
    signal.signal(signal.SIGTERM, lambda received, _: sys.exit(128 + received))
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        size_file = Path(root) / "replicas"
        size_file.write_text("2")
        members = create(stack, size_file)
        voters, replicas = members[:3], members[3:]
        start(members)
        check_learners(voters[0], replicas, "after the start")

        replicas[0].pause()
        revision = max(put(replicas[1]) for _ in range(PUTS_COUNT))
        replicas[0].resume()
        if replicas[0].wait() < revision:
            fail("a replica served a stale linearizable read after a pause")

        replicas[0].kill()
        replicas[0].data_dir = replicas[0].root / "new-disk"
        replicas[0].start()
        check_learners(voters[0], replicas, "after a lost disk")

        if arguments.earlier:
            for voter in voters:
                voter.kill()
                Cluster.set_binary(voter, arguments.earlier)
            start(voters)
        while replicas:
            replicas[0].wait()
            if put(replicas[0]) > replicas[-1].wait():
                fail("a replica served a stale linearizable read")
            scale_down(size_file, replicas)
            check_learners(voters[0], replicas, "after a scale-down")


if __name__ == "__main__":
    main()
