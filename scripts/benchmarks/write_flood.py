"""Measures a client with a few small writes beside a flood of large ones, with nothing configured."""

import dataclasses
import math
from collections.abc import Iterator

from harness import Options, Row, running
from load import Figures, Load, expect_no_failures
from processes import MemberUsage, preferred

GOAL_RATIO = 0.1


@dataclasses.dataclass(frozen=True)
class Result:
    client: Figures
    flood: Figures
    cpu: str
    memory: str

    def __str__(self) -> str:
        return f"{self.client}; the flood: {self.flood.per_second:,.0f} a second, {self.flood}"


def write_flood(options: Options) -> Iterator[Row]:
    """100 small writes a second beside 2,000 concurrent writes of 16 KiB."""
    clients = options.size(2000, 200)
    results = {name: measure(binary, clients, options) for name, binary in options.systems().items()}
    ours = results.pop("Almadia")
    if options.short:
        expect_no_failures("writes of the small client", ours.client.failures)
    others = {"the flood's": ours.flood} | {f"{name}'s": other.client for name, other in results.items()}
    # Where no write succeeded, there is no latency to compare with.
    ratios = {name: ours.client.p99_ms / other.p99_ms for name, other in others.items() if other.p99_ms < math.inf}
    yield Row(
        f"100 small writes/s beside {clients:,} concurrent writes of 16 KiB",
        "none refused; p99 at most 0.1x the flood's and 0.1x etcd's",
        str(ours) + "".join(f"; p99 is {ratio:.3f}x {name}" for name, ratio in ratios.items()),
        ours.cpu,
        ours.memory,
        not ours.client.failed_count and ours.flood.p99_ms < math.inf and max(ratios.values()) <= GOAL_RATIO,
    )
    for name, other in results.items():
        yield Row(f"The same on {name}", "", str(other), other.cpu, other.memory)


def measure(binary: str, clients: int, options: Options) -> Result:
    with running(binary=binary) as cluster:
        url, usage = cluster.leader().url, MemberUsage(cluster)
        period = {"warm_up": "2s", "duration": f"{options.size(10, 2)}s", "keys": 1000}
        with Load(["put"], url, "--no-preload", clients=clients, connections=16, value_bytes=16384, **period) as flood:
            # Enough requests may be in flight that the rate holds while each takes seconds.
            with preferred():
                client = Load(
                    ["put"], url, "--no-preload", rate=100, clients=1000, connections=1, value_bytes=64, **period
                )
            with client:
                figures = client.figures(), flood.figures()
        cluster.check_running()
        return Result(*figures, usage.cpu(), usage.memory())
