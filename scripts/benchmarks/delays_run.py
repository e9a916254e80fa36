"""Runs a cluster of each system behind delayed links and syncs, loads them in turn, and checks the emulation."""

import atexit
import contextlib
import dataclasses
import functools
import itertools
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Options, member_spec
from processes import MemberUsage, threads

from lib.cluster import Cluster
from lib.member import Member
from lib.namespaces import enter_namespaces
from lib.network import Network
from lib.outcome import RETRYABLE, fail, retryable, skip
from lib.process import run
from lib.resources import mount_tmpfs, peak_memory_mib, reset_peak_memory
from lib.sync_delay import SyncDelay
from lib.tools import SCRIPTS, go_program, install

# Positions in `Deployment.roles`.
LEADER, FOLLOWER, OTHER_FOLLOWER = ALL_MEMBERS = (0, 1, 2)
SYSTEMS_MAX = 3
VOLUME_MIB = 4096
PROBE_INTERVAL_SECONDS = 0.05
SYNC_METRIC = "etcd_disk_wal_fsync_duration_seconds"
# The errors of the client that a slow machine alone can cause.
LATE_ERRORS = ("timed out", "DeadlineExceeded", "leader changed", "no leader")
# Beyond any of these limits, the figures show the machine instead of the delays, and get no verdict.
# The real time by which a mean delay is off.
DELAY_ERROR_SECONDS_MAX = 0.002
# The mean real time for which a thread of a member waits for a core before it runs.
CORE_WAIT_SECONDS_MAX = 0.00075
# Of one core, which is all that Python's threads can use.
EMULATOR_SHARE_MAX = 0.6


@dataclasses.dataclass(frozen=True)
class Distance:
    """Times in this module are emulated ones, unless they are called real."""

    round_trip_seconds: float
    sync_seconds: float
    # Delays, rates and the members' timers run this many times slower, so that the members have CPU time to spare.
    slowdown: int = 1

    def __str__(self) -> str:
        return f"R = {self.round_trip_seconds * 1000:g} ms, S = {self.sync_seconds * 1000:g} ms"


@dataclasses.dataclass(frozen=True)
class Flow:
    """See `flow` in scripts/etcd/delays."""

    operation: str
    members: Sequence[int]
    rate: float = 0
    clients: int = 0
    pause_seconds: float = 0
    value_bytes: int = 256
    series: str = ""


@dataclasses.dataclass(frozen=True)
class Sample:
    """One series on one system. CPU time and memory are those of all flows."""

    p50_ms: float
    p99_ms: float
    operations_per_second: float
    cpu_us_per_operation: float
    memory_mib: float


@dataclasses.dataclass
class Emulation:
    """The delays that were observed during the rounds, and the highest load of any system's rounds."""

    distance: Distance
    # The intended and the observed mean of each system's round trips, and of each member's syncs.
    round_trips: list[tuple[float, float]] = dataclasses.field(default_factory=list)
    syncs: list[tuple[float, float]] = dataclasses.field(default_factory=list)
    core_wait_seconds: float = 0
    emulator_share: float = 0

    def is_faithful(self) -> bool:
        error_seconds = max(abs(observed - intended) for intended, observed in self.round_trips + self.syncs)
        return (
            error_seconds * self.distance.slowdown <= DELAY_ERROR_SECONDS_MAX
            and self.core_wait_seconds * self.distance.slowdown <= CORE_WAIT_SECONDS_MAX
            and self.emulator_share <= EMULATOR_SHARE_MAX
        )

    def __str__(self) -> str:
        def ranges(pairs: list[tuple[float, float]]) -> str:
            groups = itertools.groupby(sorted(pairs), key=lambda pair: pair[0])
            means = ([observed * 1000 for _, observed in group] for _, group in groups)
            return " and ".join(f"{group[0]:.2f} to {group[-1]:.2f} ms" for group in means)

        load = f"{self.core_wait_seconds * 1e6:,.0f} µs to get a core; emulator {self.emulator_share:.0%} of a core"
        return f"R {ranges(self.round_trips)}, S {ranges(self.syncs)}; {load}"


