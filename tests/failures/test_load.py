"""Scenarios with clients that write much, read slowly or make a member hold much in memory."""

import concurrent.futures
import contextlib
import multiprocessing
import os
import time

import pytest

from lib.client import encode
from lib.grpc_client import Connection, message
from lib.member import Member
from lib.outcome import retryable
from lib.probe import NEVER, seconds_until
from lib.resources import MIB, reset_peak_memory
from tests.fixtures.testbed import Testbed

from .load import BUDGET_MIB, DATA, background_reader, data_keys, watch_request

pytestmark = pytest.mark.alone


def start_single(bed: Testbed) -> Member:
    bed.start(1, volume_mib=None, budget_mib=BUDGET_MIB)
    return bed.cluster[0]


def write_large_values(urls: list[str], puts_per_client: int, duration: float) -> int:
    """Runs 64 clients, and returns the number of acknowledged puts."""
    value, deadline = os.urandom(MIB), time.monotonic() + duration

    def client(number: int) -> int:
        request, done = message((1, b"data/%d" % number), (2, value)), 0
        with Connection(urls[number % len(urls)]) as connection:
            while done < puts_per_client and time.monotonic() < deadline:
                try:
                    connection.call("KV/Put", request)
                    done += 1
                except OSError:
                    time.sleep(0.1)
        return done

    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        return sum(pool.map(client, range(64)))


@pytest.mark.beside_etcd
def test_large_values(bed):
    bed.start(volume_mib=None, budget_mib=256)
    members, term = bed.cluster.members, bed.term()
    lease = members[0].call("lease/grant", TTL=120)["ID"]

    def renew(member: Member) -> bool:
        return "TTL" in (member.try_call("lease/keepalive", ID=lease) or {}).get("result", {})

    # In another process, so that the load's threads do not delay the probes.
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        load = pool.submit(write_large_values, [member.url for member in members], bed.scaled(16), 15)
        client, keepalive = bed.bystander(members), bed.probe(members, renew)
        written = load.result()
    assert written or bed.is_etcd, "no large value was written"
    bed.seconds("longest gap between small writes", client.writes.longest_gap(), goal=2)
    bed.seconds("longest gap between keepalives", keepalive.longest_gap(), goal=2)
    bed.timeouts("elections", bed.term() - term)
    bed.peak_memory(*members)


@pytest.mark.beside_etcd
def test_slow_reader(bed):
    member = start_single(bed)
    bed.fill(member, [b"own/0", b"own/1"], 64 << 10)
    # Twice the budget, so that the values above are evicted. This is why the scenario is never scaled.
    bed.fill(member, data_keys(260), MIB // 2)
    time.sleep(2)
    pages = [message((1, b"data/%06d" % (page % 3 * 40)), (2, b"data0"), (3, 40)) for page in range(20)]
    # 2 MB/s.
    bed.enter_context(background_reader(member, [("KV/Range", page) for page in pages], pause=0.03))

    def latency(path: str, **request: object) -> float:
        began = time.monotonic()
        return NEVER if member.try_call(path, 10, **request) is None else time.monotonic() - began

    time.sleep(3)
    bed.seconds("another client's get", latency("kv/range", key=encode(b"own/0")), goal=1)
    key = {"key": encode(b"own/1")}
    compare = [key | {"target": "VERSION", "version": 1}]
    update = latency("kv/txn", compare=compare, success=[{"request_put": key}], failure=[{"request_range": key}])
    bed.seconds("another client's update", update, goal=1)


@pytest.mark.beside_etcd
def test_watched_delete(bed):
    member, keys, value_bytes = start_single(bed), bed.scaled(1000), MIB // 4
    bed.fill(member, data_keys(keys), value_bytes)
    time.sleep(2)
    reset_peak_memory(member.pid)
    with Connection(member.url, timeout=30) as watcher:
        # prev_kv without fragment, as kube-apiserver watches: the revision has to arrive as one response.
        watcher.send("Watch/Watch", watch_request((6, 1)), end_stream=False)
        while not watcher.received_bytes:
            watcher.receive()
        member.call("kv/deleterange", 120, **DATA)
        with contextlib.suppress(OSError):
            while watcher.received_bytes < keys * value_bytes:
                watcher.receive(MIB)
        assert watcher.received_bytes >= keys * value_bytes or bed.is_etcd, "previous values were not delivered"
    bed.peak_memory(member)


@pytest.mark.beside_etcd
def test_stalled_watchers(bed):
    member = start_single(bed)
    first_revision = member.revision() + 1
    bed.fill(member, data_keys(500), 2 << 10)
    reset_peak_memory(member.pid)
    client = bed.bystander([member])
    for _ in range(bed.scaled(100)):
        connection = bed.enter_context(Connection(member.url))
        for _ in range(10):
            connection.send("Watch/Watch", watch_request((3, first_revision)), end_stream=False)
    bed.fill(member, data_keys(500), 2 << 10)
    time.sleep(4)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), goal=2)
    bed.peak_memory(member)


@pytest.mark.beside_etcd
def test_large_lease(bed):
    member, lease, puts_per_txn = start_single(bed), 1, 128
    member.call("lease/grant", ID=lease, TTL=3600)
    keys = data_keys(bed.scaled(5000) * puts_per_txn)
    with Connection(member.url) as connection:
        for batch in zip(*[keys] * puts_per_txn, strict=True):
            puts = ((2, message((2, message((1, key), (2, b"v"), (3, lease))))) for key in batch)
            connection.call("KV/Txn", message(*puts))
    time.sleep(2)
    reset_peak_memory(member.pid)

    def is_empty() -> bool:
        response = member.try_call("kv/range", 30, count_only=True, **DATA)
        return response is not None and not int(response.get("count", 0))

    began = time.monotonic()
    # A revocation that outlasts the request timeout still completes.
    member.try_call("lease/revoke", ID=lease)
    bed.seconds("keys are deleted", seconds_until(is_empty, 60, began), tolerance=2)
    time.sleep(1)
    bed.peak_memory(member)


def test_snapshot_installed(bed):
    """etcd is left out: it sends a snapshot only to a follower that lacks more than 5,000 entries."""
    bed.start(volume_mib=None, budget_mib=BUDGET_MIB)
    leader, (absent, _) = bed.roles()
    # The follower has a full store of its own when the snapshot arrives.
    bed.fill(leader, data_keys(bed.scaled(1000)), MIB // 8)
    absent.kill()
    bed.fill(leader, data_keys(bed.scaled(4000)), MIB // 8)
    # Time for a checkpoint, after which the log no longer reaches back to the absent member.
    time.sleep(2)
    reset_peak_memory(leader.pid)
    absent.spawn()
    bed.seconds("catches up", seconds_until(absent.serves_reads, 60))
    if absent.metric("almadia_snapshots_installed_total") == 0:
        retryable("the follower caught up without a snapshot")
    bed.peak_memory(leader, absent)
