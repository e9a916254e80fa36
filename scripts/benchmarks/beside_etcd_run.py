"""Runs one command beside an etcd with a long history, and measures what etcd and a bystander client suffer."""

import contextlib
import dataclasses
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
from processes import cpu_seconds, preferred, process_field

from lib.client import REQUEST_ERRORS, Client
from lib.etcd_commands import CAUGHT_UP, Command
from lib.grpc_client import Connection, message
from lib.long_history import SETTINGS, create_settings, stored, write_pods
from lib.member import ALMADIA, Member, free_url
from lib.probe import repeated
from lib.process import Process
from lib.resources import MIB

PUT_INTERVAL_SECONDS = 0.01
# It is written last, and sorts last.
LAST_KEY = "/registry/services/specs/shop/last"


@dataclasses.dataclass(frozen=True)
class Shape:
    revisions: int
    value_bytes: int
    keys: int
    # One of "nearly full", "defragmentation" and "compaction". The command may then refuse.
    condition: str = ""


@dataclasses.dataclass
class Cost:
    """The sums and maxima of several runs."""

    runs: int = 0
    seconds: float = 0
    latencies: list[float] = dataclasses.field(default_factory=list)
    failed_puts: int = 0
    etcd_cpu_seconds: float = 0
    etcd_added_mib: float = 0
    etcd_mib: float = 0
    own_mib: float = 0
    grown_mib: float = 0
    refusal: str = ""

    def p99(self) -> float:
        return sorted(self.latencies or [0])[len(self.latencies) * 99 // 100]


def anonymous_mib(pid: int | None) -> float:
    with contextlib.suppress(OSError, IndexError):
        return process_field(pid, "status", "RssAnon") / 1024
    return 0


@contextlib.contextmanager
def bystander(member: Member, cost: Cost) -> Iterator[None]:
    """Latencies count from the time at which a put was due, so that a stall counts for every put that it delays."""
    with Connection(member.url) as connection, contextlib.ExitStack() as stack:
        due = time.monotonic()

        def put() -> None:
            nonlocal due
            time.sleep(max(due - time.monotonic(), 0))
            try:
                connection.call("KV/Put", message((1, b"/bystander")))
            except OSError:
                cost.failed_puts += 1
            while due <= (now := time.monotonic()):
                cost.latencies.append(now - due)
                due += PUT_INTERVAL_SECONDS

        with preferred():
            stack.enter_context(repeated(put, 0))
        yield


class Site:
    """One member of etcd, an archive that ends before its long history, and a target for copies."""

    def __init__(self, stack: contextlib.ExitStack, etcd: str, shape: Shape) -> None:
        self.shape, self.etcdctl = shape, str(Path(etcd).with_name("etcdctl"))
        (self.member,) = stack.enter_context(harness.running(1, etcd)).members
        self.target, self.job = stack.enter_context(Member(ALMADIA, "server")), Client(free_url())
        self.env = {f"{tool}_ENDPOINTS": self.member.url for tool in ("ALMADIA", "ETCDCTL")}
        # The compactions stay within these revisions, so that every command keeps its work.
        if shape.condition == "compaction":
            write_pods(self.member, shape.revisions, shape.value_bytes, shape.keys)
        self.point, self.compacted = create_settings(self.member), 0
        with Process([ALMADIA, "backup", "follow", "start/archive"], self.member.root, self.env) as job:
            job.wait_for("the first snapshot", lambda: "stored a snapshot" in job.output())
            job.stop()
        write_pods(self.member, shape.revisions, shape.value_bytes, shape.keys)
        self.member.delete(SETTINGS)
        self.last = self.member.put(LAST_KEY, stored("Service", "last"))
        if shape.condition == "nearly full":
            self.member.stop()
            self.member.start()
            self.member.command.append(f"--quota-backend-bytes={self.database_bytes() + 8 * MIB}")
            self.member.start()

    def database_bytes(self) -> int:
        return int(self.member.call("maintenance/status")["dbSize"])

    def run(self, program: str, command: Command, cost: Cost) -> None:
        """Adds one run to `cost`."""
        directory = shutil.copytree(self.member.root / "start", self.member.root / "run")
        words, pid = self.prepare(command), self.member.pid
        size, cpu, memory, began = self.database_bytes(), cpu_seconds(pid), anonymous_mib(pid), time.monotonic()
        with bystander(self.member, cost), ThreadPoolExecutor(1) as pool, Process([program, *words], directory,
                                                                                  self.env) as process:
            disturbance = pool.submit(self.disturb)
            while process.process.poll() is None and not self.is_done(command, process):
                assert time.monotonic() - began < 900, process.output()[-2000:]
                cost.own_mib = max(cost.own_mib, anonymous_mib(process.process.pid))
                cost.etcd_mib = max(cost.etcd_mib, now := anonymous_mib(pid))
                cost.etcd_added_mib = max(cost.etcd_added_mib, now - memory)
                time.sleep(0.02)
            # The exit code of `doctor` is its finding.
            if (code := process.process.poll()) and (self.shape.condition or command.line == "doctor"):
                cost.refusal = process.output().strip().splitlines()[-1][:120]
            elif code is not None:
                process.wait(0, command.says)
        disturbance.result()
        cost.runs += 1
        cost.seconds += time.monotonic() - began
        cost.etcd_cpu_seconds += cpu_seconds(pid) - cpu
        cost.grown_mib = max(cost.grown_mib, (self.database_bytes() - size) / MIB)
        shutil.rmtree(directory)

    def prepare(self, command: Command) -> list[str]:
        if "{target}" in command.line:
            self.target.kill()
            shutil.rmtree(self.target.data_dir, ignore_errors=True)
            self.target.start()
        urls = {"etcd": self.member.url, "target": self.target.url, "copy": self.target.url}
        words = command.line.format(point=self.point, recent=self.last - 100, **urls).split()
        return [*words, f"--metrics-address={self.job.url.removeprefix('http://')}"] if "follow" in words else words

    def is_done(self, command: Command, process: Process) -> bool:
        if command.says != CAUGHT_UP:
            return command.is_endless and command.says in process.output()
        time.sleep(0.05)
        with contextlib.suppress(*REQUEST_ERRORS):
            if "{target}" in command.line:
                return self.target.get(LAST_KEY) is not None
            return (self.job.metric("almadia_backup_follow_revision") or 0) >= self.last
        return False

    def disturb(self) -> None:
        if self.shape.condition == "defragmentation":
            time.sleep(0.2)
            self.member.call("maintenance/defragment")
        elif self.shape.condition == "compaction":
            self.compacted += self.shape.revisions // 25
            self.member.call("kv/compaction", revision=self.compacted, physical=True)
