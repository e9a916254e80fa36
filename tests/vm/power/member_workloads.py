"""Defines the workloads in which a running member loses power."""

from lib.client import encode, prefix_range
from lib.member import Member, initial_cluster
from lib.outcome import fail, retryable, wait_for

from .disk import DISK_BYTES, read_blocks
from .machine import LOGGED_DEVICE
from .workload import TIMEOUT_SECONDS, Workload, post

LOCAL_READ = {**prefix_range(), "serializable": True}
LARGE_VALUE_BYTES = 1_000_000
# Several times what the largest volume needs. At this limit the workload fails.
LARGE_PUTS_MAX = 150


class FirstStart(Workload):
    def run(self) -> None:
        self.start(self.member)
        for _ in range(2):
            self.write(self.member)


class EtcdControl(Workload):
    def run(self) -> None:
        self.member.command[:2] = [self.machine.etcd]
        self.start(self.member, "etcd")
        # If etcd loses power while its new WAL has no entries, it restarts without members and elects no leader.
        self.start_position = self.machine.disk.position()
        for _ in range(2):
            self.write(self.member)


class Checkpoints(Workload):
    def run(self) -> None:
        self.start(self.member)
        self.begin()
        self.write(self.member)
        self.checkpoint(self.member)
        self.guest.check("ls /mnt/data/seg/*.seg")
        self.write(self.member)
        self.stop(self.member.name)
        self.start(self.member)
        self.put(self.member, "restarted", 100)


class GarbageCollection(Workload):
    def run(self) -> None:
        self.start(self.member)
        for _ in range(3):
            self.write(self.member)
        # This checkpoint keeps the history, which the next compaction turns into garbage.
        self.checkpoint(self.member, compacted=2)
        old = self.segments()
        self.begin()
        self.compact(self.member)
        # A rewritten segment starts at the same revision.
        self.wait("a rewritten segment", lambda: any(name[:19] <= max(old)[20:39] for name in self.segments() - old))
        self.put(self.member, "collected", 100)
        self.call(self.member, "maintenance/defragment")
        assert not old <= self.segments(), "the member removed no segment"

    def segments(self) -> set[str]:
        return set(self.guest.check("cd /mnt/data/seg; echo *.seg").split())


class WalRecycling(Workload):
    def run(self) -> None:
        self.start(self.member)
        # An open descriptor follows the file through its renames.
        self.spawn("holder", "sleep 1d </mnt/data/wal/0000000000000001.wal")
        for _ in range(LARGE_PUTS_MAX):
            position = self.machine.disk.position()
            name = self.guest.check(f"readlink /proc/{self.pids['holder']}/fd/0").strip()
            if name.endswith("0001.wal"):
                self.start_position = position
            elif "/wal/0" in name and name.endswith(".wal"):
                self.write(self.member)
                return
            put_large(self, self.member)
        fail(f"the first WAL segment was not reused: it is {name}")


class SnapshotInstallation(Workload):
    """A learner with data of its own falls so far behind that it needs a snapshot."""

    def run(self) -> None:
        self.start(self.source)
        self.write(self.source)
        self.call(self.source, "cluster/member/add", peerURLs=[self.member.peer], isLearner=True)
        self.member.cluster = initial_cluster([self.source, self.member])
        self.member.command.append("--initial-cluster-state=existing")
        self.start(self.member)
        self.wait("the learner", lambda: self.call(self.member, "kv/range", **LOCAL_READ).get("kvs"))
        self.stop(self.member.name)
        for _ in range(LARGE_PUTS_MAX):
            put_large(self, self.source)
            if self.guest.run("test -e /source/data/wal/0000000000000001.wal")[0]:
                break
        else:
            fail("the leader did not purge its log")
        self.delete(self.source, "large")
        self.write(self.source)
        self.checkpoint(self.source)
        self.begin()
        self.start(self.member)
        self.wait("the snapshot", lambda: self.metric(self.member.url, "almadia_snapshots_installed_total"))
        self.mark()
        self.write(self.source)

    def recover(self, is_acknowledged: bool) -> int:
        def applied() -> int:
            self.member.report_exit()
            return int(self.member.call("maintenance/status")["header"]["revision"])

        # The learner starts alone, because the leader would replace anything that it has lost.
        self.member.spawn()
        revision = wait_for("the learner to start", applied, TIMEOUT_SECONDS)
        self.source.start()
        wait_for("the learner to catch up", lambda: applied() == self.history.revision, TIMEOUT_SECONDS)
        self.history.compare(self.member.call("kv/range", **LOCAL_READ))
        return revision


