"""Defines the workloads in which a restore, an import or the archive job loses power."""

import shutil
import subprocess
from pathlib import Path

from workload import TIMEOUT_SECONDS, Workload, guest_identity

from lib.member import ALMADIA, free_url
from lib.outcome import fail, wait_for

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
            almadia(self.command, "restore", backup, *self.member.identity(), accepted_error="is not empty")
        if (revision := super().recover(is_acknowledged)) != self.history.revision:
            fail(f"the restored member is at revision {revision} instead of {self.history.revision}")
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
        if self.restore(location) != self.history.revision:
            fail("the resumed archive lacks the last revision")
        return revision

    def restore(self, location: Path) -> int:
        self.member.kill()
        shutil.rmtree(self.member.data_dir, ignore_errors=True)
        almadia("backup", "verify", location)
        almadia("backup", "restore", location, *self.member.identity())
        return super().recover(True)

    def resume(self, location: Path) -> None:
        def has_caught_up() -> bool:
            if job.poll() is not None:
                fail(f"the job exited with code {job.returncode}:\n{self.member.log_tail()}")
            with self.source.http.open(f"{self.metrics}/metrics", timeout=TIMEOUT_SECONDS) as response:
                return f"{ARCHIVED_REVISION} {self.history.revision}" in response.read().decode().splitlines()

        self.source.start()
        command = [ALMADIA, "backup", "follow", str(location), *self.flags]
        with self.member.log.open("a") as log, subprocess.Popen(command, stdout=log, stderr=log) as job:
            try:
                wait_for("the job to resume", has_caught_up, TIMEOUT_SECONDS)
            finally:
                job.kill()


def almadia(*arguments: str | Path, accepted_error: str | None = None) -> None:
    done = subprocess.run([ALMADIA, *arguments], capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    if done.returncode and not (accepted_error and accepted_error in done.stderr):
        fail(f"`almadia {arguments[0]} {arguments[1]}` failed: {done.stdout}{done.stderr}")
