"""Gives a scenario its cluster and faults, and checks afterwards that no acknowledged write was lost."""

import base64
import contextlib
import functools
import itertools
import os
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from clients import Probe, encode, seconds_until, serves_reads, status, try_call
from grpc_client import Connection, message
from memory_limit import memory_limit
from network import Network
from sync_delay import SyncDelay

from lib.cluster import Cluster, MemberSpec, Tls
from lib.member import LOOPBACK, Member
from lib.outcome import fail, retryable, wait_for

MIB = 1 << 20


def memory_goal_mib(budget_mib: int) -> int:
    return budget_mib * 5 // 4 + 64


def mount_tmpfs(directory: Path, size_mib: int) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", directory], check=True)


class Testbed(contextlib.ExitStack):
    """The resources of one scenario on one system. Runs inside namespaces of its own."""

    cluster: Cluster
    network: Network

    def __init__(self, binary: str, is_etcd: bool, directory: Path, scale: float, cgroup: Path | None) -> None:
        super().__init__()
        self.binary, self.is_etcd, self.directory, self.scale, self.cgroup = binary, is_etcd, directory, scale, cgroup
        self.disks: list[SyncDelay] = []
        # The value of each key whose put was acknowledged. No key is written twice.
        self.acknowledged: dict[bytes, bytes] = {}
        self._keys = itertools.count()
        self._probes: list[Probe] = []

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def start(
        self,
        size: int = 3,
        *,
        flags: Sequence[str] = (),
        slow_disks: bool = False,
        network: bool = False,
        volume_mib: int | None = 1024,
        budget_mib: int | None = None,
        tls: Tls = "none",
        prepare: Callable[[Cluster], None] = lambda _: None,
    ) -> None:
        """Starts the cluster. Each volume is a tmpfs, so syncs take only the injected time; None selects the disk."""
        if network:
            self.network = Network(self.directory, size)
        if slow_disks:
            self.disks = [SyncDelay(self.directory / f"sync{index}") for index in range(size)]
        if self.is_etcd:
            flags = [*flags, f"--quota-backend-bytes={8 << 30}"]
        elif budget_mib:
            flags = [*flags, f"--memory-budget-bytes={budget_mib * MIB}"]
        specs = []
        for index in range(size):
            wrapper = self.network.wrapper(index) if network else []
            wrapper += self.disks[index].wrapper if slow_disks else []
            # The pages of a tmpfs would count against the limit. etcd has no budget to hold it to.
            if self.cgroup and budget_mib and not volume_mib and not self.is_etcd:
                wrapper += self.enter_context(memory_limit(self.cgroup, memory_goal_mib(budget_mib) * MIB))
            host = self.network.hosts[index] if network else LOOPBACK
            specs.append(MemberSpec(binary=self.binary, flags=flags, wrapper=wrapper, host=host))
        self.cluster = Cluster(specs, tls=tls)
        for member in self.cluster:
            member.log = self.directory / f"{member.name}.log"
            if volume_mib:
                volume = self.directory / member.name
                volume.mkdir()
                mount_tmpfs(volume, volume_mib)
                member.data_dir = volume / "data"
        prepare(self.cluster)
        self.enter_context(self.cluster).start(timeout=60)
        for member in self.cluster:
            wait_for("the first write", functools.partial(self.put, member))

    def roles(self) -> tuple[Member, list[Member]]:
        """Returns the leader and the followers."""
        leader = self.cluster.leader()
        return leader, [member for member in self.cluster if member is not leader]

    def index(self, member: Member) -> int:
        return self.cluster.members.index(member)

    def term(self) -> int:
        terms = [int(status(member).get("raftTerm", 0)) for member in self.cluster.responsive()]
        return max(terms) or retryable("no member reports its term")

    def delay_syncs(self, seconds: float, members: Iterable[Member] | None = None) -> None:
        for member in self.cluster if members is None else members:
            self.disks[self.index(member)].seconds = seconds

    def put(self, member: Member, value_bytes: int = 16) -> bool:
        key, value = b"probe/%08d" % next(self._keys), os.urandom(value_bytes)
        if try_call(member, "kv/put", key=encode(key), value=encode(value)) is None:
            return False
        self.acknowledged[key] = value
        return True

    def track(self, probe: Probe) -> Probe:
        """Has a probe stopped when the scenario ends."""
        self._probes.append(probe)
        return probe

    def writer(self, members: Sequence[Member], value_bytes: int = 16, interval: float = 0.1) -> Probe:
        """Starts a client that puts new keys through these members."""
        return self.track(Probe(members, lambda member: self.put(member, value_bytes), interval))

    @staticmethod
    def fill(member: Member, keys: Iterable[bytes], value_bytes: int, pause: float = 0) -> None:
        """Writes the data that a scenario works on. A put is repeated while the member pushes back."""
        value = os.urandom(value_bytes)
        with contextlib.closing(Connection(member.url)) as connection:

            def put(key: bytes) -> bool:
                connection.call("KV/Put", message((1, key), (2, value)))
                return True

            for key in keys:
                wait_for("a put of test data", functools.partial(put, key))
                time.sleep(pause)

    def seconds_to_rejoin(self, member: Member, timeout: float = 40) -> float:
        """Returns the time until a member serves reads and writes, or NEVER."""
        if self.is_etcd and not member.pid:
            # etcd exits on a full disk, and relies on a supervisor to start it again.
            member.spawn()
        return seconds_until(lambda: serves_reads(member) and self.put(member), timeout)

    def lost_writes(self) -> tuple[int, int]:
        """Ends all faults, and returns how many acknowledged writes some member lacks, and how many there were."""
        for probe in self._probes:
            probe.stop()
        if self.disks and not any(disk.delayed_count for disk in self.disks):
            fail("no sync was delayed, so the scenario tested nothing")
        for disk in self.disks:
            disk.seconds = 0
        if hasattr(self, "network"):
            self.network.heal()
        if not self.is_etcd:
            self.cluster.check_running()
        expected = dict(self.acknowledged)
        lost: set[bytes] = set()
        for member in self.cluster.responsive():
            stored = wait_for(f"a read from {member.name}", functools.partial(probe_keys, member))
            lost |= {key for key, value in expected.items() if stored.get(key) != value}
        return len(lost), len(expected)


def probe_keys(member: Member) -> dict[bytes, bytes]:
    """Reads what `Testbed.put` wrote. The result is never empty, so that a caller cannot mistake loss for delay."""
    response = member.call("kv/range", 10, key=encode(b"probe/"), range_end=encode(b"probe0"))
    return {b"": b""} | {base64.b64decode(kv["key"]): base64.b64decode(kv["value"]) for kv in response.get("kvs", [])}


def fill_volume(member: Member) -> Path:
    """Takes all free space of a member's volume, and returns the file that holds it."""
    return fill_directory(member.data_dir.parent)


def fill_directory(directory: Path) -> Path:
    filler = directory / "filler"
    with contextlib.suppress(OSError), filler.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(MIB))
    return filler


def shifted_clock(offset: str) -> dict[str, str]:
    """Returns the environment that shifts a process's wall clock."""
    # libfaketime names its shared memory by process ID, which is the same in many scenarios.
    mount_tmpfs(Path("/dev/shm"), 1)
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def reset_peak_memory(member: Member) -> None:
    Path(f"/proc/{member.pid}/clear_refs").write_text("5")


def peak_memory_mib(member: Member) -> float:
    member.report_exit()
    lines = Path(f"/proc/{member.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith("VmHWM:"))
