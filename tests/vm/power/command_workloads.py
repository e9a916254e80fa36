"""Defines the workloads in which a restore, an import or the archive job loses power."""

import shutil
from pathlib import Path

from lib.client import Client
from lib.member import ALMADIA, free_url
from lib.process import Process, run

from .workload import TIMEOUT_SECONDS, Workload, guest_identity

ARCHIVED_REVISION = "almadia_backup_follow_revision"


class SnapshotRestore(Workload):
    command = "snapshot"

    def run(self) -> None:
        self.start(self.source)
        self.write(self.source)
        self.guest.check(f"almadia snapshot save /source/backup.db --endpoints={self.source.url} --timeout=10m")
        self.stop(self.source.name, "KILL")
        self.guest.check("rm -r /source/data")
        self.guest.check(f"almadia {self.command} restore /source/backup.db {guest_identity(self.member)}")
        self.mark()

    def recover(self, is_acknowledged: bool) -> int:
        if not is_acknowledged:
            # A restore that was complete except for its report refuses to run again.
            backup = self.source.data_dir.with_name("backup.db")
            done = run(ALMADIA, self.command, "restore", backup, *self.member.identity(), code=None)
            assert done.returncode == 0 or "is not empty" in done.stderr
        revision = super().recover(is_acknowledged)
        assert revision == self.history.revision
        return revision


class BackupRestore(SnapshotRestore):
    command = "backup"


class EtcdImport(Workload):
    def run(self) -> None:
        self.start(self.member, "etcd")
        self.write(self.member)
        self.stop(self.member.name)
        self.begin()
        self.start(self.member)
        self.put(self.member, "imported", 100)


class Archive(Workload):
    """The job acknowledges a revision by reporting it as restorable."""

    def run(self) -> None:
        self.metrics = free_url()
        self.flags = [f"--endpoints={self.source.url}", f"--metrics-address={self.metrics.removeprefix('http://')}"]
        self.start(self.source)
        self.write(self.source)
        self.spawn("job", f"almadia backup follow /mnt/backups/cluster {' '.join(self.flags)}")
        for _ in range(2):
            self.write(self.source)
            self.wait("the archive", lambda: self.metric(self.metrics, ARCHIVED_REVISION) == self.history.revision)
            self.mark()
        self.stop("job")
        self.write(self.source)

    def recover(self, is_acknowledged: bool) -> int:
        location = self.volume / "backups/cluster"
        revision = self.restore(location) if is_acknowledged else 0
        self.resume(location)
        assert self.restore(location) == self.history.revision, "the resumed archive lacks the last revision"
        return revision

    def restore(self, location: Path) -> int:
        self.member.kill()
        shutil.rmtree(self.member.data_dir, ignore_errors=True)
        run(ALMADIA, "backup", "verify", location)
        run(ALMADIA, "backup", "restore", location, *self.member.identity())
        return super().recover(True)

    def resume(self, location: Path) -> None:
        self.source.start()
        metrics, revision = Client(self.metrics), self.history.revision
        with Process([ALMADIA, "backup", "follow", location, *self.flags], self.source.root) as job:
            job.wait_for("the job to resume", lambda: metrics.metric(ARCHIVED_REVISION) == revision, TIMEOUT_SECONDS)
        assert "ERROR" not in job.output()
