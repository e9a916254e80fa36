"""Scenarios in which an operator clones, replaces or stops members."""

import functools
import shutil
import sys
from collections.abc import Iterator

from clients import readiness_failure, seconds_until, serves_reads, status
from scenario import Measurement, Scenario, errors, seconds
from testbed import Testbed

from lib.cluster import MemberSpec
from lib.member import Member
from lib.outcome import wait_for


def cloned_member(bed: Testbed) -> Iterator[Measurement]:
    bed.start()
    leader, (original, _) = bed.roles()
    bed.writer([leader])
    clone = bed.cluster.add(MemberSpec(binary=bed.binary))
    original.stop()
    shutil.copytree(original.data_dir, clone.data_dir)
    original.start()
    clone.spawn()
    yield seconds("the clone exits", seconds_until(lambda: not clone.pid, 30))
    expected = ("duplicate member", original.peer, "empty data directory")
    yield errors("facts missing from its error", sum(text not in clone.log_tail() for text in expected))
    bed.cluster.remove(clone)

    original.stop()
    moved = bed.cluster.add(MemberSpec(binary=bed.binary))
    moved.data_dir = original.data_dir
    moved.spawn()
    yield seconds("the original rejoins at a new address", bed.seconds_to_rejoin(moved))


def rolling_replacement(bed: Testbed) -> Iterator[Measurement]:
    def passes_readyz(member: Member) -> bool:
        return readiness_failure(member) is None

    def logged_ready(member: Member) -> bool:
        return "ready to serve client requests" in member.log_tail()

    def kill_oldest_follower() -> str:
        victim = bed.roles()[1][0]
        member_id: str = status(victim)["header"]["member_id"]
        bed.cluster.remove(victim)
        return member_id

    bed.start()
    dead_id = kill_oldest_follower()
    for name, is_ready in {"/readyz": passes_readyz, "the ready line": logged_ready, "a read": serves_reads}.items():
        leader, new = bed.cluster.leader(), bed.cluster.add(MemberSpec(binary=bed.binary))
        wait_for("the removal", functools.partial(leader.call, "cluster/member/remove", ID=dead_id))
        wait_for("the addition", functools.partial(leader.call, "cluster/member/add", peerURLs=[new.peer]))
        new.spawn()
        wait_for(name, functools.partial(is_ready, new))
        dead_id = kill_oldest_follower()
        yield seconds(f"first write, after waiting for {name}", seconds_until(functools.partial(bed.put, leader), 20))


def clean_stops(bed: Testbed) -> Iterator[Measurement]:
    bed.start()
    bed.writer(bed.cluster.members, interval=0.02)
    complaints, failed_count = [], 0
    for member in bed.cluster.members * bed.scaled(6):
        offset = member.log.stat().st_size
        failed_count += member.stop() != 0
        complaints += [line for line in member.log.read_bytes()[offset:].decode().splitlines(True) if "ERROR" in line]
        member.start()
    sys.stderr.writelines(complaints)
    yield errors("errors in the log", len(complaints))
    yield errors("exit codes other than 0", failed_count)


SCENARIOS = [
    Scenario("cloned-member", "a follower is cloned", cloned_member, runs_on_etcd=False),
    Scenario("rolling-replacement", "a voter dies when a new one is ready", rolling_replacement, runs_on_etcd=False),
    Scenario("clean-stops", "members are stopped under load", clean_stops, runs_alone=True, runs_on_etcd=False),
]
