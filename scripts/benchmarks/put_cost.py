"""Counts the context switches of a put, and measures the CPU time that the store's threads spend on it."""

import collections
import statistics
from collections.abc import Iterator

import latency
from harness import Options, Row
from processes import threads

from lib.cluster import Cluster

SWITCHES, STORE_US = "context switches", "µs of CPU time in the apply and storage threads"
STORE_THREADS = ("apply", "keeper")


def put_cost(options: Options) -> Iterator[Row]:
    """Context switches per put at 1,000 puts/s, and the store's CPU time per put with 1,024 clients."""
    with latency.clusters_of(options, 3) as clusters:
        yield _row("1,000 puts/s", SWITCHES, clusters, options, rate=options.size(1000, 100))
        ours = {name: cluster for name, cluster in clusters.items() if name != "etcd"}
        yield _row("1,024 clients", STORE_US, ours, options)


def _row(title: str, counter: str, clusters: dict[str, Cluster], options: Options, **load: object) -> Row:
    # A round of the closed loop includes a checkpoint.
    load |= {"clients": options.size(1024, 4), "duration": options.size(6, 1)}
    rounds = collections.defaultdict(list)
    for _ in range(options.rounds):
        for name, cluster in clusters.items():
            revision, before = cluster[0].revision(), _counters(cluster)[counter]
            latency.measure(name, cluster, "put", **load)
            rounds[name].append((_counters(cluster)[counter] - before) / (cluster[0].revision() - revision))
    result = "; ".join(f"{name} {statistics.mean(counts):.1f}" for name, counts in rounds.items())
    return Row(f"{title}: {counter} per put", "", result)


def _counters(cluster: Cluster) -> dict[str, float]:
    """Returns the totals of all members. Context switches include preemptions."""
    running = [thread for member in cluster for thread in threads(member.pid)]
    store_seconds = sum(thread.cpu_seconds for thread in running if thread.name in STORE_THREADS)
    return {SWITCHES: sum(thread.switches for thread in running), STORE_US: store_seconds * 1e6}