@dataclasses.dataclass
class Totals:
    """Observations of all rounds of one system."""

    round_trips: list[float] = dataclasses.field(default_factory=list)
    counters: dict[str, float] = dataclasses.field(default_factory=dict)


@contextlib.contextmanager
def real_time() -> Iterator[None]:
    """Lets this thread and those that it starts preempt the members, where that is permitted."""
    policy, priority = os.sched_getscheduler(0), os.sched_getparam(0)
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, policy, priority)


class Emulator:
    """The links and disks of all clusters. It moves this process into namespaces of its own for good."""

    def __init__(self) -> None:
        # Downloads need the machine's network.
        install("need_packages ip=iproute2")
        self.client = go_program("delays", SCRIPTS / "etcd/delays")
        if not os.access("/dev/net/tun", os.W_OK):
            skip("/dev/net/tun is unavailable")
        try:
            enter_namespaces(own_processes=False)
        except (OSError, subprocess.CalledProcessError) as error:
            skip(f"delays need root or user namespaces: {error}")
        self.directory = Path(tempfile.mkdtemp())
        atexit.register(self.directory.rmdir)
        mount_tmpfs(self.directory, 16)
        atexit.register(run, "umount", "--lazy", self.directory)
        # The threads that route packets and release syncs must not wait long for the interpreter, or for a core.
        sys.setswitchinterval(0.0002)
        with real_time():
            self.network = Network(self.directory, SYSTEMS_MAX * len(ALL_MEMBERS))
            self.disks = [SyncDelay(self.directory / f"{index}.sync") for index in range(len(self.network.hosts))]
        # Otherwise TCP would start slowly after the turns of the other systems, and BBR would pause every 10 s. Reno is
        # the one algorithm that every namespace may select, and without losses it does not differ from CUBIC much.
        settings = "cd /proc/sys/net/ipv4; echo 0 >tcp_slow_start_after_idle; echo reno >tcp_congestion_control"
        for index in range(len(self.disks)):
            run(*self.network.wrapper(index), "sh", "-ec", settings)

    def slow_clock(self, slowdown: int) -> Path:
        library, source = self.directory / f"slow-clock-{slowdown}.so", SCRIPTS / "benchmarks/slow_clock.c"
        if not library.exists():
            compiler = shutil.which("cc") or skip("the slowed clock needs a C compiler, and there is none")
            options = ["-std=gnu23", "-O2", "-shared", "-fPIC", f"-DSLOWDOWN={slowdown}"]
            run(compiler, *options, "-o", library, source, "-ldl")
        return library


emulator = functools.cache(Emulator)


