"""Runs the steps of one amplifying history on real members, and measures their memory."""

import contextlib
import random
import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path

from lib.cluster import Cluster, MemberSpec
from lib.member import Member
from lib.outcome import fail
from lib.probe import repeated
from lib.resources import MIB, fill_directory, mount_tmpfs, peak_memory_mib
from lib.sync_delay import HANG, SyncDelay

from .client import PREV_KV, TXN_OPS_MAX, AmplifyingClient
from .plan import HistoryPlan

# Recovery takes a few seconds. A member that needs this long is stuck, which is a wrong result and not retried.
RECOVERY_SECONDS_MAX = 45
SLOW_SYNC_SECONDS = 0.3
# During a fault, requests may hang until it ends.
FAULT_TIMEOUT_SECONDS = 3
CHURN_SECONDS_MAX = 15


class HistoryRun(contextlib.ExitStack):
    """The members, volumes and client of one history. Needs a mount namespace of its own."""

    def __init__(self, plan: HistoryPlan, directory: Path) -> None:
        super().__init__()
        self.plan, self.directory, self.rng = plan, directory, random.Random(plan.seed)
        flags = [f"--memory-budget-bytes={plan.budget_mib * MIB}", f"--max-txn-ops={TXN_OPS_MAX}"]
        flags += ["--auto-compaction-retention=1h"] if plan.has_retention else []
        specs = [MemberSpec(flags=flags)] * plan.member_count
        self.cluster = self.enter_context(Cluster(specs, directory=directory))
        self.disks = {member.name: SyncDelay(directory / f"{member.name}.sync") for member in self.cluster}
        for member in self.cluster:
            member.wrapper = self.disks[member.name].wrapper
            member.data_dir = self.mount(member, "data", plan.data_mib)
            if plan.wal_mib:
                member.command.append(f"--wal-dir={self.mount(member, 'wal', plan.wal_mib)}")
        self.victim = self.cluster[0]
        self.client = AmplifyingClient(self.victim, plan.shape, plan.seed)
        self.fault = self.enter_context(contextlib.ExitStack())
        self.peak_mib, self.peak_place, self.step = 0, "", "start"
        self._peak_lock = threading.Lock()

    def volume(self, member: Member, kind: str) -> Path:
        return self.directory / f"{member.name}-{'wal' if kind == 'wal' else 'data'}"

    def mount(self, member: Member, kind: str, size_mib: int) -> Path:
        return mount_tmpfs(self.volume(member, kind), size_mib) / "member"

    def actions(self) -> dict[str, Callable[[], object]]:
        client = self.client
        return {
            "fill": client.fill,
            "fill_partly": lambda: client.fill(self.rng.uniform(0.05, 0.4)),
            "fill_until_rejected": self.fill_until_rejected,
            "copy": client.copy,
            "copy_with_prev_kv": lambda: client.copy(PREV_KV),
            "churn": lambda: client.churn(not self.plan.has_retention, CHURN_SECONDS_MAX),
            "delete": lambda: client.delete_some(prev_kv=False),
            "delete_with_prev_kv": lambda: client.delete_some(prev_kv=True),
            "revoke": client.revoke,
            "compact": client.compact,
            "begin_fault": self.begin_fault,
            "end_fault": self.end_fault,
            "crash_in_fault": self.crash_in_fault,
            "restart": self.restart,
            "delete_all": lambda: self.require("the deletion of all keys", client.delete_all),
            "resume": self.resume,
            # A follower with a full volume may lag until the keys are deleted.
            "verify_available": lambda: self.verify(
                [m for m in self.cluster if m is client.member or m.serves_reads()]
            ),
            "verify": lambda: self.verify(self.cluster.members),
        }

    def run(self) -> None:
        began, actions = time.monotonic(), self.actions()
        self.cluster.start(timeout=60)
        # The kernel's high-water mark disappears with a member that exits by itself.
        with repeated(self.measure, pause=0.2):
            for step in self.plan.steps:
                self.step = step
                self.client.outcomes.clear()
                actions[step]()
                self.measure()
                state = f"peak {self.peak_mib} MiB, data {self.used_mib()} MiB"
                print(f"{time.monotonic() - began:5.1f} s  {step:20} {state}  {self.client.summary()}", flush=True)

    def used_mib(self) -> list[int]:
        return [shutil.disk_usage(self.volume(member, "data")).used // MIB for member in self.cluster]

    def measure(self) -> None:
        for member in self.cluster:
            if process := member.process:
                with contextlib.suppress(OSError, IndexError), self._peak_lock:
                    if (peak_mib := int(peak_memory_mib(process.pid))) > self.peak_mib:
                        self.peak_mib, self.peak_place = peak_mib, f"{member.name} in the step {self.step}"

    def require(self, what: str, attempt: Callable[[], object]) -> None:
        deadline = time.monotonic() + RECOVERY_SECONDS_MAX
        while not attempt():
            self.cluster.check_running()
            if time.monotonic() > deadline:
                state = f"peak {self.peak_mib} MiB, data {self.used_mib()} MiB"
                fail(f"{self.step}: {what} failed for {RECOVERY_SECONDS_MAX} s ({state}): {self.client.summary()}")
            time.sleep(0.1)

    def fill_until_rejected(self) -> None:
        self.require("filling", lambda: not self.client.fill() and "space exceeded" in self.client.outcomes[-1])

    def begin_fault(self) -> None:
        """Starts the fault on the leader or a follower. The client uses another member, if there is one."""
        leader = self.cluster.leader()
        members = sorted(self.cluster, key=lambda member: member is leader, reverse=self.rng.random() < 0.5)
        self.victim, self.client.member = members[0], members[-1]
        print(f"the fault is on {self.victim.name}, and {leader.name} leads")
        self.fault.callback(setattr, self.client, "timeout", self.client.timeout)
        self.client.timeout = FAULT_TIMEOUT_SECONDS
        volume, disk = self.volume(self.victim, self.plan.faulty_volume), self.disks[self.victim.name]
        if self.plan.fault == "full":
            self.fault.callback(fill_directory(volume).unlink)
            # The member frees space by itself, which would end the fault.
            self.fault.enter_context(repeated(lambda: fill_directory(volume), pause=0.1))
        else:
            self.fault.callback(vars(disk).update, seconds=0, fails=False)
            disk.directory, disk.fails = volume, self.plan.fault == "failing"
            disk.seconds = {"slow": SLOW_SYNC_SECONDS, "hung": HANG, "failing": 0}[self.plan.fault]

    def end_fault(self) -> None:
        # Only a failed sync of the WAL ends a member, so only that fault is followed by a restart.
        if self.must_exit():
            self.crash_in_fault()
        self.fault.close()
        self.cluster.check_running()

    def must_exit(self) -> bool:
        return self.plan.fault == "failing" and self.plan.faulty_volume != "data"

    def crash_in_fault(self) -> None:
        """Makes the victim replay everything that it could not checkpoint."""
        if not self.must_exit():
            self.cluster.check_running()
        self.victim.kill()
        self.fault.close()
        self.victim.spawn()

    def restart(self) -> None:
        self.cluster.check_running()
        is_graceful = self.rng.random() < 0.3
        for member in self.cluster:
            (member.stop if is_graceful else member.kill)()
        for member in self.cluster:
            member.spawn()
        self.require("a read", self.client.member.serves_reads)

    def resume(self) -> None:
        self.require("a read", self.client.member.serves_reads)
        self.require("the compaction", self.client.compact)
        for member in self.cluster:
            self.client.member = member
            self.require(f"a put on {member.name}", self.client.put_group)

    def verify(self, members: list[Member]) -> None:
        for member in members:
            self.require(f"a read on {member.name}", member.serves_reads)
            if difference := self.client.first_difference(member):
                fail(f"lost write: {difference}")
