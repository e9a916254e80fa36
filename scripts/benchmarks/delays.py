"""Measures three voters with TLS behind emulated links and disks. R is a round trip between members, and S a sync.

    ALMADIA_ETCD_BIN=DIR/bin/etcd scripts/bench.py delays --baseline BIN

It takes about 8 minutes, in which nothing else may run. A goal that refers to a missing system gets no verdict. A run
of all benchmarks beside etcd writes the tables of docs/benchmarks.md, which also describes the method. It needs Go, a C
compiler, Linux 5.19 or later, and root or user namespaces. SLOW_SYNC_MS sets the S of a slow disk (default: 20).
"""

import contextlib
import dataclasses
import functools
import os
import statistics
import sys
from collections.abc import Iterator, Mapping, Sequence

import harness
from delays_run import (
    ALL_MEMBERS,
    FOLLOWER,
    LEADER,
    OTHER_FOLLOWER,
    Deployment,
    Distance,
    Emulation,
    Flow,
    Sample,
    alternate,
    deployed,
    settle,
)
from harness import Options, Row, TableRow, member_spec, note
from latency import OURS, listing
from load import Load, expect_no_failures
from manual import compared, number, rewritten_pages
from processes import MemberUsage, threads

from lib.client import prefix_range
from lib.cluster import Cluster
from lib.member import Member
from lib.resources import peak_memory_mib

REGIONS = Distance(round_trip_seconds=0.07, sync_seconds=0.002)
# At full speed, the loads between zones would need more than two cores.
ZONES = Distance(round_trip_seconds=0.001, sync_seconds=0.002, slowdown=20)
SHORT_SLOWDOWN = 4
# A leader adapts to the round trips and syncs of the last few seconds.
SETTLE_SECONDS = 5
# A latency also includes syncs and CPU time. This is half of the way to the next possible count.
COUNT_ALLOWANCE = 0.25
MEASURED = "measured operation"
FOLLOWERS = (FOLLOWER, OTHER_FOLLOWER)


@dataclasses.dataclass(frozen=True)
class Goal:
    """The highest acceptable figure, in round trips or as a multiple of another system's."""

    factor: float
    unit: str
    allowance: float = 0

    def __str__(self) -> str:
        return f"{self.factor:g} R" if self.unit == "R" else f"at most {self.factor:g}x {self.unit}'s"

    def is_met(self, figures: Mapping[str, float]) -> bool | None:
        reference = 1 if self.unit == "R" else figures.get(self.unit)
        return figures[OURS] <= (self.factor + self.allowance) * reference if reference else None


@dataclasses.dataclass(frozen=True)
class Scenario:
    title: str
    goal: Goal
    flows: Sequence[Flow]
    # Of one round, in emulated time.
    warm_up: float
    seconds: float
    distance: Distance = REGIONS
    figure: str = "p50_ms"
    has_authentication: bool = False


def lone_client(title: str, round_trips: float, operation: str, members: Sequence[int], seconds: float) -> Scenario:
    # The pause keeps the client from falling into step with heartbeats.
    flow = Flow(operation, members, clients=1, pause_seconds=REGIONS.round_trip_seconds, series=MEASURED)
    return Scenario(title, Goal(round_trips, "R", COUNT_ALLOWANCE), [flow], 0, seconds)


SCENARIOS = {
    "put": lone_client("Put at a follower", 1, "put", [FOLLOWER], 1),
    "watch": lone_client("Watch event at a follower, put at the leader", 0.5, "watch", [FOLLOWER], 1),
    "update": lone_client("Kubernetes' get and transaction at a follower", 2, "update", [FOLLOWER], 1),
    "lock": lone_client("Lock hand-over between followers", 2, "hand-over", FOLLOWERS, 1.8),
    "large-puts": Scenario(
        "p99 of 300 puts/s of 8 KB at a follower",
        Goal(0.6, "etcd"),
        [Flow("put", [FOLLOWER], rate=300, value_bytes=8192, series=MEASURED)],
        warm_up=1,
        # Long enough for a stall that recurs every five seconds.
        seconds=7,
        figure="p99_ms",
    ),
    "renewal": Scenario(
        "Renewal at a busy follower, with authentication",
        Goal(1.1, "R"),
        [
            Flow("renew", [FOLLOWER], rate=50, series=MEASURED),
            Flow("put", ALL_MEMBERS, rate=50),
            Flow("get", ALL_MEMBERS, rate=50),
        ],
        warm_up=0.3,
        seconds=1.2,
        has_authentication=True,
    ),
    # A round has two of etcd's database commits.
    "zone-gets": Scenario(
        "Median get beside 1,000 puts/s",
        Goal(1.2, "baseline"),
        [Flow("get", ALL_MEMBERS, rate=1000, series=MEASURED), Flow("put", ALL_MEMBERS, rate=1000)],
        warm_up=0.03,
        seconds=0.2,
        distance=ZONES,
    ),
    "zone-puts": Scenario(
        "Median put of 63 clients that also get",
        Goal(0.75, "etcd"),
        [Flow("put-or-get", ALL_MEMBERS, clients=63, series=MEASURED)],
        warm_up=0.05,
        seconds=0.2,
        distance=ZONES,
    ),
}

