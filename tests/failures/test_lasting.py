"""Scenarios in which a fault lasts until clients have written five times the size of a volume.

Anything that a fault pins, such as the leader's log or an old view, fills a volume or the memory in that time.
"""

import contextlib
import itertools
import os
import shutil
import time
from collections.abc import Iterator

import pytest

from lib.client import encode
from lib.grpc_client import Connection, message
from lib.member import Member
from lib.network import set_loss
from lib.outcome import fail, wait_for
from lib.probe import repeated
from lib.resources import MIB, shifted_clock
from lib.sync_delay import HANG
from tests.fixtures.testbed import Testbed

from .load import BUDGET_MIB, DATA, background_reader, data_keys, watch_request

pytestmark = pytest.mark.alone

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
    return member.try_call("kv/compaction", revision=member.status().get("header", {}).get("revision"))


def write_volumes(bed: Testbed, member: Member) -> int:
    """Writes and compacts. Returns the number of attempts that were rejected."""
    compactor, rejections = bed.probe([member], compact, interval=0.5), []
    with Connection(member.url) as connection:
        for number, request in enumerate(put_requests(bed)):
            deadline = time.monotonic() + STALL_SECONDS_MAX
            while error := put_error(connection, request):
                rejections.append(error)
                assert time.monotonic() <= deadline, f"puts stopped after {number * VALUE_BYTES // MIB} MiB: {error}"
                time.sleep(0.2)
    compactor.stop()
    print(*set(rejections), sep="\n")
    return len(rejections)


def start(bed, role="follower", **settings):
    """Returns a victim with this role, and a healthy member: the leader, unless that is the victim."""
    bed.start(volume_mib=bed.scaled(VOLUME_MIB), budget_mib=BUDGET_MIB, **settings)
    bed.fill(bed.cluster[0], KEYS, VALUE_BYTES)
    leader, (follower, _) = bed.roles()
    return (leader, follower) if role == "leader" else (follower, leader)


def outlast(bed, member, *during):
    """Requires that the member keeps serving, inside the context managers `during`, and that all recover."""
    with contextlib.ExitStack() as stack:
        for context in during:
            stack.enter_context(context)
        client = bed.bystander([member], interval=0.25)
        time.sleep(FAILOVER_SECONDS)
        bed.timeouts("rejected puts", write_volumes(bed, member))
        bed.seconds("longest gap between small writes", client.writes.longest_gap(), goal=FAILOVER_SECONDS)
        bed.peak_memory(*(one for one in bed.cluster if one.pid))
    recover(bed)


def recover(bed):
    bed.heal()
    bed.cluster.check_running()
    for stopped in (one for one in bed.cluster if not one.pid):
        stopped.spawn()
    bed.seconds("all members serve after the repair", sum(map(bed.seconds_to_rejoin, bed.cluster)))


@contextlib.contextmanager
def undisturbed(bed: Testbed, leader: Member) -> Iterator[None]:
    """Checks that there is no election, and that a short lease survives while it is renewed."""
    term, lease = bed.term(), leader.call("lease/grant", TTL=2)["ID"]

    def renew() -> None:
        if not int(leader.call("lease/keepalive", ID=lease)["result"].get("TTL", 0)):
            fail("a lease expired while it was being renewed")

    with repeated(renew, pause=0.3):
        yield
    assert bed.term() == term, "the fault caused an election"


@pytest.mark.parametrize(
    ("role", "fault"),
    [
        *itertools.product(["leader", "follower"], ["disk-hangs", "disk-full", "killed", "deaf", "mute"]),
        *itertools.product(["follower"], ["disk-slow", "paused"]),
    ],
)
def test_lasting(bed, role, fault):
    sync_seconds, during = {"disk-hangs": HANG, "disk-slow": 1}, []
    victim, healthy = start(bed, role, slow_disks=fault in sync_seconds, network=fault in ("deaf", "mute"))
    match fault:
        case "disk-full":
            bed.fill_volumes(victim)
            # The member frees space by itself, which would end the fault.
            during.append(repeated(lambda: bed.fill_volumes(victim), pause=0.1))
        case "killed":
            victim.kill()
        case "paused":
            victim.pause()
        case "deaf" | "mute":
            set_loss(bed.links(target=victim) if fault == "deaf" else bed.links(victim), 1)
        case _:
            bed.delay_syncs(sync_seconds[fault], [victim])
    outlast(bed, healthy, *during)


def test_lasting_all_disks_slow(bed):
    _, leader = start(bed, slow_disks=True)
    bed.delay_syncs(0.03)
    outlast(bed, leader)


def test_lasting_sync_fails(bed):
    victim, healthy = start(bed, "leader", slow_disks=True)
    bed.disks[victim].fails = True
    expected_exit = contextlib.ExitStack()
    expected_exit.callback(victim.kill)
    outlast(bed, healthy, expected_exit)


