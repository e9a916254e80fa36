"""Generates load with `almadia bench`, and compares the cost of two clusters."""

import dataclasses
import json
import math
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Self

from harness import Options, Row

from lib.cluster import Cluster
from lib.member import ALMADIA
from lib.outcome import fail, retryable
from lib.process import environment

COST_KEYS = 100_000
# The reasons that a slow machine alone can cause: a timeout, or a member without a leader.
LATE = re.compile(r"gRPC code (4|14)\b|timed out")


@dataclasses.dataclass(frozen=True)
class Figures:
    """One workload on one cluster."""

    per_second: float
    # Of the successful requests that began after the warm-up; infinite if there were none.
    p99_ms: float
    failures: Mapping[str, int]

    @property
    def failed_count(self) -> int:
        return sum(self.failures.values())

    def __str__(self) -> str:
        reason = max(self.failures, key=self.failures.__getitem__, default=None)
        failed = f"{self.failed_count:,} failed (mostly: {reason})" if reason else "0 refused"
        return f"{failed}, " + (
            "no p99, as none succeeded" if self.p99_ms == math.inf else f"p99 {self.p99_ms:,.0f} ms"
        )


class Load:
    """One `almadia bench` in the background. Leaving the `with` block kills it."""

    def __init__(self, workloads: Sequence[str], endpoints: str, *flags: str, **options: object) -> None:
        """An option such as `value_bytes=64` becomes the flag `--value-bytes=64`, unless it is None.

        The option `binary` selects the program instead.
        """
        binary = str(options.pop("binary", ALMADIA))
        settings = {"endpoints": endpoints, "rounds": 1, "timeout": "2m", "output": "json"} | options
        command = [binary, "bench", *workloads, *flags]
        command += [f"--{name.replace('_', '-')}={value}" for name, value in settings.items() if value is not None]
        self.process = subprocess.Popen(
            command, env=environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def report(self) -> Any:
        """Waits for the end. The exit code is ignored, because a flood may be rejected entirely."""
        output, errors = self.process.communicate()
        return json.loads(output) if output else fail(f"almadia bench failed: {errors[-2000:]}")

    def figures(self) -> Figures:
        side = self.report()["loads"][0]["sides"][0]
        figures = side["figures"]
        return Figures(figures["ops_per_second"], figures["p99_ms"] or math.inf, side["failures"])


def expect_no_failures(what: str, failures: Mapping[str, int]) -> None:
    if failures:
        (retryable if all(map(LATE.search, failures)) else fail)(f"{what} failed: {failures}")


def compare(
    title: str, workloads: Sequence[str], subject: Cluster, reference: Cluster, goal: float, options: Options
) -> Iterator[Row]:
    """Measures two clusters in alternating rounds, and yields the ratio of their rates for each workload."""
    settings: dict[str, object] = {"pids": subject.pids, "versus": reference.endpoints, "versus_pids": reference.pids}
    settings |= {"clients": options.size(256, 8), "keys": options.size(COST_KEYS, 1000), "rounds": options.rounds}
    # Background work from the other cluster's round ends during the warm-up.
    settings |= {"duration": "1500ms", "warm_up": "100ms" if options.short else "1s"}
    with Load(workloads, subject.endpoints, watchers=options.size(100, 5), **settings) as load:
        report = load.report()
    ours, theirs = (side["memory_bytes_max"] >> 20 for side in report["members"])
    for workload, cell in zip(workloads, report["loads"], strict=True):
        for side in cell["sides"]:
            expect_no_failures(f"{title}: {workload}s", side["failures"])
        rate, other_rate = (side["figures"]["ops_per_second"] for side in cell["sides"])
        p99, other_p99 = (side["figures"]["p99_ms"] or math.inf for side in cell["sides"])
        ratio, cpu_ratio = (cell["ratios"][name] or 0 for name in ("ops_per_second", "server_cpu_us_per_op"))
        # Events arrive at the fixed rate of their puts, so only their CPU time shows a cost.
        is_paced = workload == "watch"
        yield Row(
            f"{title}: {workload}{' event' * is_paced}s",
            f"at least {goal:g}x" + f"; CPU time at most {1 / goal:.2f}x" * is_paced,
            f"{ratio:.2f}x ({rate:,.0f} against {other_rate:,.0f} a second; p99 {p99:.1f} against {other_p99:.1f} ms)",
            f"members {cpu_ratio:.2f}x per request",
            f"all members {ours} against {theirs} MiB",
            ratio >= goal and (not is_paced or cpu_ratio <= 1 / goal),
        )
