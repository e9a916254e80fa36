"""Measures the latency of puts with Poisson arrivals, on several systems in alternating rounds."""

import contextlib
import dataclasses
import math
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Options, Row, TableRow, note, running
from load import Load, expect_no_failures
from manual import compared
from plot import Point, plot_latency
from processes import MemberUsage

from lib.cluster import Cluster
from lib.member import ALMADIA
from lib.process import run

OURS, UNDELAYED = "Almadia", "without the batch delay"
RATES = [100, 1000, 3000, 6000, 10_000]
# The puts overwrite this many keys.
HOT_KEYS = 1000
NO_JOB = "no other work"


@dataclasses.dataclass(frozen=True)
class Sample:
    ops_per_second: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    server_cpu_us_per_op: float


LATENCY_COLUMNS = {"Median, ms": "p50_ms", "p99, ms": "p99_ms", "CPU time per put, µs": "server_cpu_us_per_op"}
THROUGHPUT_COLUMNS = {
    "Requests per second": "ops_per_second",
    "p99, ms": "p99_ms",
    "CPU time per request, µs": "server_cpu_us_per_op",
}
# The title, the workload and the number of clients.
CLOSED_LOOPS = [
    ("Put, 1 client on the leader", "put", 1),
    ("Put, 64 clients", "put", 64),
    ("Put, 1,024 clients", "put", 1024),
    ("Get, 64 clients", "get", 64),
    ("Compare-and-swap, 64 clients", "txn", 64),
    ("List of 500 keys, 64 clients", "range", 64),
]


def three_members(options: Options) -> Iterator[Row]:
    """Median and p99 of puts at several rates, with clients on all of three members."""
    return at_rates(3, options)


def one_member(options: Options) -> Iterator[Row]:
    """The same on one member."""
    return at_rates(1, options)


