"""Scenarios in which a fault lasts until clients have written five times the size of a volume.

Anything that a fault pins, such as the leader's log or an old view, fills a volume or the memory in that time.
"""

import contextlib
import functools
import os
import sys
import time
from collections.abc import Callable, Iterator

import lasting_faults as faults
from clients import Probe, serves_reads, status, try_call
from grpc_client import Connection, message
from load_scenarios import BUDGET_MIB, data_keys, peak_memory
from scenario import Measurement, Scenario, errors, seconds, timeouts
from testbed import MIB, Testbed, fill_volume

from lib.member import Member
from lib.outcome import fail, wait_for

VOLUME_MIB = 128
VOLUMES_WRITTEN = 5
VALUE_BYTES = MIB // 4
KEYS = list(data_keys(8))
# A member reclaims space twice a second, so a faster writer fills a small volume without any fault.
SECONDS_PER_VOLUME = 10
# The time for a failover, before the load begins.
FAILOVER_SECONDS = 5
# Puts that fail for this long have stopped for good.
STALL_SECONDS_MAX = 30


def put_requests(bed: Testbed) -> Iterator[bytes]:
    count_per_volume = bed.scaled(VOLUME_MIB) * MIB // VALUE_BYTES
    for number in range(VOLUMES_WRITTEN * count_per_volume):
        next_at = time.monotonic() + SECONDS_PER_VOLUME / count_per_volume
        yield message((1, KEYS[number % len(KEYS)]), (2, os.urandom(VALUE_BYTES)))
        time.sleep(max(0, next_at - time.monotonic()))


def put_error(connection: Connection, request: bytes) -> str:
    try:
        connection.call("KV/Put", request)
    except OSError as error:
        return str(error)
    return ""


def compact(member: Member) -> object:
    return try_call(member, "kv/compaction", revision=status(member).get("header", {}).get("revision"))


def write_volumes(bed: Testbed, member: Member) -> int:
    """Writes and compacts. Returns the number of attempts that were rejected."""
    compactor, rejections = bed.track(Probe([member], compact, interval=0.5)), []
    with contextlib.closing(Connection(member.url)) as connection:
        for number, request in enumerate(put_requests(bed)):
            deadline = time.monotonic() + STALL_SECONDS_MAX
            while error := put_error(connection, request):
                rejections.append(error)
                if time.monotonic() > deadline:
                    fail(f"puts stopped after {number * VALUE_BYTES // MIB} MiB: {error}")
                time.sleep(0.2)
    compactor.stop()
    sys.stderr.writelines(f"{error}\n" for error in set(rejections))
    return len(rejections)


def recovery(bed: Testbed) -> Measurement:
    return seconds("all members serve after the repair", sum(map(bed.seconds_to_rejoin, bed.cluster)))


def outlast(
    bed: Testbed, fault: Callable[[Testbed], Iterator[Member]], slow_disks: bool, network: bool, flags: list[str]
) -> Iterator[Measurement]:
    volume_mib = bed.scaled(VOLUME_MIB)
    bed.start(flags=flags, volume_mib=volume_mib, budget_mib=BUDGET_MIB, slow_disks=slow_disks, network=network)
    bed.fill(bed.cluster[0], KEYS, VALUE_BYTES)
    with contextlib.contextmanager(fault)(bed) as member:
        writer = bed.writer([member], interval=0.25)
        time.sleep(FAILOVER_SECONDS)
        yield timeouts("rejected puts", write_volumes(bed, member))
        yield seconds("longest gap between small writes", writer.longest_gap(), goal=FAILOVER_SECONDS)
        yield peak_memory(*(one for one in bed.cluster if one.pid))
    if slow_disks:
        bed.delay_syncs(0)
    if network:
        bed.network.heal()
    bed.cluster.check_running()
    for stopped in (one for one in bed.cluster if not one.pid):
        stopped.spawn()
    yield recovery(bed)


def majority_full(bed: Testbed) -> Iterator[Measurement]:
    bed.start(volume_mib=bed.scaled(VOLUME_MIB), budget_mib=BUDGET_MIB)
    leader, (follower, _) = bed.roles()
    fillers = [fill_volume(member) for member in (leader, follower)]
    wait_for("a rejected put", lambda: not bed.put(leader))
    reader = bed.track(Probe(bed.cluster.members, serves_reads))
    with contextlib.closing(Connection(leader.url)) as connection:
        results = [put_error(connection, request) for request in put_requests(bed)]
    yield errors("puts with another result", sum("database space exceeded" not in result for result in results))
    yield seconds("longest gap between reads", reader.longest_gap(), goal=2)
    yield peak_memory(*bed.cluster)
    for filler in fillers:
        filler.unlink()
    yield recovery(bed)


def _scenario(name: str, situation: str, fault: Callable[..., Iterator[Member]], **settings: object) -> Scenario:
    run = functools.partial(
        outlast,
        fault=functools.partial(fault, **settings),
        slow_disks=fault in (faults.slow_disk, faults.all_disks_slow, faults.failed_sync),
        network=fault in (faults.cut_off, faults.bad_link, faults.flapping_link),
        # The default limit rejects a transaction that compares enough keys for a long apply.
        flags=[f"--max-answer-bytes={3 << 30}"] if fault is faults.long_applies else [],
    )
    return Scenario(f"lasting-{name}", f"lasting: {situation}", run, runs_alone=True, runs_on_etcd=False)


SCENARIOS = [
    *(
        scenario
        for role in ("leader", "follower")
        for scenario in (
            _scenario(f"{role}-disk-hangs", f"a {role}'s disk hangs", faults.slow_disk, role=role),
            _scenario(f"{role}-disk-full", f"a {role}'s volume is full", faults.full_volume, role=role),
            _scenario(f"{role}-killed", f"a {role} is killed", faults.killed, role=role),
            _scenario(f"{role}-deaf", f"a {role} receives nothing", faults.cut_off, role=role, direction="incoming"),
            _scenario(f"{role}-mute", f"a {role} sends nothing", faults.cut_off, role=role, direction="outgoing"),
        )
    ),
    _scenario("follower-disk-slow", "a follower's syncs take 1 s", faults.slow_disk, role="follower", seconds=1),
    _scenario("follower-paused", "a follower is paused", faults.paused_follower),
    _scenario("all-disks-slow", "all syncs take 30 ms", faults.all_disks_slow),
    _scenario("sync-fails", "the leader's syncs fail", faults.failed_sync),
    _scenario("slow-link", "a follower has a 200 kB/s link", faults.bad_link, bytes_per_second=2e5),
    _scenario("round-trip", "a follower has a round trip of 300 ms", faults.bad_link, delay_seconds=0.15),
    _scenario("loss", "a follower has 20 % packet loss", faults.bad_link, loss=0.2),
    _scenario("flapping", "a follower's link flaps", faults.flapping_link),
    _scenario("clock-skew", "a follower's clock is an hour ahead", faults.skewed_clock),
    _scenario("rollback", "a follower's disk is rolled back repeatedly", faults.rolled_back_disk),
    _scenario("failing-transfers", "transfers to a paused follower time out", faults.failing_transfers),
    _scenario("long-applies", "writes take seconds to apply", faults.long_applies),
    _scenario("stalled-watchers", "watchers do not read", faults.stalled_watchers),
    _scenario("slow-reader", "a client reads lists and a snapshot slowly", faults.slow_reader),
    _scenario("watched-deletions", "deletions and revocations under a `prev_kv` watcher", faults.watched_deletions),
    Scenario(
        "lasting-majority-full", "lasting: two volumes are full", majority_full, runs_alone=True, runs_on_etcd=False
    ),
]
