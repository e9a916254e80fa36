"""Runs Almadia's commands, and measures the CPU time and the peak memory of processes."""

import contextlib
import dataclasses
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from harness import Row

from lib.cluster import Cluster
from lib.member import ALMADIA, Member
from lib.outcome import fail
from lib.process import environment
from lib.resources import peak_memory_mib


@dataclasses.dataclass(frozen=True)
class Finished:
    output: str
    seconds: float
    cpu_seconds: float
    memory_mib: float

    def row(self, measurement: str, goal_seconds: int, goal_mib: int | None = None) -> Row:
        goal = f"{goal_seconds} s" + (f", {goal_mib} MiB" if goal_mib else "")
        is_met = self.seconds <= goal_seconds and (not goal_mib or self.memory_mib <= goal_mib)
        figures = f"{self.seconds:.1f} s", f"{self.cpu_seconds:.1f} s", f"{self.memory_mib:.0f} MiB"
        return Row(measurement, goal, *figures, is_met)

    def json(self) -> Any:
        return json.loads(self.output)

    def json_lines(self) -> list[Any]:
        return [json.loads(line) for line in self.output.splitlines()]


def almadia(*arguments: object, env: Mapping[str, str] | None = None) -> Finished:
    """Runs a command to its end. Any exit code but 0 fails the script."""
    command = [ALMADIA, *map(str, arguments)]
    with tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile("w+") as errors:
        began = time.monotonic()
        process = subprocess.Popen(
            command, env=environment(env), stdin=subprocess.DEVNULL, stdout=output, stderr=errors
        )
        memory_mib = 0.0
        # The peak that wait4 reports includes this interpreter's memory from before the exec.
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            with contextlib.suppress(OSError, IndexError):
                memory_mib = peak_memory_mib(process.pid)
            time.sleep(0.005)
        _, status, usage = ended
        seconds, process.returncode = time.monotonic() - began, os.waitstatus_to_exitcode(status)
        output.seek(0)
        errors.seek(0)
        if process.returncode:
            fail(f"almadia {' '.join(command[1:4])} exited with code {process.returncode}: {errors.read()[-2000:]}")
        return Finished(output.read(), seconds, usage.ru_utime + usage.ru_stime, memory_mib)


def cpu_seconds(pid: int | None) -> float:
    """Reads the process's CPU clock, which counts nanoseconds where /proc counts ticks of 10 ms."""
    if pid is None:
        raise ProcessLookupError("the process has exited")
    # Linux's encoding of the ID that clock_getcpuclockid(3) returns.
    return time.clock_gettime(~pid << 3 | 2)


class Thread(NamedTuple):
    id: str
    name: str
    cpu_seconds: float
    switches: int
    # Runnable, but without a core.
    queued_seconds: float


def threads(pid: int | None) -> Iterator[Thread]:
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            run_ns, queued_ns, switches = map(int, (task / "schedstat").read_text().split())
            yield Thread(task.name, (task / "comm").read_text().strip(), run_ns / 1e9, switches, queued_ns / 1e9)


def thread_cpu_seconds(pid: int | None) -> dict[str, float]:
    """Returns the CPU time of each running thread, by "NAME/ID"."""
    return {f"{thread.name}/{thread.id}": thread.cpu_seconds for thread in threads(pid)}


def process_field(pid: int | None, file: str, label: str) -> int:
    return int(Path(f"/proc/{pid}/{file}").read_text().split(f"\n{label}:")[1].split()[0])


def resident_mib(cluster: Cluster) -> float:
    """Returns the members' mean."""
    cluster.check_running()
    return statistics.mean(process_field(member.pid, "status", "VmRSS") for member in cluster) / 1024


class MemberUsage:
    """Measures members from its creation on. Those that have exited are left out."""

    def __init__(self, members: Iterable[Member]) -> None:
        self._before = {member: cpu_seconds(member.pid) for member in members}

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(member.pid) - before for member, before in self._before.items() if member.pid)

    def cpu(self) -> str:
        return f"members {self.cpu_seconds():.1f} s"

    def memory(self) -> str:
        peaks = [peak_memory_mib(member.pid) for member in self._before if member.pid]
        return f"largest member {max(peaks, default=0):.0f} MiB"


@contextlib.contextmanager
def preferred() -> Iterator[None]:
    """Raises the priority of this thread and its new children, where that is permitted.

    A client that measures latency must not wait for a core behind the load generators.
    """
    before = os.getpriority(os.PRIO_PROCESS, 0)
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, -10)
    try:
        yield
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, before)
