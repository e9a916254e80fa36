"""Runs an etcd cluster with mutual TLS, and shell commands and `backup follow` beside it."""

import base64
import contextlib
import json
import os
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA, LOOPBACK, Member, free_port
from lib.outcome import fail, wait_for

ETCD = Path(os.environ["ALMADIA_ETCD_BIN"])


def expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        fail(f"{what}: expected {str(wanted)[:2000]}, found {str(found)[:2000]}")


def expect_words(text: str, *phrases: str) -> None:
    for phrase in phrases:
        if phrase not in text:
            fail(f"the output lacks `{phrase}`:\n{text[-3000:]}")


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def contents(member: Member, revision: int = 0) -> list[Any]:
    """Returns the keys under /app/ with their values, revisions and leases."""
    found = member.call("kv/range", key=encode("/app/"), range_end=encode("/app0"), revision=revision)
    return list(found.get("kvs", []))


class Site:
    """Commands run in a temporary directory, and inherit no endpoints or credentials."""

    def __init__(self, stack: contextlib.ExitStack, size: int = 1) -> None:
        self.stack = stack
        # An election would add to the Raft log, which `unwritten` compares.
        spec = MemberSpec(binary=str(ETCD), flags=["--bcrypt-cost=4", "--election-timeout=2000"])
        self.cluster = stack.enter_context(Cluster([spec] * size, tls="mutual"))
        self.cluster.start()
        self.member, self.root = self.cluster[-1], self.cluster.root
        files = self.cluster.certificates or fail("the cluster has no certificates")
        self.tls = {"CACERT": str(files.ca), "CERT": str(files.client_cert), "KEY": str(files.client_key)}
        self.env = {"PATH": f"{self.root}/bin:{os.environ['PATH']}", "HOME": str(self.root), "ALMADIA_TIMEOUT": "20s"}
        self.env |= {f"{tool}_{name}": path for tool in ("ALMADIA", "ETCDCTL") for name, path in self.tls.items()}
        self.env |= {"ALMADIA_ENDPOINTS": self.cluster.endpoints, "ETCDCTL_ENDPOINTS": self.member.url}
        (self.root / "bin").mkdir()
        etcdctl = ETCD.with_name("etcdctl")
        self.install(almadia=ALMADIA, etcdctl=etcdctl, etcdutl=shutil.which(ETCD.with_name("etcdutl")) or etcdctl)

    def install(self, **programs: str | Path) -> None:
        for name, path in programs.items():
            (self.root / "bin" / name).symlink_to(Path(path).absolute())

    def shell(self, commands: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-euc", commands]
        done = subprocess.run(
            command, cwd=self.root, env=self.env, capture_output=True, text=True, timeout=120, check=False
        )
        expect(done.returncode, code, f"{commands}\n{done.stdout[-2000:]}{done.stderr[-2000:]}\nexit code")
        return done

    def run(self, commands: str, *phrases: str, code: int = 0) -> None:
        done = self.shell(commands, code)
        expect_words(done.stdout + done.stderr, *phrases)

    def json(self, command: str) -> list[Any]:
        return [json.loads(line) for line in self.shell(f"{command} -o json").stdout.splitlines()]

    def put(self, key: str, value: str, lease: int = 0) -> int:
        return int(self.member.call("kv/put", key=encode(key), value=encode(value), lease=lease)["header"]["revision"])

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
        version = f"{self.member.url}/version"
        wait_for("the cluster version", lambda: b"not_decided" not in self.member.http.open(version).read())
        before = self.member.call("maintenance/status")["raftIndex"]
        yield
        expect(self.member.call("maintenance/status")["raftIndex"], before, "etcd's Raft index")


class Follower:
    """A running `backup follow`. The constructor returns when it has archived etcd's current revision."""

    def __init__(self, site: Site, command: str, env: Mapping[str, str] | None = None, timeline: int = 1) -> None:
        self.site, self.address = site, f"{LOOPBACK}:{free_port()}"
        self.log = site.root / f"follow-{self.address}.log"
        with self.log.open("w") as log:
            words = ["bash", "-c", f"exec {command} --metrics-address {self.address}"]
            self.process = subprocess.Popen(words, cwd=site.root, env=env or site.env, stdout=log, stderr=log)
        site.stack.callback(self.kill)
        self.catch_up(timeline)

    def metric(self, name: str) -> float:
        if self.process.poll() is not None:
            fail(f"backup follow has exited:\n{self.log.read_text()}")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.address}/metrics", timeout=10) as response:
            return float(response.read().decode().split(f"\nalmadia_backup_follow_{name} ")[1].split()[0])

    def catch_up(self, timeline: int = 1) -> None:
        revision = self.site.member.revision()
        wait_for(f"revision {revision} in the archive", lambda: self.metric("revision") >= revision)
        expect(self.metric("timeline"), timeline, f"{self.log.read_text()}\ntimeline")

    def expect_gap(self, reason: str) -> None:
        expect(self.metric("gaps_total"), 1, "gaps")
        expect_words(self.log.read_text(), "the archive has a gap", reason)

    def stop(self) -> None:
        self.process.terminate()
        expect(self.process.wait(30), 0, f"{self.log.read_text()}\nexit code")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
