"""Runs an etcd cluster with mutual TLS, and shell commands and `backup follow` beside it."""

import contextlib
import os
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA
from lib.outcome import fail, wait_for
from lib.process import run
from tests.fixtures.commands import BackupJob


class Site:
    """Commands run in a temporary directory, and inherit no endpoints or credentials."""

    def __init__(self, stack: contextlib.ExitStack, etcd: str, size: int = 1) -> None:
        self.stack = stack
        # An election would add to the Raft log, which `unwritten` compares.
        spec = MemberSpec(binary=etcd, flags=["--bcrypt-cost=4", "--election-timeout=2000"])
        self.cluster = stack.enter_context(Cluster([spec] * size, tls="mutual"))
        self.cluster.start()
        self.member, self.root = self.cluster[-1], self.cluster.root
        files = self.cluster.certificates or fail("the cluster has no certificates")
        self.tls = {"CACERT": str(files.ca), "CERT": str(files.client_cert), "KEY": str(files.client_key)}
        self.env = {"PATH": f"{self.root}/bin:{os.environ['PATH']}", "HOME": str(self.root), "ALMADIA_TIMEOUT": "20s"}
        self.env |= {f"{tool}_{name}": path for tool in ("ALMADIA", "ETCDCTL") for name, path in self.tls.items()}
        self.env |= {"ALMADIA_ENDPOINTS": self.cluster.endpoints, "ETCDCTL_ENDPOINTS": self.member.url}
        (self.root / "bin").mkdir()
        etcdctl, etcdutl = Path(etcd).with_name("etcdctl"), Path(etcd).with_name("etcdutl")
        self.install(almadia=ALMADIA, etcdctl=etcdctl, etcdutl=shutil.which(etcdutl) or etcdctl)

    def install(self, **programs: str | Path) -> None:
        for name, path in programs.items():
            (self.root / "bin" / name).symlink_to(Path(path).absolute())

    def run(self, commands: str, *phrases: str, code: int = 0) -> str:
        return run("bash", "-euc", commands, code=code, says=phrases, cwd=self.root, env=self.env, timeout=120).stdout

    def follow(self, command: str, env: Mapping[str, str] | None = None, timeline: int = 1) -> BackupJob:
        """Starts `backup follow`, and returns when it has archived etcd's current revision."""
        job = BackupJob(["bash", "-c", f'exec {command} "$@"', "follow"], self.root, env or self.env)
        self.catch_up(self.stack.enter_context(job), timeline)
        return job

    def catch_up(self, job: BackupJob, timeline: int = 1) -> None:
        job.wait_until_archived(self.member.revision(), 60)
        assert job.metric("timeline") == timeline

    def compact(self) -> None:
        self.member.call("kv/compaction", revision=self.member.revision(), physical=True)

    def restore(self, file: str, flags: str = "") -> None:
        """Replaces the only member's data with a snapshot. Without flags, the cluster keeps its ID."""
        self.member.kill()
        shutil.rmtree(self.member.data_dir)
        self.run(f"etcdutl snapshot restore {file} {' '.join(self.member.identity())} {flags}")
        self.member.start()

    @contextlib.contextmanager
    def unwritten(self) -> Iterator[None]:
        """Fails if anything enters etcd's Raft log meanwhile, even a write that changes nothing."""
        # The leader sets the cluster version through the log, shortly after the first election.
        wait_for("the cluster version", lambda: "not_decided" not in self.member.page("/version"))
        before = self.member.call("maintenance/status")["raftIndex"]
        yield
        assert self.member.call("maintenance/status")["raftIndex"] == before
