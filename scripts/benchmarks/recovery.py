"""Measures the gap after a killed leader, and the size and restart time of a member."""

import os
import statistics
import subprocess
import time
from collections.abc import Iterator, Mapping

from harness import Options, Row, TableRow, running
from latency import clusters_of, preload
from load import Load
from manual import compared, number
from processes import resident_mib

from lib.cluster import Cluster
from lib.outcome import retryable


def failover(options: Options) -> Iterator[Row]:
    """The time without writes after SIGKILL of the leader, at 500 puts/s."""
    with clusters_of(options, 3) as clusters:
        gaps: dict[str, list[float]] = {name: [] for name in clusters}
        for _ in range(options.size(5, 1)):
            for name, cluster in clusters.items():
                gaps[name].append(gap_ms(name, cluster))
    medians = {name: statistics.median(runs) for name, runs in gaps.items()}
    yield row("failover", "Median time until the next write, ms", medians)
    yield row("failover", "Longest time, ms", {name: max(runs) for name, runs in gaps.items()})


def gap_ms(name: str, cluster: Cluster) -> float:
    with Load(["failover"], cluster.endpoints, pids=cluster.pids, rounds=None, before="1s", after="4s") as load:
        gap = load.report()["median_ms"]
    cluster.start()
    return float(gap or retryable(f"{name} accepted no write for 4 s after its leader was killed"))


def footprint(options: Options) -> Iterator[Row]:
    """The memory, files and restart time of one member with a million keys of 256 B."""
    labels = ["Resident memory, MiB", "Files, MiB", "Restart after SIGKILL, s"]
    figures: dict[str, dict[str, float]] = {label: {} for label in labels}
    memory, files, restart = figures.values()
    for name, binary in options.systems(baseline=True).items():
        with running(1, binary) as cluster:
            preload(cluster, options.size(1_000_000, 2000), 256)
            # For the last checkpoint, and for freed memory to be returned.
            time.sleep(options.size(5, 0))
            memory[name] = resident_mib(cluster)
            os.sync()
            files[name] = int(subprocess.check_output(["du", "-sk", cluster[0].data_dir]).split()[0]) / 1024
            restart[name] = cluster[0].start()
    for label, by_system in figures.items():
        yield row("footprint", label, by_system)


def row(table: str, label: str, figures: Mapping[str, float]) -> Row:
    result = "; ".join(f"{name} {number(figure)}" for name, figure in figures.items())
    return Row(label, "", result, published=TableRow(table, label, {"Almadia / etcd": compared(figures)}))
