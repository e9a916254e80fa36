"""Defines the faults of lasting_scenarios.py.

Each is a generator that begins the fault, yields a member that must keep serving, and then repairs what the runner does
not: the runner itself restores links and sync times, and restarts members.
"""

import contextlib
import itertools
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Literal

from clients import Probe, encode, status, try_call
from grpc_client import Connection, message
from load_scenarios import DATA, watch_request
from network_scenarios import set_loss
from sync_delay import HANG
from testbed import Testbed, fill_volume, shifted_clock

from lib.member import Member
from lib.outcome import fail

Role = Literal["leader", "follower"]


def pick(bed: Testbed, role: Role) -> tuple[Member, Member]:
    """Returns the victim and a healthy member."""
    leader, (follower, _) = bed.roles()
    return (leader, follower) if role == "leader" else (follower, leader)


def slow_disk(bed: Testbed, role: Role, seconds: float = HANG) -> Iterator[Member]:
    victim, healthy = pick(bed, role)
    bed.delay_syncs(seconds, [victim])
    yield healthy


def all_disks_slow(bed: Testbed) -> Iterator[Member]:
    bed.delay_syncs(0.03)
    yield bed.cluster.leader()


def full_volume(bed: Testbed, role: Role) -> Iterator[Member]:
    victim, healthy = pick(bed, role)
    filler = fill_volume(victim)
    # The member frees space by itself, which would end the fault.
    refill = Probe([victim], fill_volume)
    yield healthy
    refill.stop()
    time.sleep(1)
    filler.unlink()


def failed_sync(bed: Testbed) -> Iterator[Member]:
    victim, healthy = pick(bed, "leader")
    bed.disks[bed.index(victim)].fails = True
    yield healthy
    bed.disks[bed.index(victim)].fails = False
    victim.kill()


def killed(bed: Testbed, role: Role) -> Iterator[Member]:
    victim, healthy = pick(bed, role)
    victim.kill()
    yield healthy


def paused_follower(bed: Testbed) -> Iterator[Member]:
    victim, healthy = pick(bed, "follower")
    victim.pause()
    yield healthy
    victim.resume()


def cut_off(bed: Testbed, role: Role, direction: Literal["incoming", "outgoing"]) -> Iterator[Member]:
    victim, healthy = pick(bed, role)
    set_loss(getattr(bed.network, direction)(bed.index(victim)), 1)
    yield healthy


def bad_link(bed: Testbed, **properties: float) -> Iterator[Member]:
    """Degrades the links of one follower, which then makes progress but cannot keep up."""
    victim, healthy = pick(bed, "follower")
    for link in bed.network.incoming(bed.index(victim)) + bed.network.outgoing(bed.index(victim)):
        vars(link).update(properties)
    yield healthy


def flapping_link(bed: Testbed) -> Iterator[Member]:
    victim, healthy = pick(bed, "follower")
    links, losses = bed.network.between(bed.index(victim), bed.index(healthy)), itertools.cycle([1, 0])
    switch = Probe([victim], lambda _: set_loss(links, next(losses)), interval=1)
    yield healthy
    switch.stop()
    time.sleep(1)


@contextlib.contextmanager
def repeated(action: Callable[[], object], pause: float) -> Iterator[None]:
    """Repeats an action in the background. At the end, waits for the last one and raises any error."""
    stopped = threading.Event()

    def repeat() -> None:
        while not stopped.wait(pause):
            action()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stopped.set()
        running.result()


@contextlib.contextmanager
def undisturbed(bed: Testbed, leader: Member) -> Iterator[None]:
    """Checks that there is no election, and that a short lease survives while it is renewed."""
    term, lease = bed.term(), leader.call("lease/grant", TTL=2)["ID"]

    def renew() -> None:
        if not int(leader.call("lease/keepalive", ID=lease)["result"].get("TTL", 0)):
            fail("a lease expired while it was being renewed")

    with repeated(renew, pause=0.3):
        yield
    if bed.term() != term:
        fail("the fault caused an election")


def expect_logged(member: Member, text: str) -> None:
    if text not in member.log.read_text():
        fail(f"{member.name} did not log `{text}`")


