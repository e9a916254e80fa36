"""Runs `almadia bench kubernetes` on a cluster, with operations at fixed times, and records everything in files."""

import collections
import contextlib
import dataclasses
import os
import shutil
import subprocess
import time
from collections.abc import Callable

import scale_operations as names
from harness import Row, note
from scale_operations import Operations
from scale_options import ScaleOptions
from scale_report import report
from scale_samples import Journal, read_records, sample_all

from lib.cluster import Cluster, MemberSpec
from lib.outcome import RETRYABLE, Outcome, fail, is_timeout, retryable
from lib.probe import repeated
from lib.process import environment

# For the estimate of disk space: a key, the lease and the pods of a node, an average write, and the WAL.
KEY_BYTES, NODE_BYTES, WRITE_BYTES, WAL_BYTES = 60, 4700, 780, 300e6
# A member that has crashed this often is not started again.
CRASHES_MAX = 3
# After the load, the generator waits for responses and events, and counts the objects. It is killed after this time.
DRAIN_SECONDS = 300
PROGRESS_SECONDS = 60
# When each operation begins, as a share of the load's duration. In an hour, these times lie between the compactions.
SCHEDULES = {
    "soak": [
        (0.20, names.BACKUP, Operations.backup),
        (0.37, names.TRANSFER, Operations.transfer_leadership),
        (0.45, names.FOLLOWER_RESTART, Operations.restart_follower),
        (0.53, names.LEADER_KILL, Operations.kill_leader),
        (0.53, names.LEADER_RESTART, Operations.start_stopped),
        (0.62, names.REPLACEMENT, Operations.replace_follower),
    ],
    "backup": [(0.15, names.BACKUP, Operations.backup)],
    "large-member": [],
}


class ScaleRun:
    """Supervises a load. A failed operation or a crashed member is recorded, and the load goes on."""

    def __init__(self, cluster: Cluster, options: ScaleOptions, journal: Journal) -> None:
        self.cluster = cluster
        # Each description, and whether a slow machine alone could be the cause.
        self.problems: dict[str, bool] = {}
        self._options, self._journal = options, journal
        self._timeline = options.out / "timeline.jsonl"
        self._crash_counts: collections.Counter[str] = collections.Counter()
        self._started_at = time.monotonic()
        self._next_progress = float(PROGRESS_SECONDS)
        command = [options.generator, "bench", "kubernetes", f"--endpoints={cluster.endpoints}", *cluster.client_flags]
        command += [f"--nodes={options.nodes}", f"--objects={options.objects}", f"--duration={options.seconds}s"]
        command += [f"--object-bytes={options.object_bytes}", f"--compaction-interval={options.compaction_seconds}s"]
        command += [f"--api-servers={len(cluster.members)}", "--interval=1s", "--output=json", "--timeout=1m"]
        command += ["--compressible"] * options.compressible + ["--event-ttl=5s"] * options.short
        # A file and not a pipe, so that the generator never waits for this script.
        with self._timeline.open("w") as timeline:
            self.generator = subprocess.Popen(command, env=environment(), stdin=subprocess.DEVNULL, stdout=timeline)

    def elapsed(self) -> float:
        return time.monotonic() - self._started_at

    def wait_for_start(self) -> None:
        """Waits for the preload and the lists."""
        while self.generator.poll() is None and not self._timeline.stat().st_size:
            self._restart_crashed()
            time.sleep(0.1)
        if not self._timeline.stat().st_size:
            fail(f"the generator exited with code {self.generator.returncode} before the load")
        note(f"the load starts after {self.elapsed():.0f} s")
        self._started_at = time.monotonic()
        self._journal.add("term", term=self.cluster.term())

    def wait_until(self, seconds: float) -> None:
        """Waits until this time of the load, or until the generator has exited."""
        while self.generator.poll() is None and self.elapsed() < seconds:
            self._restart_crashed()
            if self.elapsed() >= self._next_progress:
                self._next_progress = self.elapsed() + PROGRESS_SECONDS
                note(f"{self.elapsed():.0f} of {self._options.seconds} s")
            time.sleep(0.1)
        if self.generator.returncode and self.elapsed() < self._options.seconds - 1:
            fail(f"the generator exited with code {self.generator.returncode} during the load")

    def wait_for_end(self) -> None:
        self.wait_until(self._options.seconds + DRAIN_SECONDS)
        self._restart_crashed()
        self._journal.add("term", term=self.cluster.term())
        if (code := self.generator.poll()) != 0:
            self.add_problem("the generator did not end" if code is None else f"the generator exited with code {code}")
        for summary in read_records(self._timeline)["summary"]:
            if summary["failed"] or summary["dropped"]:
                self.add_problem(f"requests failed or were dropped; errors: {summary['errors']}", is_late=True)

    def perform(self, name: str, operation: Callable[[Operations], str]) -> None:
        note(f"{self.elapsed():.0f} s: {name}")
        self._journal.add("operation_start", name=name, term=self.cluster.term())
        began, subject = time.monotonic(), None
        try:
            subject = operation(Operations(self.cluster, self._options))
        except Outcome as outcome:
            self.add_problem(f"{name}: {outcome.message.splitlines()[0]}", is_late=outcome.code == RETRYABLE)
        except Exception as error:  # noqa: BLE001 - the rest of the run is still worth measuring
            self.add_problem(f"{name}: {error!r}", is_late=is_timeout(error))
        seconds = time.monotonic() - began
        if subject is None:
            self._restart_crashed()
            for member in self.cluster:
                if not member.process:
                    member.spawn()
        # The backlog that an operation has caused belongs to the operation.
        self.wait_until(self.elapsed() + min(10, max(1, self._options.seconds / 60)))
        self._journal.add("operation_end", name=name, subject=subject, seconds=seconds, term=self.cluster.term())

    def restart_only_member(self) -> None:
        (member,) = self.cluster
        for name, stop in (names.CRASH_RESTART, member.kill), (names.CLEAN_RESTART, member.stop):
            revision = member.revision()
            stop()
            self.perform(name, Operations.start_stopped)
            if member.revision() < revision:
                self.add_problem(f"the {name} lost revision {revision}")

    def add_problem(self, description: str, is_late: bool = False) -> None:
        note(description)
        self.problems[description] = is_late
        self._journal.add("problem", description=description)

    def _restart_crashed(self) -> None:
        for member in self.cluster:
            if member.process and not member.pid:
                code = member.process.returncode
                self.add_problem(f"member {member.name} exited with code {code} at {self.elapsed():.0f} s")
                member.kill()
                self._crash_counts[member.name] += 1
                if self._crash_counts[member.name] < CRASHES_MAX:
                    member.spawn()


