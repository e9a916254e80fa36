"""Scenarios in which an operator clones, replaces or stops members."""

import functools
import shutil

import pytest

from lib.cluster import MemberSpec
from lib.member import Member
from lib.outcome import wait_for
from lib.probe import seconds_until


def test_cloned_member(bed):
    bed.start()
    leader, (original, _) = bed.roles()
    bed.bystander([leader])
    clone = bed.cluster.add(MemberSpec(binary=bed.binary))
    original.stop()
    shutil.copytree(original.data_dir, clone.data_dir)
    original.start()
    clone.spawn()
    bed.seconds("the clone exits", seconds_until(lambda: not clone.pid, 30))
    for fact in "duplicate member", original.peer, "empty data directory":
        assert fact in clone.log_tail()
    bed.cluster.remove(clone)

    original.stop()
    moved = bed.cluster.add(MemberSpec(binary=bed.binary))
    moved.data_dir = original.data_dir
    moved.spawn()
    bed.seconds("the original rejoins at a new address", bed.seconds_to_rejoin(moved))


def test_rolling_replacement(bed):
    """A voter dies as soon as a new one shows a sign of readiness."""
    signs = {
        "/readyz": lambda member: member.readiness_failure() is None,
        "the ready line": lambda member: "ready to serve client requests" in member.log_tail(),
        "a read": Member.serves_reads,
    }

    def kill_oldest_follower() -> str:
        victim = bed.roles()[1][0]
        member_id: str = victim.status()["header"]["member_id"]
        bed.cluster.remove(victim)
        return member_id

    bed.start()
    dead_id = kill_oldest_follower()
    for name, is_ready in signs.items():
        leader, new = bed.cluster.leader(), bed.cluster.add(MemberSpec(binary=bed.binary))
        wait_for("the removal", functools.partial(leader.call, "cluster/member/remove", ID=dead_id))
        wait_for("the addition", functools.partial(leader.call, "cluster/member/add", peerURLs=[new.peer]))
        new.spawn()
        wait_for(name, functools.partial(is_ready, new))
        dead_id = kill_oldest_follower()
        bed.seconds(f"first write, after waiting for {name}", seconds_until(functools.partial(bed.put, leader), 20))


@pytest.mark.alone
def test_clean_stops(bed):
    bed.start()
    bed.bystander(bed.cluster, interval=0.02)
    for member in bed.cluster.members * bed.scaled(6):
        offset = member.log.stat().st_size
        assert member.stop() == 0
        assert "ERROR" not in member.log.read_bytes()[offset:].decode()
        member.start()