class Deployment(contextlib.ExitStack):
    """The cluster of one system, with TLS, and with volumes in memory, so that syncs take only the injected time."""

    roles: list[Member]

    def __init__(self, name: str, binary: str, slot: int, distance: Distance) -> None:
        super().__init__()
        self.name, self.distance, self.user = name, distance, ""
        self._hosts = [slot * len(ALL_MEMBERS) + index for index in ALL_MEMBERS]
        flags, clock, slowdown = ["--bcrypt-cost=4"], [], distance.slowdown
        # No library can reach the clock of a Go program, but etcd has flags for the timers on the path of a request.
        self._clock_slowdown = 1 if name == "etcd" else slowdown
        if slowdown > 1 and name == "etcd":
            flags += [f"--heartbeat-interval={100 * slowdown}", f"--election-timeout={500 * slowdown}"]
            flags += [f"--backend-batch-interval={100 * slowdown}ms"]
        elif slowdown > 1:
            clock = ["env", f"LD_PRELOAD={emulator().slow_clock(slowdown)}"]
        spec, network, disks = member_spec(binary, flags), emulator().network, emulator().disks
        specs = []
        for host in self._hosts:
            wrapper = [*spec.wrapper, *network.wrapper(host), *disks[host].wrapper, *clock]
            specs.append(dataclasses.replace(spec, host=network.hosts[host], wrapper=wrapper))
        volume = mount_tmpfs(emulator().directory / name, VOLUME_MIB)
        self.callback(run, "umount", "--lazy", volume)
        self.cluster = self.enter_context(Cluster(specs, tls="server", directory=volume))
        self._disks = {member: disks[host] for member, host in zip(self.cluster, self._hosts, strict=True)}

    def find_roles(self) -> None:
        self.cluster.wait()
        if self._clock_slowdown > 1 and "slow-clock" not in Path(f"/proc/{self.cluster[0].pid}/maps").read_text():
            fail(f"{self.name}: failed to slow the clock; use a dynamically linked binary")
        leader = self.cluster.leader()
        self.roles = [leader, *(member for member in self.cluster if member is not leader)]
        self._term = self.cluster.term()

    def delay_syncs(self, seconds: float, roles: Sequence[int] = ALL_MEMBERS) -> None:
        for role in roles:
            self._disks[self.roles[role]].seconds = seconds * self.distance.slowdown

    def enable_authentication(self, user: str, permission: Mapping[str, str]) -> None:
        """From now on the client logs in as this user."""
        leader, self.user = self.roles[LEADER], user
        leader.add_user("root", "root")
        leader.add_user(user, user, **permission)
        leader.call("auth/enable")
        for member in self.cluster:
            member.wait("root")

    def load(self, flows: Sequence[Flow], warm_up: float, seconds: float, seed: int = 0) -> dict[str, Sample]:
        """Runs the flows once, and returns a sample of each series."""
        self.cluster.check_running()
        for member in self.cluster:
            reset_peak_memory(member.pid)
        slowdown, usage = self.distance.slowdown, MemberUsage(self.cluster)
        real_flows = [
            dataclasses.asdict(flow) | {"rate": flow.rate / slowdown, "pause_seconds": flow.pause_seconds * slowdown}
            for flow in flows
        ]
        assert self.cluster.certificates
        flags = [f"-endpoints={','.join(member.url for member in self.roles)}", f"-user={self.user}", f"-seed={seed}"]
        flags += [f"-cacert={self.cluster.certificates.ca}"]
        flags += [f"-warm-up={warm_up * slowdown:f}s", f"-duration={seconds * slowdown:f}s"]
        done = run(emulator().client, *flags, json.dumps(real_flows), code=None, env={"GOGC": 400})
        self.cluster.check_running()
        if done.returncode:
            is_late = done.returncode == RETRYABLE or any(text in done.stderr for text in LATE_ERRORS)
            (retryable if is_late else fail)(f"{self.name}: {done.stderr[-2000:].strip()}")
        if self.cluster.term() != self._term:
            retryable(f"{self.name}: the leader has changed during the measurement")
        report, samples = json.loads(done.stdout), {}
        rate = report["operations"] / (warm_up + seconds)
        cpu_us = usage.cpu_seconds() / max(1, report["operations"]) * 1e6
        memory_mib = max(peak_memory_mib(member.pid) for member in self.cluster)
        for series in filter(None, (flow.series for flow in flows)):
            real = report["seconds"].get(series) or retryable(f"{self.name} began no {series} after the warm-up")
            ms = sorted(latency * 1000 / slowdown for latency in real)
            samples[series] = Sample(statistics.median(ms), ms[math.ceil(0.99 * len(ms)) - 1], rate, cpu_us, memory_mib)
        return samples

    @contextlib.contextmanager
    def observed(self, totals: Totals) -> Iterator[None]:
        """Adds the round trips, the syncs and the machine's load during the block to `totals`."""
        has_ended, network = threading.Event(), emulator().network

        def probe() -> None:
            network.enter(self._hosts[0])
            with real_time():
                while not has_ended.wait(PROBE_INTERVAL_SECONDS):
                    totals.round_trips.append(network.round_trip_seconds(self._hosts[1]) / self.distance.slowdown)

        before = self._counters()
        with ThreadPoolExecutor(1) as pool:
            probing = pool.submit(probe)
            try:
                yield
            finally:
                has_ended.set()
            probing.result()
        for name, value in self._counters().items():
            totals.counters[name] = totals.counters.get(name, 0) + value - before[name]

    def summarize(self, totals: Totals, emulation: Emulation) -> None:
        counters, slowdown = totals.counters, self.distance.slowdown
        emulation.round_trips.append((self.distance.round_trip_seconds, statistics.mean(totals.round_trips)))
        core_wait_seconds = counters["queued seconds"] / counters["switches"] / slowdown
        emulation.core_wait_seconds = max(emulation.core_wait_seconds, core_wait_seconds)
        emulation.emulator_share = max(emulation.emulator_share, counters["emulator seconds"] / counters["seconds"])
        for member, disk in self._disks.items():
            count, intended = counters[f"{member.name} count"], disk.seconds / slowdown
            # By the member's own clock, so a clock that is not slowed shows as syncs that are too long.
            mean = counters[f"{member.name} sum"] / max(1, count) * self._clock_slowdown / slowdown
            if count and mean < intended / 2:
                fail(f"{self.name}: the syncs of {member.name} are not delayed: {count:g} took {mean * 1000:.2f} ms")
            emulation.syncs.append((intended, mean))

    def _counters(self) -> dict[str, float]:
        counters = {"seconds": time.monotonic(), "emulator seconds": time.process_time()}
        running = [thread for member in self.cluster for thread in threads(member.pid)]
        counters["queued seconds"] = sum(thread.queued_seconds for thread in running)
        counters["switches"] = sum(thread.switches for thread in running)
        for member, part in itertools.product(self.cluster, ("sum", "count")):
            counters[f"{member.name} {part}"] = member.metric(f"{SYNC_METRIC}_{part}") or 0
        return counters