def skewed_clock(bed: Testbed) -> Iterator[Member]:
    victim, leader = pick(bed, "follower")
    victim.env |= shifted_clock("+1h")
    victim.start()
    with undisturbed(bed, leader):
        yield victim
    expect_logged(leader, "found high clock drift")


def rolled_back_disk(bed: Testbed) -> Iterator[Member]:
    def roll_back() -> None:
        victim.kill()
        shutil.rmtree(victim.data_dir)
        shutil.copytree(image, victim.data_dir)
        victim.spawn()

    victim, leader = pick(bed, "follower")
    victim.kill()
    image = shutil.copytree(victim.data_dir, bed.directory / "image")
    victim.start()
    with undisturbed(bed, leader), repeated(roll_back, pause=4):
        yield leader
    expect_logged(leader, "lost log entries that it had acknowledged")


def failing_transfers(bed: Testbed) -> Iterator[Member]:
    def transfer() -> None:
        if try_call(leader, "maintenance/transfer-leadership", targetID=target) is not None:
            fail("a transfer to a paused member reported success")

    victim, leader = pick(bed, "follower")
    target = status(victim)["header"]["member_id"]
    victim.pause()
    with undisturbed(bed, leader), repeated(transfer, pause=1):
        yield leader
    victim.resume()


def long_applies(bed: Testbed) -> Iterator[Member]:
    """Sends writes that compare so many keys that each takes longer than the election timeout."""

    def costly_write_seconds() -> float:
        scan = {"key": encode(b"many/"), "range_end": encode(b"many0"), "result": "GREATER", "version": 0}
        began = time.monotonic()
        leader.call("kv/txn", success=[put(b"costly"), *[{"request_txn": {"compare": [scan] * 60}}] * 60])
        return time.monotonic() - began

    def put(key: bytes) -> object:
        return {"request_put": {"key": encode(key), "value": encode(os.urandom(8))}}

    leader = bed.cluster.leader()
    while costly_write_seconds() < 1.5:
        for _ in range(8):
            leader.call("kv/txn", success=[put(b"many/" + os.urandom(8)) for _ in range(128)])
    with undisturbed(bed, leader), repeated(costly_write_seconds, pause=4):
        yield leader


def stalled_watchers(bed: Testbed) -> Iterator[Member]:
    leader = bed.cluster.leader()
    with contextlib.closing(Connection(leader.url)) as watcher, leader.open("watch", create_request=DATA):
        for _ in range(20):
            watcher.send("Watch/Watch", watch_request(), end_stream=False)
        yield leader


@contextlib.contextmanager
def background_reader(member: Member, calls: list[tuple[str, bytes]], pause: float) -> Iterator[None]:
    """Starts gRPC calls, and reads their responses with a pause after each read."""

    def read() -> None:
        with contextlib.suppress(OSError):
            while True:
                connection.receive()
                time.sleep(pause)

    with contextlib.closing(Connection(member.url)) as connection:
        for method, request in calls:
            connection.send(method, request)
        threading.Thread(target=read, daemon=True).start()
        yield
        if not connection.received_bytes:
            fail("the reader received nothing, so the scenario tested nothing")


def slow_reader(bed: Testbed) -> Iterator[Member]:
    leader = bed.cluster.leader()
    lists = [("KV/Range", message((1, b"data/"), (2, b"data0")))] * 20
    with background_reader(leader, [*lists, ("Maintenance/Snapshot", b"")], pause=0.5):
        yield leader


def watched_deletions(bed: Testbed) -> Iterator[Member]:
    def delete_and_revoke(member: Member) -> None:
        try_call(member, "kv/deleterange", 15, **DATA)
        lease = (try_call(member, "lease/grant", TTL=60) or {}).get("ID")
        puts = [{"request_put": {"key": encode(b"data/" + os.urandom(8)), "lease": lease}} for _ in range(128)]
        try_call(member, "kv/txn", success=puts)
        try_call(member, "lease/revoke", ID=lease)

    leader = bed.cluster.leader()
    with background_reader(leader, [("Watch/Watch", watch_request((6, 1)))], pause=0):
        bed.track(Probe([leader], delete_and_revoke, interval=1))
        yield leader
