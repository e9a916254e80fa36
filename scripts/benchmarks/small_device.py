"""Measures idle CPU time, idle memory, and device writes per day at 3 puts/s."""

import contextlib
import os
import random
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from harness import Options, Row, TableRow, running
from processes import MemberUsage, resident_mib

from lib.cluster import Cluster
from lib.outcome import skip

PUTS_PER_SECOND, KEY_COUNT, VALUE_BYTES = 3, 30, 600
SECONDS_PER_DAY = 86_400


def one_member(options: Options) -> Iterator[Row]:
    """A single member."""
    return measure(1, "one member", options)


def three_members(options: Options) -> Iterator[Row]:
    """A cluster of three members."""
    return measure(3, "each of three members", options)


def measure(size: int, title: str, options: Options) -> Iterator[Row]:
    def row(measurement: str, unit: str, figures: Mapping[str, float]) -> Row:
        result = "; ".join(f"{name} {figure:.3g} {unit}" for name, figure in figures.items())
        is_met = figures["Almadia"] < figures["etcd"] if "etcd" in figures else None
        cells = {name: f"{figure:.3g} {unit}" for name, figure in figures.items()}
        label = f"{measurement}, {title}"
        return Row(label, "below etcd", result, is_met=is_met, published=TableRow("small-device", label, cells))

    systems = options.systems(baseline=True)
    with contextlib.ExitStack() as stack:
        clusters = {name: stack.enter_context(running(size, binary)) for name, binary in systems.items()}
        # The work that follows a start is not idle work.
        time.sleep(options.size(5, 0))
        yield row("Idle CPU", "% of a core", cpu_percent(clusters, options.size(20, 1)))
        memory = {name: resident_mib(cluster) for name, cluster in clusters.items()}
        yield row("Idle resident memory", "MiB", memory)
        put_count = options.size(30, 1) * PUTS_PER_SECOND
        written = {name: gigabytes_per_day(cluster, put_count) for name, cluster in clusters.items()}
        yield row(f"Device writes at {PUTS_PER_SECOND} puts/s of {VALUE_BYTES} B", "GB a day", written)


def cpu_percent(clusters: Mapping[str, Cluster], seconds: float) -> dict[str, float]:
    began, usage = time.monotonic(), {name: MemberUsage(cluster) for name, cluster in clusters.items()}
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    return {name: 100 * usage[name].cpu_seconds() / elapsed / len(clusters[name].members) for name in clusters}


def gigabytes_per_day(cluster: Cluster, put_count: int) -> float:
    rng, before = random.Random(1), device_bytes_written(cluster[0].root)
    for number in range(put_count):
        next_put = time.monotonic() + 1 / PUTS_PER_SECOND
        cluster[0].put(f"key-{number % KEY_COUNT}", rng.randbytes(VALUE_BYTES))
        time.sleep(max(0, next_put - time.monotonic()))
    bytes_per_put = (device_bytes_written(cluster[0].root) - before) / put_count / len(cluster.members)
    return bytes_per_put * PUTS_PER_SECOND * SECONDS_PER_DAY / 1e9


def device_bytes_written(directory: Path) -> int:
    device = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not counters.exists():
        skip(f"{directory} is not on a block device; set DATA_DIR")
    os.sync()
    return int(counters.read_text().split()[6]) * 512