@contextlib.contextmanager
def deployed(distance: Distance, options: Options) -> Iterator[list[Deployment]]:
    """Starts all systems at once. Links are delayed from the start, so no member has a record of faster ones."""
    for link in emulator().network.links.values():
        link.delay_seconds = distance.round_trip_seconds / 2 * distance.slowdown
    for disk in emulator().disks:
        disk.seconds = distance.sync_seconds * distance.slowdown
    with contextlib.ExitStack() as stack:
        deployments = [
            stack.enter_context(Deployment(name, binary, slot, distance))
            for slot, (name, binary) in enumerate(options.systems(baseline=True).items())
        ]
        for deployment in deployments:
            for member in deployment.cluster:
                member.spawn()
        for deployment in deployments:
            deployment.find_roles()
        yield deployments


def settle(deployments: Sequence[Deployment], seconds: float) -> None:
    """Writes a little to all systems at once, so that their members have measured the present links and disks."""
    flows = [Flow("put", ALL_MEMBERS, rate=30)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda deployment: deployment.load(flows, 0, seconds), deployments))


def alternate(
    deployments: Sequence[Deployment], flows: Sequence[Flow], warm_up: float, seconds: float, rounds: int
) -> tuple[dict[str, dict[str, Sample]], Emulation]:
    """Returns the median of each figure over the rounds, by series and system. A round has the same arrivals on all."""
    measured: dict[str, dict[str, list[tuple[float, ...]]]] = {}
    totals, emulation = {deployment.name: Totals() for deployment in deployments}, Emulation(deployments[0].distance)
    for seed, deployment in itertools.product(range(rounds), deployments):
        with deployment.observed(totals[deployment.name]):
            for series, sample in deployment.load(flows, warm_up, seconds, seed).items():
                measured.setdefault(series, {}).setdefault(deployment.name, []).append(dataclasses.astuple(sample))
    for deployment in deployments:
        deployment.summarize(totals[deployment.name], emulation)
    return {
        series: {name: Sample(*map(statistics.median, zip(*samples, strict=True))) for name, samples in systems.items()}
        for series, systems in measured.items()
    }, emulation
