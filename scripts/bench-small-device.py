#!/usr/bin/env python3
"""Measures what a member costs on a small device: idle CPU, idle memory, and device writes per day at 3 puts/s.

    ALMADIA_ETCD_BIN=DIR/bin/etcd scripts/bench-small-device.py

The systems run at the same time, with their default settings. Figures are the mean per member. ALMADIA names the
binary, and DATA_DIR a directory on a real disk. Writes are the bytes that the kernel charges to the process, which
omit the file system's journal; a day is extrapolated from 30 seconds.
"""

import base64
import contextlib
import os
import random
import statistics
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent / "benchmarks"))

from harness import Options, Row, main, running

from lib.cluster import Cluster
from lib.outcome import fail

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
        return Row(f"{measurement}, {title}", "below etcd", result, is_met=is_met)

    systems = options.systems() | ({"baseline": options.baseline} if options.baseline else {})
    with contextlib.ExitStack() as stack:
        clusters = {name: stack.enter_context(running(size, binary)) for name, binary in systems.items()}
        # The work that follows a start is not idle work.
        time.sleep(options.size(5, 0))
        yield row("Idle CPU", "% of a core", cpu_percent(clusters, options.size(20, 1)))
        memory = {name: mean_field(cluster, "status", "VmRSS") / 1024 for name, cluster in clusters.items()}
        yield row("Idle resident memory", "MiB", memory)
        written = gigabytes_per_day(clusters, options.size(30, 1) * PUTS_PER_SECOND)
        yield row(f"Device writes at {PUTS_PER_SECOND} puts/s of {VALUE_BYTES} B", "GB a day", written)


def cpu_percent(clusters: Mapping[str, Cluster], seconds: float) -> dict[str, float]:
    began, before = time.monotonic_ns(), {name: thread_cpu_ns(cluster) for name, cluster in clusters.items()}
    time.sleep(seconds)
    percent = {}
    for name, cluster in clusters.items():
        used_ns = sum(ns - before[name].get(thread, 0) for thread, ns in thread_cpu_ns(cluster).items())
        percent[name] = 100 * used_ns / (time.monotonic_ns() - began) / len(cluster.members)
    return percent


def thread_cpu_ns(cluster: Cluster) -> dict[str, int]:
    """Returns the CPU time by thread ID. The 10 ms ticks of /proc/PID/stat are too coarse for an idle process."""
    cluster.check_running()
    threads = {}
    for member in cluster:
        for task in Path(f"/proc/{member.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                threads[task.name] = int((task / "schedstat").read_text().split()[0])
    return threads or fail("this kernel has no /proc/PID/schedstat")


def gigabytes_per_day(clusters: Mapping[str, Cluster], put_count: int) -> dict[str, float]:
    rng = random.Random(1)
    # A write to a page that is already dirty is not charged again.
    os.sync()
    before = {name: mean_field(cluster, "io", "write_bytes") for name, cluster in clusters.items()}
    for number in range(put_count):
        next_put = time.monotonic() + 1 / PUTS_PER_SECOND
        key, value = f"key-{number % KEY_COUNT}".encode(), rng.randbytes(VALUE_BYTES)
        for cluster in clusters.values():
            cluster[0].call("kv/put", key=base64.b64encode(key).decode(), value=base64.b64encode(value).decode())
        time.sleep(max(0, next_put - time.monotonic()))
    scale = SECONDS_PER_DAY * PUTS_PER_SECOND / put_count / 1e9
    return {name: (mean_field(each, "io", "write_bytes") - before[name]) * scale for name, each in clusters.items()}


def mean_field(cluster: Cluster, file: str, field: str) -> float:
    """Returns the members' mean of a field in /proc/PID/FILE."""
    cluster.check_running()
    texts = (Path(f"/proc/{member.pid}/{file}").read_text() for member in cluster)
    return statistics.mean(int(text.split(f"\n{field}:")[1].split()[0]) for text in texts)


if __name__ == "__main__":
    main(__doc__, {"one-member": one_member, "three-members": three_members})
