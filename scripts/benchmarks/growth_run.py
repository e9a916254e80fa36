"""Runs the steps of the growth benchmark on one member, and measures their cost."""

import contextlib
import dataclasses
import resource
import select
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

from harness import member_spec, note, running
from processes import cpu_seconds

from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA
from lib.outcome import fail
from lib.process import Process
from lib.resources import peak_memory_mib, reset_peak_memory
from lib.tools import SCRIPTS, go_program

# Hashing would hide the cost of users, and etcd would refuse to remove a member that has just joined.
FLAGS = ["--bcrypt-cost=4", "--strict-reconfig-check=false"]
# A step has lost an event or a response if it waits this long for members that use less than this share of a core.
# That only ends a cell of etcd, whose lock service can stall when many calls are cancelled at once.
STALL_SECONDS, ETCD_STALL_SECONDS, STALL_SHARE = 120, 8, 0.05
# Background work has ended when the members use less than a tenth of a core for this time.
QUIET_SECONDS = 0.1


@dataclasses.dataclass(frozen=True)
class Cost:
    cpu_seconds: float
    memory_mib: float


class Unfinished(Exception):
    """A step has exceeded its CPU limit or timed out, or it has failed on etcd. The run cannot continue."""

    def __init__(self, reason: str, cpu_seconds: float = 0) -> None:
        super().__init__(reason)
        # A lower bound of the cost.
        self.cpu_seconds = cpu_seconds


# A line for the client in scripts/etcd/growth, or a method of Run.
Step = str | Callable[["Run"], None]


class Run:
    def __init__(self, cluster: Cluster, spec: MemberSpec, client: Process) -> None:
        self.cluster, self.spec, self.client = cluster, spec, client

    def measure(self, steps: Sequence[Step], limit_seconds: int, settle: bool) -> Cost:
        """With `settle`, the cost includes the background work that follows the steps."""
        for member in self.cluster:
            reset_peak_memory(member.pid)
        self._before, self._limit_seconds = self._cpu_seconds(), limit_seconds
        for step in steps:
            if isinstance(step, str):
                self._send(step)
            else:
                step(self)
        if settle:
            self.settle()
        self.cluster.check_running()
        return Cost(self._cpu_seconds() - self._before, max(peak_memory_mib(member.pid) for member in self.cluster))

    def settle(self) -> None:
        self._wait("the members to become idle", self._is_quiet)

    def restart(self) -> None:
        member = self.cluster[0]
        member.signal(signal.SIGTERM)
        self._wait("the member to stop", lambda: not member.pid, may_exit=True)
        member.spawn()
        self._wait("the member to start", lambda: member.readiness_failure(1) is None)

    def add_member(self) -> None:
        member = self.cluster.add(self.spec)
        self._send(f"add-member {member.peer}")
        member.spawn()
        self._send(f"promote-member {member.url}")

    def remove_member(self) -> None:
        # It exits by itself, which must not count as a crash.
        member = self.cluster.members.pop()
        self._send("remove-member")
        member.kill()

    def _send(self, line: str) -> None:
        requests, responses = self.client.process.stdin, self.client.process.stdout
        assert responses
        print(line, file=requests, flush=True)
        self._wait(f"the step {line}", lambda: select.select([responses], [], [], 0.2)[0])
        if not responses.readline():
            self.cluster.check_running()
            error = self.client.output()[:2000].strip()
            if "timed out" in error:
                raise Unfinished("timed out", self._cpu_seconds() - self._before)
            self._give_up("failed", f"the step {line}: {error}")

    def _wait(self, what: str, probe: Callable[[], object], may_exit: bool = False) -> None:
        timeout = STALL_SECONDS if self.spec.binary == ALMADIA else ETCD_STALL_SECONDS
        progress_at, progress = time.monotonic(), self._cpu_seconds()
        while not probe():
            if not may_exit:
                self.cluster.check_running()
            if (used := self._cpu_seconds()) > self._before + self._limit_seconds:
                raise Unfinished(f"over {self._limit_seconds} s", self._limit_seconds)
            if used > progress + STALL_SHARE * timeout:
                progress_at, progress = time.monotonic(), used
            if time.monotonic() > progress_at + timeout:
                self._give_up("stalled", f"waiting for {what}")
            time.sleep(0.02)

    def _give_up(self, result: str, detail: str) -> None:
        message = f"{self.spec.binary} {result} with {' '.join(self.client.command[2:])}: {detail}"
        (fail if self.spec.binary == ALMADIA else note)(message)
        raise Unfinished(result)

    def _is_quiet(self) -> bool:
        before = self._cpu_seconds()
        time.sleep(QUIET_SECONDS)
        return self._cpu_seconds() - before < QUIET_SECONDS / 10

    def _cpu_seconds(self) -> float:
        """Includes the members that have exited. No other child of this process exits during a measurement."""
        alive = sum(cpu_seconds(pid) for member in self.cluster if (pid := member.pid))
        exited = resource.getrusage(resource.RUSAGE_CHILDREN)
        return alive + exited.ru_utime + exited.ru_stime


@contextlib.contextmanager
def started(binary: str, flags: Sequence[str], client_arguments: Sequence[str]) -> Iterator[Run]:
    program, flags = go_program("growth", SCRIPTS / "etcd/growth"), [*FLAGS, *flags]
    with running(1, binary, flags) as cluster:
        command = [program, f"-endpoint={cluster.endpoints}", *client_arguments]
        with Process(command, cluster.root, {"GOGC": 400}, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            yield Run(cluster, member_spec(binary, flags), client)