# The followers with a slow disk, and the members at which gets are reported.
DISKS = {
    "equal disks": ((), {"the leader": LEADER, "a follower": FOLLOWER}),
    "one slow follower": (
        (FOLLOWER,),
        {"the leader": LEADER, "the slow follower": FOLLOWER, "the other follower": OTHER_FOLLOWER},
    ),
    "two slow followers": (FOLLOWERS, {"the leader": LEADER, "a follower": FOLLOWER}),
}


class Sites(contextlib.ExitStack):
    """Keeps the clusters of one benchmark for the next, because they take long to start and to settle."""

    _key: tuple[Distance, bool] | None = None
    _deployments: list[Deployment]

    def get(self, distance: Distance, options: Options, has_authentication: bool = False) -> list[Deployment]:
        if self._key != (distance, has_authentication):
            self.close()
            self._key = distance, has_authentication
            self._deployments = self.enter_context(deployed(distance, options))
            self.callback(setattr, self, "_key", None)
            for deployment in self._deployments if has_authentication else ():
                deployment.enable_authentication("client", {"permType": "READWRITE", **prefix_range("/")})
            # Between zones, that would take minutes. The first round is enough to measure the syncs.
            if distance.slowdown == 1:
                settle(self._deployments, options.size(SETTLE_SECONDS, 1))
        return self._deployments


def scenario_rows(scenario: Scenario, sites: Sites, options: Options) -> Iterator[Row]:
    distance, goal, seconds = scenario.distance, scenario.goal, scenario.seconds
    if options.short:
        distance = dataclasses.replace(distance, slowdown=min(distance.slowdown, SHORT_SLOWDOWN))
        seconds = min(seconds, 1)
    deployments = sites.get(distance, options, scenario.has_authentication)
    series, emulation = alternate(deployments, scenario.flows, scenario.warm_up, seconds, options.rounds)
    samples, is_faithful = series[MEASURED], emulation.is_faithful()
    unit, unit_ms = ("R", distance.round_trip_seconds * 1000) if goal.unit == "R" else ("ms", 1)
    figures = {name: getattr(sample, scenario.figure) / unit_ms for name, sample in samples.items()}
    result = with_ratios(figures, unit)
    if any(flow.clients > 1 for flow in scenario.flows):
        result += ". Requests per second: " + listing(samples, lambda sample: number(sample.operations_per_second))
    title = f"{scenario.title}, {distance}"
    if unit == "R":
        published = TableRow("delays-round-trips", scenario.title, {"Round trips": cell(figures, is_faithful)})
    else:
        published = TableRow("delays-latency", title, {"Latency, ms": cell(figures, is_faithful)})
    yield Row(title, str(goal), result, *costs(samples), goal.is_met(figures) if is_faithful else None, published)
    yield emulation_row(scenario.title, emulation)


def slow_disk_gets(sites: Sites, options: Options) -> Iterator[Row]:
    """Gets beside 100 puts/s between regions, with equal disks and with one or two slow followers."""
    deployments, slow_seconds = sites.get(REGIONS, options), float(os.environ.get("SLOW_SYNC_MS", 20)) / 1000
    for disks, (slow, targets) in DISKS.items():
        if slow:
            for deployment in deployments:
                deployment.delay_syncs(slow_seconds, slow)
            settle(deployments, options.size(SETTLE_SECONDS, 1))
        flows = [Flow("get", [role], rate=60, series=str(role)) for role in ALL_MEMBERS]
        flows.append(Flow("put", ALL_MEMBERS, rate=100))
        series, emulation = alternate(deployments, flows, 0.3, 1 if options.short else 2.5, options.rounds)
        for target, role in targets.items():
            samples, is_faithful = series[str(role)], emulation.is_faithful()
            medians = {name: sample.p50_ms for name, sample in samples.items()}
            p99s = {name: sample.p99_ms for name, sample in samples.items()}
            title = f"Get at {target}, {disks}" + f" (S = {slow_seconds * 1000:g} ms)" * bool(slow)
            cells = {"Median, ms": cell(medians, is_faithful), "p99, ms": cell(p99s, is_faithful)}
            result = f"Median: {with_ratios(medians, 'ms')}. p99: {with_ratios(p99s, 'ms')}"
            yield Row(title, "", result, *costs(samples), published=TableRow("delays-gets", title, cells))
        yield emulation_row(f"Gets with {disks}", emulation)
    sites.close()