def under_load(options: ScaleOptions) -> list[Row]:
    members_count = 1 if options.name == "large-member" else 3
    _check_free_space(options, members_count)
    journal = Journal(options.out / "samples.jsonl")
    journal.add("options", **dataclasses.asdict(options), cores=len(os.sched_getaffinity(0)))
    spec = MemberSpec(options.binary, [f"--memory-budget-bytes={options.budget_mib}MiB", *options.member_flags])
    try:
        with Cluster([spec] * members_count, tls="mutual") as cluster, contextlib.ExitStack() as stack:
            for member in cluster:
                member.log = options.out / f"{member.name}.log"
            cluster.start()
            run = ScaleRun(cluster, options, journal)
            stack.callback(run.generator.wait)
            stack.callback(run.generator.kill)
            pause = 5 if options.seconds >= 300 else 1
            stack.enter_context(repeated(lambda: sample_all(cluster, run.generator.pid, journal), pause))
            run.wait_for_start()
            for share, name, operation in SCHEDULES[options.name]:
                run.wait_until(share * options.seconds)
                run.perform(name, operation)
            run.wait_for_end()
            if members_count == 1:
                run.restart_only_member()
    finally:
        rows = report(options.out)
    if run.problems:
        (retryable if all(run.problems.values()) else fail)("; ".join(run.problems))
    return rows


def _check_free_space(options: ScaleOptions, members_count: int) -> None:
    directory = os.environ.get("DATA_DIR", "/var/tmp")
    if not os.path.isdir(directory):
        fail(f"DATA_DIR {directory} is not a directory")
    history = options.writes_per_second * WRITE_BYTES * min(options.seconds, 2 * options.compaction_seconds)
    data = options.objects * (options.object_bytes + KEY_BYTES) + options.nodes * NODE_BYTES + history
    copy = data * (0.6 if options.compressible else 1) + WAL_BYTES
    # The backup of a soak is one more copy, and a member's files take up to twice its data.
    least = copy * (members_count + (members_count > 1))
    most = least + copy * members_count
    free = shutil.disk_usage(directory).free
    message = f"{directory} has {free / 1e9:.1f} GB free, and the run needs {least / 1e9:.1f} to {most / 1e9:.1f} GB"
    (retryable if free < least else note)(message)
