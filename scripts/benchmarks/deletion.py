"""Measures the latency of puts while one request deletes very many keys."""

import functools
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import Options, Row, TableRow, running
from latency import OURS, measure, timed
from processes import MemberUsage

from lib.client import prefix_range
from lib.cluster import Cluster
from lib.outcome import fail

LEASE, BATCH_KEYS, VALUE_BYTES = 7, 4000, 100
RANGE = prefix_range("deleted/")
P99_RATIO_MAX = 10


def deletion(options: Options) -> Iterator[Row]:
    """2,000 puts/s on three members while 600,000 or 6 million keys are deleted, by range or with their lease."""
    for keys in [BATCH_KEYS] if options.short else [600_000, 6_000_000]:
        for lease in (0, LEASE):
            for name, binary in options.systems(baseline=True).items():
                # The larger deletion outlasts the request timeout of earlier releases, and both outlast etcd's.
                if name == OURS or (name != "etcd" and keys <= 600_000):
                    with running(3, binary, [f"--max-txn-ops={BATCH_KEYS}"]) as cluster:
                        fill(cluster, keys, lease)
                        yield compare(name, cluster, keys, lease, options)


def fill(cluster: Cluster, keys: int, lease: int) -> None:
    leader, value = cluster.leader(), "v" * VALUE_BYTES
    leader.call("lease/grant", ID=LEASE, TTL=3600)
    for first in range(0, keys, BATCH_KEYS):
        leader.put_all({f"deleted/{number:010}": value for number in range(first, first + BATCH_KEYS)}, lease=lease)
    time.sleep(keys / 600_000)
    os.sync()


def compare(name: str, cluster: Cluster, keys: int, lease: int, options: Options) -> Row:
    """Compares a quiet period with the worst one from the request to the end of its background work."""
    load = {"rate": options.size(2000, 100), "clients": 1024, "duration": options.size(12, 1)}
    period = functools.partial(measure, name, cluster, "put", **load)
    quiet, usage = period(), MemberUsage(cluster)
    with ThreadPoolExecutor() as pool:
        took = pool.submit(timed, lambda: delete(cluster, keys, lease))
        samples = [period()]
        while not took.done() or any(member.metric("almadia_deletion_pending") for member in cluster):
            samples.append(period())
    p99_ms, max_ms = max(sample.p99_ms for sample in samples), max(sample.max_ms for sample in samples)
    cells = {
        "Quiet p99": f"{quiet.p99_ms:.1f} ms",
        "p99": f"{p99_ms:,.1f} ms ({p99_ms / quiet.p99_ms:.1f}\N{MULTIPLICATION SIGN})",
        "Longest put": f"{max_ms:,.0f} ms",
        "The deletion": f"{took.result() * 1000:,.0f} ms",
    }
    title = f"{'Lease' if lease else 'Range'} of {keys:,} keys"
    return Row(
        f"{name}: {title}",
        f"{P99_RATIO_MAX}\N{MULTIPLICATION SIGN} the quiet p99",
        "; ".join(f"{column.lower()} {cell}" for column, cell in cells.items()),
        usage.cpu(),
        usage.memory(),
        is_met=p99_ms <= P99_RATIO_MAX * quiet.p99_ms if name == OURS else None,
        published=TableRow("deletion", title, cells) if name == OURS else None,
    )


def delete(cluster: Cluster, keys: int, lease: int) -> None:
    member = cluster.members[0]
    if lease:
        member.call("lease/revoke", ID=lease)
    elif (deleted := int(member.call("kv/deleterange", 120, **RANGE)["deleted"])) != keys:
        fail(f"{deleted} of {keys} keys were deleted")
    if remaining := member.call("kv/range", 120, count_only=True, **RANGE).get("count"):
        fail(f"{remaining} deleted keys are still visible")