def at_rates(size: int, options: Options) -> Iterator[Row]:
    curves: dict[str, list[Point]] = {name: [] for name in options.systems()}
    with clusters_of(options, size, undelayed=True) as clusters:
        for rate in RATES[: options.size(len(RATES), 1)]:
            # A p99 needs several hundred samples.
            seconds = options.size(max(2, 500 // rate), 1)
            samples = alternate(clusters, options, "put", rate=rate, clients=1024, duration=seconds)
            for name, points in curves.items():
                points.append((rate, samples[name].p50_ms, samples[name].p99_ms))
            ours, etcd = samples[OURS], samples.get("etcd")
            yield Row(
                f"{rate:,} puts/s on {size}: median / p99",
                f"below etcd's; median at most 1.2x that {UNDELAYED}",
                listing(samples, lambda sample: f"{sample.p50_ms:.2f} / {sample.p99_ms:.1f} ms"),
                cpu(samples),
                memory(clusters),
                ours.p50_ms <= 1.2 * samples[UNDELAYED].p50_ms
                and (not etcd or (ours.p50_ms < etcd.p50_ms and ours.p99_ms < etcd.p99_ms)),
                TableRow(f"latency-{size}", f"{rate:,} puts/s", side_by_side(samples, LATENCY_COLUMNS)),
            )
    if directory := os.environ.get("PLOT_DIR"):
        plot_latency(Path(directory, f"latency-{size}.svg"), f"{size} member{'s' * (size > 1)}", curves)


def closed_loop(options: Options) -> Iterator[Row]:
    """The rate of clients that send requests in a loop, on three members."""
    with clusters_of(options, 3) as clusters:
        for title, workload, clients in CLOSED_LOOPS:
            load = {"clients": options.size(clients, 4), "target": "any" if clients > 1 else "leader"}
            samples = alternate(clusters, options, workload, duration=options.size(2, 1), **load)
            yield Row(
                title,
                "",
                listing(samples, lambda sample: f"{sample.ops_per_second:,.0f}/s, p99 {sample.p99_ms:.1f} ms"),
                cpu(samples),
                memory(clusters),
                published=TableRow("throughput", title, side_by_side(samples, THROUGHPUT_COLUMNS)),
            )


def background(options: Options) -> Iterator[Row]:
    """2,000 puts/s on three members during a snapshot and a backup of 600,000 keys."""
    keys, seconds = options.size(600_000, 2000), options.size(12, 1)
    for name, binary in options.systems(baseline=True).items():
        with running(3, binary) as cluster, contextlib.ExitStack() as files, ThreadPoolExecutor() as pool:
            preload(cluster, HOT_KEYS + keys, 400)
            for title, job in jobs(cluster, files, is_etcd=name == "etcd").items():
                os.sync()
                usage, took = MemberUsage(cluster), pool.submit(timed, job)
                load = {"rate": options.size(2000, 100), "clients": 1024, "duration": seconds}
                samples = [measure(name, cluster, "put", **load)]
                while not took.done():
                    samples.append(measure(name, cluster, "put", **load))
                sample = max(samples, key=lambda sample: sample.p99_ms)
                result = f"p99 {sample.p99_ms:,.1f} ms, longest {sample.max_ms:,.0f} ms"
                result += f"; the job took {took.result():.1f} s" * (title != NO_JOB)
                published = TableRow("background", f"Beside {title}", {name: result})
                yield Row(f"{name}: puts beside {title}", "", result, usage.cpu(), usage.memory(), published=published)


def jobs(cluster: Cluster, files: contextlib.ExitStack, is_etcd: bool) -> dict[str, Callable[[], object]]:
    """The snapshots stay until `files` is closed: with the mount option `discard`, deleting one stalls all syncs."""
    leader = cluster.leader()
    save = [f"--endpoints={leader.url}", "snapshot", "save"]

    def save_with(program: str, parent: str | Path) -> None:
        directory = files.enter_context(tempfile.TemporaryDirectory(dir=parent))
        run(program, *save, f"{directory}/file")

    found: dict[str, Callable[[], object]] = {NO_JOB: lambda: None}
    if not is_etcd:
        found["almadia snapshot save"] = lambda: save_with(ALMADIA, leader.root)
    if etcdctl := os.environ.get("ALMADIA_ETCDCTL_BIN"):
        # etcdctl syncs its whole file at the end, which delays every other sync on that disk, so that job is the last.
        found["etcdctl snapshot save to another device"] = lambda: save_with(etcdctl, "/dev/shm")
        found["etcdctl snapshot save to the members' disk"] = lambda: save_with(etcdctl, leader.root)
    else:
        note("SKIPPED: etcdctl snapshot save, because ALMADIA_ETCDCTL_BIN is not set")
    return found


def timed(job: Callable[[], object]) -> float:
    """Runs the job after the warm-up of the load."""
    time.sleep(1)
    began = time.monotonic()
    job()
    return time.monotonic() - began


@contextlib.contextmanager
def clusters_of(options: Options, size: int, undelayed: bool = False) -> Iterator[dict[str, Cluster]]:
    with contextlib.ExitStack() as stack:
        systems = options.systems(baseline=True)
        clusters = {name: stack.enter_context(running(size, binary)) for name, binary in systems.items()}
        if undelayed:
            clusters[UNDELAYED] = stack.enter_context(running(size, flags=["--max-batch-delay=0"]))
        for cluster in clusters.values():
            preload(cluster, HOT_KEYS, 256)
        yield clusters


def preload(cluster: Cluster, keys: int, value_bytes: int) -> None:
    with Load(["get"], cluster.endpoints, keys=keys, value_bytes=value_bytes, clients=1, duration="1ms") as load:
        load.report()


def alternate(clusters: Mapping[str, Cluster], options: Options, workload: str, **load: object) -> dict[str, Sample]:
    """Returns the median of each figure over the rounds."""
    rounds: dict[str, list[tuple[float, ...]]] = {name: [] for name in clusters}
    for _ in range(options.rounds):
        for name, cluster in clusters.items():
            sample = measure(name, cluster, workload, **load)
            rounds[name].append(dataclasses.astuple(sample))
    return {name: Sample(*map(statistics.median, zip(*samples, strict=True))) for name, samples in rounds.items()}


def measure(name: str, cluster: Cluster, workload: str, **settings: object) -> Sample:
    flags = ["--no-preload", "--arrivals=poisson", f"--keys={HOT_KEYS}"]
    with Load([workload], cluster.endpoints, *flags, pids=cluster.pids, **{"target": "any"} | settings) as load:
        side = load.report()["loads"][0]["sides"][0]
    if name == OURS:
        expect_no_failures(f"{workload}s", side["failures"])
    elif side["failures"]:
        note(f"{name}: these failed requests are not in the latencies: {side['failures']}")
    return Sample(*(side["figures"][field.name] or math.nan for field in dataclasses.fields(Sample)))


def side_by_side(samples: Mapping[str, Sample], columns: Mapping[str, str]) -> dict[str, str]:
    """Returns a cell for each column, with Almadia's figure, etcd's, and their ratio."""
    return {
        title: compared({name: getattr(sample, field) for name, sample in samples.items()})
        for title, field in columns.items()
    }


def listing[T](samples: Mapping[str, T], show: Callable[[T], str]) -> str:
    return "; ".join(f"{name} {show(sample)}" for name, sample in samples.items())


def cpu(samples: Mapping[str, Sample]) -> str:
    return listing(samples, lambda sample: f"{sample.server_cpu_us_per_op:,.0f} µs")


def memory(clusters: Mapping[str, Cluster]) -> str:
    return "; ".join(f"{name}: {MemberUsage(cluster).memory()}" for name, cluster in clusters.items())
