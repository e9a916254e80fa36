"""Runs the steps of the growth benchmark on one member, and measures their cost."""

import contextlib
import dataclasses
import resource
import select
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

from harness import member_spec, note, running
from processes import cpu_seconds

from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA
from lib.outcome import fail, wait_for
from lib.process import Process
from lib.resources import peak_memory_mib, reset_peak_memory
from lib.tools import SCRIPTS, go_program

# Hashing would hide the cost of users, and etcd would refuse to remove a member that has just joined.
FLAGS = ["--bcrypt-cost=4", "--strict-reconfig-check=false"]
# A step that waits this long within its CPU limit has lost an event or a response.
HANG_SECONDS = 300
# Background work has ended when the members use less than a tenth of a core for this time.
QUIET_SECONDS = 0.1


@dataclasses.dataclass(frozen=True)
class Cost:
    cpu_seconds: float
    memory_mib: float


class Unfinished(Exception):
    """A step has exceeded its CPU limit or timed out, or it has failed on etcd. The run cannot continue."""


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
        return Cost(self._cpu_seconds() - self._before, max(peak_memory_mib(member.pid) for member in self.cluster))

    def settle(self) -> None:
        self._wait("the members to become idle", self._is_quiet)

    def restart(self) -> None:
        member = self.cluster[0]
        member.stop()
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
        pipes = self.client.process
        assert pipes.stdout
        print(line, file=pipes.stdin, flush=True)
        self._wait(f"the step {line}", lambda: select.select([pipes.stdout], [], [], 0.2)[0])
        if not pipes.stdout.readline():
            error = self.client.output()[:2000].strip()
            message = f"{self.spec.binary}, {' '.join(self.client.command[2:])}, {line}: {error}"
            is_late = "timed out" in error
            (fail if self.spec.binary == ALMADIA and not is_late else note)(message)
            raise Unfinished("timed out" if is_late else "failed")

    def _wait(self, what: str, probe: Callable[[], object]) -> None:
        def limited_probe() -> object:
            if self._cpu_seconds() - self._before > self._limit_seconds:
                raise Unfinished(f"over {self._limit_seconds} s")
            return probe()

        wait_for(what, limited_probe, HANG_SECONDS, on_timeout=fail, interval=0.02)

    def _is_quiet(self) -> bool:
        before = self._cpu_seconds()
        time.sleep(QUIET_SECONDS)
        return self._cpu_seconds() - before < QUIET_SECONDS / 10

    def _cpu_seconds(self) -> float:
        """Includes the members that have exited. No other child of this process exits during a measurement."""
        self.cluster.check_running()
        exited = resource.getrusage(resource.RUSAGE_CHILDREN)
        return exited.ru_utime + exited.ru_stime + sum(cpu_seconds(one.pid) for one in self.cluster.responsive())


@contextlib.contextmanager
def started(binary: str, flags: Sequence[str], client_arguments: Sequence[str]) -> Iterator[Run]:
    program, flags = go_program("growth", SCRIPTS / "etcd/growth"), [*FLAGS, *flags]
    with running(1, binary, flags) as cluster:
        command = [program, f"-endpoint={cluster.endpoints}", *client_arguments]
        with Process(command, cluster.root, {"GOGC": 400}, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            yield Run(cluster, member_spec(binary, flags), client)