class FailedSync(Workload):
    """The disk fails during a put and during a checkpoint. Each time the member restarts without a remount."""

    healthy = f"0 {DISK_BYTES // 512} linear {LOGGED_DEVICE} 0"
    failing = f"0 {DISK_BYTES // 512} flakey {LOGGED_DEVICE} 0 0 1 1 error_writes"
    key = "unsynced-key"

    def mount(self) -> None:
        # A periodic journal commit on the failing disk would shut the file system down, which requires a remount.
        options = "defaults" if self.file_system == "xfs" else "commit=3600"
        self.guest.check(
            "sysctl -w fs.xfs.xfssyncd_centisecs=360000; "
            f"dmsetup create flakey --table '{self.healthy}'; mount -t {self.file_system} -o {options} /dev/dm-0 /mnt"
        )

    def run(self) -> None:
        self.start(self.member)
        self.write(self.member)
        self.begin()
        command, value = self.put_command(self.member, self.key, 20_000)
        assert not self.run_on_failing_disk(command), "a put succeeded although the disk rejected all writes"
        self.inspect_cache()
        self.start(self.member)
        # The put may take effect. Once a client has read it, it must be durable.
        if (response := self.call(self.member, "kv/range", key=encode(self.key))).get("kvs"):
            self.note_change(self.member, response, self.key, value)
        self.write(self.member)
        self.compact(self.member)
        if self.run_on_failing_disk(post(self.member, "maintenance/defragment", "--post-data {}")):
            retryable("a periodic checkpoint preceded the one that should fail")
        self.start(self.member)
        self.put(self.member, "last", 100)
        self.checkpoint(self.member)

    def run_on_failing_disk(self, request: str) -> bool:
        """Returns whether the request succeeded, and kills the member."""
        switch = "dmsetup load flakey --table '{}'; dmsetup resume --nolockfs flakey"
        self.guest.check(switch.format(self.failing))
        code, _ = self.guest.run(request)
        self.stop(self.member.name, "KILL")
        self.guest.check(switch.format(self.healthy))
        if self.guest.run("touch /mnt")[0]:
            retryable(f"the file system shut down:\n{self.guest.console_tail()}")
        return code == 0

    def inspect_cache(self) -> None:
        if any(self.key.encode() in block for block in read_blocks(self.machine.disk.image).values()):
            fail("the failed put reached the disk")


class FailedBufferedSync(FailedSync):
    environment = "LD_PRELOAD=/preload.so NO_DIRECT_IO=1"

    def inspect_cache(self) -> None:
        super().inspect_cache()
        is_cached = self.guest.run(f"head -c 300000 /mnt/data/wal/0*.wal | strings | grep -q {self.key}")[0] == 0
        # Btrfs discards the pages that it failed to write.
        if not is_cached and self.file_system != "btrfs":
            fail("the page cache does not show the failed put")


class PlantedWalBug(FirstStart):
    environment = "LD_PRELOAD=/preload.so SKIP_SYNC='*/wal/0*.wal'"


class PlantedSegmentBug(Checkpoints):
    environment = "LD_PRELOAD=/preload.so SKIP_SYNC='*/seg/*'"


def put_large(workload: Workload, member: Member) -> None:
    """Advances the WAL. The compactions keep the segments from filling the volume."""
    workload.put(member, "large", LARGE_VALUE_BYTES)
    if workload.history.revision % 4 == 0:
        workload.compact(member)
