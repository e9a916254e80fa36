"""Measures what each command costs the etcd in ALMADIA_ETCD_BIN, which needs etcdctl beside it.

Needs the Python package h2. docs/guides/beside-etcd.md describes the method.
"""

import contextlib
import os
from collections.abc import Iterator

import harness
from beside_etcd_run import Cost, Shape, Site
from harness import Options, Row

from lib.etcd_commands import MEASURED, Command
from lib.member import ALMADIA
from lib.outcome import fail, skip

LATENCY_RATIO_MAX, GROWTH_MAX, MEMORY_MIB_MAX = 1.5, 15, 256
# A shorter command is repeated, so that the bystander's p99 rests on 300 puts.
SECONDS_MIN = 3
# A smaller cost is mostly that of the bystander, so growth is taken from this one.
NOISE_SECONDS = 0.01
REFERENCE = Command("snapshot save reference.db", "Snapshot saved")


def measure(site: Site, program: str, command: Command, seconds_min: float) -> Cost:
    os.sync()
    cost = Cost()
    while not cost.runs or (cost.seconds < seconds_min and not command.is_writing):
        site.run(program, command, cost)
    return cost


def rows(options: Options, *shapes: Shape) -> Iterator[Row]:
    """A second shape has ten times the history of the first."""
    earlier: dict[Command, float] = {}
    for shape in shapes:
        with contextlib.ExitStack() as stack:
            site = Site(stack, options.etcd or skip("ALMADIA_ETCD_BIN is not set"), shape)
            title = f"{shape.revisions:,} of {shape.value_bytes:,} B {shape.condition}".strip()
            seconds_min = 0 if options.short or shape.condition else SECONDS_MIN
            reference = measure(site, site.etcdctl, REFERENCE, 3 * seconds_min)
            yield Row(f"{title}: `etcdctl snapshot save`", "", *cells(reference, reference, None))
            for command in MEASURED:
                cost = measure(site, ALMADIA, command, seconds_min)
                cpu = max(cost.etcd_cpu_seconds / cost.runs, NOISE_SECONDS)
                growth, earlier[command] = cpu / earlier[command] if command in earlier else None, cpu
                # Blocking writes is the purpose of a cut-over.
                if cost.failed_puts and not reference.failed_puts and "--cut-over" not in command.line:
                    fail(f"{title}: {cost.failed_puts} puts failed during {command.line}")
                is_met = max(cost.own_mib, cost.etcd_added_mib) <= MEMORY_MIB_MAX and (growth or 0) <= GROWTH_MAX
                goal = f"{MEMORY_MIB_MAX} MiB" + (f", CPU {GROWTH_MAX}x" if growth else "")
                if seconds_min and not command.is_writing:
                    is_met &= cost.p99() <= LATENCY_RATIO_MAX * reference.p99()
                    goal += f", p99 {LATENCY_RATIO_MAX}x"
                yield Row(f"{title}: `{command.line}`", goal, *cells(cost, reference, growth), is_met)


def cells(cost: Cost, reference: Cost, growth: float | None) -> tuple[str, str, str]:
    return (
        f"{cost.seconds / cost.runs:.1f} s; p99 {cost.p99() * 1000:.0f} ms ({cost.p99() / reference.p99():.2f}x), "
        f"longest {max(cost.latencies, default=0) * 1000:.0f} ms, {cost.failed_puts} failed; "
        f"database +{cost.grown_mib:.1f} MiB" + (f"; {cost.refusal}" if cost.refusal else ""),
        f"etcd {cost.etcd_cpu_seconds / cost.runs:.2f} s" + (f" ({growth:.1f}x)" if growth else ""),
        f"etcd +{cost.etcd_added_mib:.0f} to {cost.etcd_mib:.0f} MiB, own {cost.own_mib:.0f} MiB",
    )


def history(options: Options) -> Iterator[Row]:
    """30,000 and 300,000 revisions of 4 KB, ten for each key"""
    sizes = [2000] if options.short else [30_000, 300_000]
    return rows(options, *(Shape(revisions, 4000, revisions // 10) for revisions in sizes))


def large_values(options: Options) -> Iterator[Row]:
    """1,000 revisions of 400 KB"""
    return rows(options, Shape(options.size(1000, 110), 400_000, options.size(500, 10)))


def many_keys(options: Options) -> Iterator[Row]:
    """150,000 keys of 400 bytes"""
    return rows(options, Shape(keys := options.size(150_000, 5000), 400, keys))


def conditions(options: Options) -> Iterator[Row]:
    """30,000 revisions with a nearly full quota, during a defragmentation, and during a compaction"""
    for condition in ("nearly full", "defragmentation", "compaction"):
        yield from rows(options, Shape(options.size(30_000, 2000), 4000, 200, condition))


def main() -> None:
    benchmarks = history, large_values, many_keys, conditions
    harness.main(__doc__, {benchmark.__name__.replace("_", "-"): benchmark for benchmark in benchmarks})
