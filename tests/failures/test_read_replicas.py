"""Joins, pauses, replaces and scales down the read replicas of a self-managed cluster with mutual TLS.

With --earlier, the voters run that release during the scale-down. Needs openssl.
"""

import contextlib
import os
from pathlib import Path

import pytest

from lib.cluster import Certificates, Cluster
from lib.member import ALMADIA, Member, free_port
from lib.outcome import wait_for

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


def check_learners(voter: Member, replicas: list[Member]) -> None:
    listed = voter.call("cluster/member/list", linearizable=True)["members"]
    expected = {replica.call("maintenance/status")["header"]["member_id"] for replica in replicas}
    assert len(listed) == 3 + len(replicas)
    assert {one["ID"] for one in listed if one.get("isLearner")} == expected


def put(member: Member) -> int:
    return member.put("k", os.urandom(VALUE_BYTES))


def scale_down(size_file: Path, replicas: list[Member]) -> None:
    leaving = replicas.pop()
    size_file.write_text(str(len(replicas)))
    wait_for("the replica to exit", lambda: leaving.pid is None)
    assert leaving.stop() == 0, f"{leaving.name} failed:\n{leaving.log_tail()}"


@pytest.mark.retry_timeouts
def test_read_replicas(stack, tmp_path, options):
    size_file = tmp_path / "replicas"
    size_file.write_text("2")
    members = create(stack, size_file)
    voters, replicas = members[:3], members[3:]
    start(members)
    check_learners(voters[0], replicas)

    replicas[0].pause()
    revision = max(put(replicas[1]) for _ in range(PUTS_COUNT))
    replicas[0].resume()
    assert replicas[0].wait() >= revision, "a replica served a stale linearizable read after a pause"

    replicas[0].kill()
    replicas[0].data_dir = replicas[0].root / "new-disk"
    replicas[0].start()
    check_learners(voters[0], replicas)

    if options.old:
        for voter in voters:
            voter.kill()
            Cluster.set_binary(voter, options.old)
        start(voters)
    while replicas:
        replicas[0].wait()
        assert put(replicas[0]) <= replicas[-1].wait(), "a replica served a stale linearizable read"
        scale_down(size_file, replicas)
        check_learners(voters[0], replicas)