def raft_thread(sites: Sites, options: Options) -> Iterator[Row]:
    """CPU time of the leader's Raft thread for a put of 4 KB, with TLS and without delays."""
    sites.close()
    systems = {name: binary for name, binary in options.systems(baseline=True).items() if name != "etcd"}
    with contextlib.ExitStack() as stack:
        clusters = {}
        for name, binary in systems.items():
            clusters[name] = stack.enter_context(Cluster([member_spec(binary)] * 3, tls="server"))
            clusters[name].start()
        rounds = [{name: put_costs_us(one, options) for name, one in clusters.items()} for _ in range(options.rounds)]
        peaks = {name: max(peak_memory_mib(member.pid) for member in one) for name, one in clusters.items()}
    raft, leader = ({name: statistics.median(one[name][part] for one in rounds) for name in systems} for part in (0, 1))
    title, goal = "CPU time of the leader's Raft thread for a put of 4 KB", Goal(0.7, "baseline")
    cells = {"Raft thread, µs": number(raft[OURS]), "All threads, µs": number(leader[OURS])}
    yield Row(
        title,
        str(goal),
        with_ratios(raft, "µs"),
        f"whole leader: {with_ratios(leader, 'µs')}",
        "; ".join(f"{name} {peak:.0f} MiB" for name, peak in peaks.items()),
        goal.is_met(raft),
        TableRow("delays-cpu", "The leader's CPU time for a put of 4 KB", cells),
    )


def put_costs_us(cluster: Cluster, options: Options) -> tuple[float, float]:
    """Returns the CPU time per put of the leader's Raft thread, and of the whole leader."""
    os.sync()
    leader = cluster.leader()
    revision, before, usage = leader.revision(), raft_seconds(leader), MemberUsage([leader])
    load = {"clients": options.size(256, 8), "keys": 1000, "value_bytes": 4096, "duration": options.size(3, 1)}
    with Load(["put"], leader.url, "--no-preload", *cluster.client_flags, **load) as puts:
        expect_no_failures("puts", puts.figures().failures)
    raft, total, count = raft_seconds(leader) - before, usage.cpu_seconds(), leader.revision() - revision
    return raft / count * 1e6, total / count * 1e6


def raft_seconds(member: Member) -> float:
    return sum(thread.cpu_seconds for thread in threads(member.pid) if thread.name == "raft")


def emulation_row(title: str, emulation: Emulation) -> Row:
    is_faithful = emulation.is_faithful()
    result = "**The machine was too busy:** " * (not is_faithful) + str(emulation)
    return Row(f"{title}: emulation", str(emulation.distance), result, is_met=is_faithful)


def with_ratios(figures: Mapping[str, float], unit: str) -> str:
    """Follows each other system's figure with the ratio of Almadia's to it."""
    return "; ".join(
        f"{name} {figure:,.{2 if figure < 10 else 1}f} {unit}" + f" ({figures[OURS] / figure:.2f}x)" * (name != OURS)
        for name, figure in figures.items()
    )


def cell(figures: Mapping[str, float], is_faithful: bool) -> str:
    return compared(figures) + ", on a busy machine" * (not is_faithful)


def costs(samples: Mapping[str, Sample]) -> tuple[str, str]:
    cpu = listing(samples, lambda sample: f"{sample.cpu_us_per_operation:,.0f} µs")
    return cpu, listing(samples, lambda sample: f"{sample.memory_mib:.0f} MiB")


def main() -> None:
    with Sites() as sites:
        benchmarks = {name: functools.partial(scenario_rows, scenario, sites) for name, scenario in SCENARIOS.items()}
        for name, scenario in SCENARIOS.items():
            benchmarks[name].__doc__ = f"{scenario.title}, {scenario.distance}."
        for name, benchmark in {"slow-disk-gets": slow_disk_gets, "raft-thread": raft_thread}.items():
            benchmarks[name] = functools.partial(benchmark, sites)
            benchmarks[name].__doc__ = benchmark.__doc__
        options, rows = harness.run(__doc__, benchmarks, rounds=3)
    pages = rewritten_pages(row.published for row in rows if row.published)
    if options.etcd and not options.short and not benchmarks.keys() & set(sys.argv):
        for page, text in pages.items():
            page.write_text(text)
        note("wrote the tables of docs/benchmarks.md")
    harness.require_goals(options, rows)
