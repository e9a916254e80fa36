"""Measures the latency of puts at a fixed rate, and the CPU time that each thread of each member spends on one."""

import dataclasses
import math
import os
import time
from collections.abc import Iterator

from harness import Row, markdown, note, running
from load import Figures, Load, expect_no_failures
from processes import cpu_seconds, thread_cpu_seconds
from scale_options import ScaleOptions
from scale_report import goals_table, publish

from lib.cluster import Cluster
from lib.outcome import fail

P99_MS_MAX, CPU_US_MAX, SERIAL_US_MAX = 25, 70, 5
VALUE_BYTES = 600
# The most puts in flight. Further puts wait, and the wait counts as latency.
CLIENTS = 1024
# The name of the threads whose number grows with the cores. Every other thread is serial.
PARALLEL_THREADS = "client"


@dataclasses.dataclass(frozen=True)
class MemberCost:
    """CPU time per put, in microseconds."""

    name: str
    total: float
    # The time and the name of each thread, the busiest first.
    threads: list[tuple[float, str]]


def write_cost(options: ScaleOptions) -> list[Row]:
    title = (
        f"write-cost: {options.writes_per_second:,.0f} puts/s of {VALUE_BYTES} B over {options.nodes:,} keys, beside "
        f"{options.objects:,} objects of {options.object_bytes} B, for {options.seconds} s, without TLS, "
        f"clients on all members, {len(os.sched_getaffinity(0))} cores.\n"
    )
    figures, costs = _measure(options.binary, options.member_flags, options)
    rows = list(_goal_rows(figures, costs, options))
    try:
        if options.etcd:
            etcd_figures, etcd_costs = _measure(options.etcd, [], options)
            rows.append(Row("etcd: puts", "", f"{etcd_figures.per_second:,.0f}/s, {etcd_figures}"))
            rows.append(Row("etcd: CPU per put, all members", "", f"{sum(cost.total for cost in etcd_costs):.1f} µs"))
    finally:
        members = (
            [cost.name, f"{cost.total:.1f}", ", ".join(f"{name} {us:.1f}" for us, name in cost.threads if us >= 0.05)]
            for cost in costs
        )
        threads = markdown(["Member", "CPU µs per put", "By thread"], members)
        publish(options.out, [title, goals_table(rows, options.short), threads])
    expect_no_failures("puts", figures.failures)
    return rows


def _goal_rows(figures: Figures, costs: list[MemberCost], options: ScaleOptions) -> Iterator[Row]:
    is_met = figures.p99_ms <= P99_MS_MAX and figures.per_second >= 0.99 * options.writes_per_second
    yield Row("puts", f"p99 {P99_MS_MAX} ms", f"{figures.per_second:,.0f}/s, {figures}", is_met=is_met)
    total = sum(cost.total for cost in costs)
    yield Row("CPU per put, all members", f"{CPU_US_MAX} µs", f"{total:.1f} µs", is_met=total <= CPU_US_MAX)
    serial = [(us, f"{name} of {cost.name}") for cost in costs for us, name in cost.threads if name != PARALLEL_THREADS]
    us, name = max(serial)
    yield Row("busiest serial thread", f"{SERIAL_US_MAX} µs", f"{us:.1f} µs, {name}", is_met=us <= SERIAL_US_MAX)


def _measure(binary: str, member_flags: list[str], options: ScaleOptions) -> tuple[Figures, list[MemberCost]]:
    note(f"write-cost: measuring {binary}")
    warm_up = 0.5 if options.short else 3
    pods = ["--nodes=1", "--api-servers=1", f"--objects={options.objects}", f"--object-bytes={options.object_bytes}"]
    puts = ["--target=any", f"--keys={options.nodes}", f"--value-bytes={VALUE_BYTES}", f"--clients={CLIENTS}"]
    puts += [f"--rate={options.writes_per_second}"]
    with running(3, binary, member_flags) as cluster:
        for workload, flags in [("kubernetes", pods + ["--compressible"] * options.compressible), ("put", puts)]:
            with Load(
                [workload], cluster.endpoints, *flags, binary=options.generator, duration="1ms", rounds=None
            ) as preload:
                output, errors = preload.process.communicate()
                if not output:
                    fail(f"the preload failed: {errors[-2000:]}")
        if not options.short:
            os.sync()
        leader = cluster.leader()
        puts += ["--no-preload", f"--warm-up={warm_up}", f"--duration={options.seconds}"]
        with Load(["put"], cluster.endpoints, *puts, binary=options.generator) as load:
            time.sleep(warm_up)
            began, before = time.monotonic(), _cpu_times(cluster)
            time.sleep(options.seconds)
            seconds, after = time.monotonic() - began, _cpu_times(cluster)
            figures = load.figures()
        scale = 1e6 / (figures.per_second * seconds) if figures.per_second else math.nan
        costs = []
        for member, (total_before, threads_before), (total, threads) in zip(cluster, before, after, strict=True):
            each = [
                ((used - threads_before.get(key, 0)) * scale, key.rpartition("/")[0]) for key, used in threads.items()
            ]
            name = member.name + " (leader)" * (member is leader)
            costs.append(MemberCost(name, (total - total_before) * scale, sorted(each, reverse=True)))
        return figures, costs


def _cpu_times(cluster: Cluster) -> list[tuple[float, dict[str, float]]]:
    cluster.check_running()
    return [(cpu_seconds(member.pid), thread_cpu_seconds(member.pid)) for member in cluster]