def outlast_bad_link(bed, **properties):
    """Degrades the links of one follower, which then makes progress but cannot keep up."""
    victim, leader = start(bed, network=True)
    for link in bed.both_ways(victim):
        vars(link).update(properties)
    outlast(bed, leader)


def test_lasting_slow_link(bed):
    outlast_bad_link(bed, bytes_per_second=2e5)


def test_lasting_round_trip(bed):
    outlast_bad_link(bed, delay_seconds=0.15)


def test_lasting_loss(bed):
    outlast_bad_link(bed, loss=0.2)


def test_lasting_flapping(bed):
    victim, leader = start(bed, network=True)
    losses = itertools.cycle([1, 0])
    outlast(bed, leader, repeated(lambda: set_loss(bed.both_ways(victim, leader), next(losses)), pause=1))


def test_lasting_clock_skew(bed):
    victim, leader = start(bed)
    victim.env |= shifted_clock("+1h")
    victim.start()
    outlast(bed, victim, undisturbed(bed, leader))
    assert "found high clock drift" in leader.log.read_text()


def test_lasting_rollback(bed):
    def roll_back() -> None:
        victim.kill()
        shutil.rmtree(victim.data_dir)
        shutil.copytree(image, victim.data_dir)
        victim.spawn()

    victim, leader = start(bed)
    victim.kill()
    image = shutil.copytree(victim.data_dir, bed.directory / "image")
    victim.start()
    outlast(bed, leader, undisturbed(bed, leader), repeated(roll_back, pause=4))
    assert "lost log entries that it had acknowledged" in leader.log.read_text()


def test_lasting_failing_transfers(bed):
    def transfer() -> None:
        assert leader.try_call("maintenance/transfer-leadership", targetID=target) is None

    victim, leader = start(bed)
    target = victim.status()["header"]["member_id"]
    victim.pause()
    outlast(bed, leader, undisturbed(bed, leader), repeated(transfer, pause=1))


def test_lasting_long_applies(bed):
    """Sends writes that compare so many keys that each takes longer than the election timeout."""

    def costly_write_seconds() -> float:
        scan = {"key": encode(b"many/"), "range_end": encode(b"many0"), "result": "GREATER", "version": 0}
        began = time.monotonic()
        leader.call("kv/txn", success=[put(b"costly"), *[{"request_txn": {"compare": [scan] * 60}}] * 60])
        return time.monotonic() - began

    def put(key: bytes) -> object:
        return {"request_put": {"key": encode(key), "value": encode(os.urandom(8))}}

    # The default limit rejects a transaction that compares enough keys for a long apply.
    _, leader = start(bed, flags=[f"--max-answer-bytes={3 << 30}"])
    while costly_write_seconds() < 1.5:
        for _ in range(8):
            leader.call("kv/txn", success=[put(b"many/" + os.urandom(8)) for _ in range(128)])
    outlast(bed, leader, undisturbed(bed, leader), repeated(costly_write_seconds, pause=4))


def test_lasting_stalled_watchers(bed):
    _, leader = start(bed)
    watcher = Connection(leader.url)
    for _ in range(20):
        watcher.send("Watch/Watch", watch_request(), end_stream=False)
    outlast(bed, leader, watcher, leader.open("watch", create_request=DATA))


def test_lasting_slow_reader(bed):
    _, leader = start(bed)
    lists = [("KV/Range", message((1, b"data/"), (2, b"data0")))] * 20
    outlast(bed, leader, background_reader(leader, [*lists, ("Maintenance/Snapshot", b"")], pause=0.5))


def test_lasting_watched_deletions(bed):
    def delete_and_revoke(member: Member) -> None:
        member.try_call("kv/deleterange", 15, **DATA)
        lease = (member.try_call("lease/grant", TTL=60) or {}).get("ID")
        puts = [{"request_put": {"key": encode(b"data/" + os.urandom(8)), "lease": lease}} for _ in range(128)]
        member.try_call("kv/txn", success=puts)
        member.try_call("lease/revoke", ID=lease)

    _, leader = start(bed)
    bed.probe([leader], delete_and_revoke, interval=1)
    outlast(bed, leader, background_reader(leader, [("Watch/Watch", watch_request((6, 1)))], pause=0))


def test_lasting_majority_full(bed):
    bed.start(volume_mib=bed.scaled(VOLUME_MIB), budget_mib=BUDGET_MIB)
    leader, (follower, _) = bed.roles()
    bed.fill_volumes(leader, follower)
    wait_for("a rejected put", lambda: not bed.put(leader))
    reader = bed.probe(bed.cluster.members, Member.serves_reads)
    with Connection(leader.url) as connection:
        results = [put_error(connection, request) for request in put_requests(bed)]
    assert not {result for result in results if "database space exceeded" not in result}
    bed.seconds("longest gap between reads", reader.longest_gap(), goal=2)
    bed.peak_memory(*bed.cluster)
    recover(bed)
