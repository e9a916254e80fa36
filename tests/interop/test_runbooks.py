"""Runs etcd's procedures for a restore and for a lost quorum against three Almadia members under TLS.

    ALMADIA_ETCD_BIN=DIR/bin/etcd scripts/interop/runbooks.py [PROCEDURE...]

Each procedure runs with the real etcdctl and etcdutl, which must lie beside etcd (scripts/build-etcd.sh), and with
Almadia under their names. Each then runs again, and every step that writes files is killed half-way and repeated.
The steps follow https://etcd.io/docs/v3.6/op-guide/recovery/ and
https://kubernetes.io/docs/tasks/administer-cluster/configure-upgrade-etcd/.
"""

import json
import random
import shutil
import subprocess
from pathlib import Path

import pytest

from lib.cluster import Cluster
from lib.member import ALMADIA, initial_cluster
from lib.outcome import fail, retryable, wait_for
from lib.process import Process, run

TIMEOUT_SECONDS = 120
# About 3 MB, so that a restore lasts long enough to be interrupted.
TRANSACTIONS, PUTS_PER_TRANSACTION, VALUE_BYTES = 12, 100, 2500


def fill(member):
    values = random.Random(1)
    member.call("lease/grant", ID=7, TTL=3600)
    for batch in range(TRANSACTIONS):
        keys = [f"/registry/{batch}/{number}" for number in range(PUTS_PER_TRANSACTION)]
        member.put_all({key: values.randbytes(VALUE_BYTES) for key in keys})
    member.put("leased", lease=7)
    member.delete("/registry/0/0")


def remove(path):
    """Does what `rm -rf` does."""
    if path.is_dir():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)


def has_any(directory, patterns):
    return any(any(directory.glob(pattern)) for pattern in patterns)


def wait_closely(what, probe):
    """Polls often enough to catch a step half-way."""
    wait_for(what, probe, TIMEOUT_SECONDS, interval=0.001)


class Drill:
    """A cluster with data, and the operator's commands."""

    def __init__(self, cluster, real_tools, kills):
        self.cluster, self.kills, self.kill_count = cluster, kills, 0
        self.has_real_tools = real_tools is not None
        self.tools = real_tools or cluster.root
        if not real_tools:
            for name in ("etcdctl", "etcdutl"):
                (self.tools / name).symlink_to(Path(ALMADIA).resolve())
        self.snapshot = cluster.root / "backups/snapshot.db"
        self.snapshot.parent.mkdir()
        fill(cluster[0])
        self.expected = cluster[0].pairs()

    def run(self, tool, *words, **options):
        try:
            return run(self.tools / tool, *words, timeout=TIMEOUT_SECONDS, **options)
        except subprocess.TimeoutExpired as error:
            retryable(str(error))

    def connection(self, member):
        timeouts = [f"--dial-timeout={TIMEOUT_SECONDS}s", f"--command-timeout={TIMEOUT_SECONDS}s"]
        return [f"--endpoints={member.url}", *self.cluster.client_flags, *timeouts]

    def etcdctl(self, member, *words, **options):
        return self.run("etcdctl", *self.connection(member), *words, **options)

    def listed_members(self):
        return json.loads(self.etcdctl(self.cluster[0], "member", "list", "-w", "json").stdout)["members"]

    def interrupt(self, member, tool, words, directory, *patterns):
        """Runs a command on a member's machine, and kills it as soon as one of these files exists."""
        with Process([self.tools / tool, *words], member.root) as command:
            wait_closely(patterns, lambda: command.process.poll() is not None or has_any(directory, patterns))
        self.kill_count += command.process.returncode < 0

    def save(self, member):
        words = [*self.connection(member), "snapshot", "save", self.snapshot]
        if self.kills:
            self.interrupt(member, "etcdctl", words, self.snapshot.parent, "*")
        self.run("etcdctl", *words)
        table = self.run("etcdutl", "--write-out=table", "snapshot", "status", self.snapshot).stdout
        assert "TOTAL KEYS" in table and f" {len(self.expected)} " in table

    def save_then_write_and_stop(self):
        self.save(self.cluster[0])
        self.cluster[0].put("/registry/1/1", "after the snapshot")
        for member in self.cluster:
            member.stop()

    def restore(self, member, target, *words):
        """Runs an etcdutl command that writes `target`."""
        if self.kills:
            self.interrupt(member, "etcdutl", words, target, "member/snap/db", "restore.*/wal")
            is_unfinished = any(target.glob("restore.*"))
            has_no_wal = (target / "member").is_dir() and not (target / "member/wal").exists()
            if target == member.data_dir and ((target / "restore.incomplete").exists() or has_no_wal):
                self.check_refusal(member, "restore")
            # etcdutl cannot continue, and neither tool overwrites a restore that finished before the signal.
            if not is_unfinished:
                remove(target)
        self.run("etcdutl", *words, cwd=member.root)

    def restore_words(self, member):
        return [
            *("snapshot", "restore", self.snapshot),
            *("--name", member.name),
            *("--initial-cluster", initial_cluster(self.cluster.members)),
            *("--initial-cluster-token", "etcd-cluster-1"),
            *("--initial-advertise-peer-urls", member.peer),
        ]

    def start(self, *members, kill_at=("restore.*/wal", "set-aside/etcd-*")):
        for member in members:
            if self.kills:
                self.interrupt_start(member, kill_at)
            member.spawn()
        for member in members:
            member.wait()

    def interrupt_start(self, member, patterns):
        """A start that has nothing to import is killed when it has renewed its marker."""

        def is_half_way():
            member.report_exit()
            return set(member.data_dir.glob("DIRECTORY-*")) - old_markers or has_any(member.data_dir, patterns)

        old_markers = set(member.data_dir.glob("DIRECTORY-*"))
        member.spawn()
        wait_closely(f"the start of {member.name}", is_half_way)
        member.kill()
        self.kill_count += 1

    def check_refusal(self, member, words):
        def has_decided():
            if member.pid:
                member.call("kv/range", timeout=2, key="AA==", serializable=True)
                fail(f"member {member.name} serves from a directory that it must refuse")
            return True

        member.spawn()
        wait_for(f"member {member.name} to exit", has_decided, TIMEOUT_SECONDS)
        member.kill()
        assert words in member.log_tail().splitlines()[-1]

    def add_others(self):
        """Grows a cluster of m0 alone, one member at a time."""
        first, *others = self.cluster
        for member in others:
            remove(member.data_dir / "member")
            added = self.add_member(first, member)
            member.cluster = added.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]
            member.command.append("--initial-cluster-state=existing")
            self.start(member, kill_at=("set-aside/almadia*",))

    def add_member(self, first, member):
        """As in etcd, a cluster accepts a new member only when the others have been healthy for a while."""

        def add():
            done = self.etcdctl(first, "member", "add", member.name, f"--peer-urls={member.peer}", code=None)
            is_early = "unhealthy cluster" in done.stderr or "not enough started members" in done.stderr
            assert done.returncode == 0 or is_early
            return done.returncode == 0 and done.stdout

        return wait_for("member add", add, TIMEOUT_SECONDS)

    def lose_quorum(self):
        """Returns the survivor. It has acknowledged the last write, and has been restarted since."""
        survivor, *others = self.cluster
        survivor.put("last", "acknowledged")
        self.expected = survivor.pairs()
        for member in [*others, survivor]:
            member.kill()
        return survivor

    def verify(self):
        """Checks for one cluster of three with the expected data, before and after a restart."""
        for restarted in (False, True):
            for member in self.cluster:
                assert member.pairs() == self.expected, f"{member.name} has other data (restarted: {restarted})"
            peers = sorted(url for member in self.listed_members() for url in member["peerURLs"])
            assert peers == sorted(member.peer for member in self.cluster)
            if not restarted:
                self.cluster[2].put("recovered")
                self.expected = self.cluster[2].pairs()
                for member in self.cluster:
                    member.kill()
                self.cluster.start()
        if self.kills and not self.kill_count:
            retryable("no step was interrupted")


@pytest.fixture(params=["etcd-tools", "etcd-tools-killed", "own-tools", "own-tools-killed"])
def drill(request, almadia, etcdutl, start_cluster):
    cluster = start_cluster(tls="mutual", binary=almadia, flags=["--election-timeout=500"])
    return Drill(cluster, etcdutl.parent if "etcd" in request.param else None, "killed" in request.param)


def test_etcd_io(drill):
    """Restores into NAME.etcd on each member, and starts without a directory, a list of members or a token."""
    drill.save_then_write_and_stop()
    for member in drill.cluster:
        member.data_dir = member.root / f"{member.name}.etcd"
        member.wrapper = ["env", f"--chdir={member.root}"]
        member.identity = [f"--name={member.name}"].copy
        drill.restore(member, member.data_dir, *drill.restore_words(member))
    drill.start(*drill.cluster)
    drill.verify()


def test_kubernetes_io(drill):
    """Restores with --data-dir alone, which gives a cluster of one, and adds the other members."""
    drill.save_then_write_and_stop()
    first = drill.cluster[0]
    remove(first.data_dir)
    drill.restore(first, first.data_dir, "--data-dir", first.data_dir, "snapshot", "restore", drill.snapshot)
    drill.start(first)
    wait_for("the warning about a cluster of one", lambda: "single-member cluster" in first.log.read_text())
    own = drill.listed_members()[0]
    drill.etcdctl(first, "member", "update", f"{own['ID']:x}", f"--peer-urls={first.peer}")
    drill.add_others()
    drill.verify()


def test_swap_member(drill):
    """Restores beside the data directory and swaps `member`."""
    drill.save_then_write_and_stop()
    for member in drill.cluster:
        beside = member.root / "beside"
        drill.restore(member, beside, *drill.restore_words(member), "--data-dir", beside)
        remove(member.data_dir / "member")
        (beside / "member").rename(member.data_dir / "member")
        if not drill.has_real_tools:
            drill.check_refusal(member, "replace this whole directory")
            (member.data_dir / "member").rename(beside / "member")
            remove(member.data_dir)
            beside.rename(member.data_dir)
    drill.start(*drill.cluster)
    drill.verify()


def test_lost_quorum_snapshot(drill):
    """Restores all members from a snapshot of the survivor, with the revision raised for Kubernetes."""
    survivor = drill.lose_quorum()
    survivor.spawn()
    wait_for("the survivor", lambda: survivor.call("kv/range", key="AA==", serializable=True), TIMEOUT_SECONDS)
    drill.save(survivor)
    survivor.stop()
    for member in drill.cluster:
        remove(member.data_dir)
        flags = ["--data-dir", member.data_dir, "--bump-revision", 1_000_000_000, "--mark-compacted"]
        drill.restore(member, member.data_dir, *drill.restore_words(member), *flags)
    drill.start(*drill.cluster)
    assert survivor.revision() > 1_000_000_000
    drill.verify()


def test_lost_quorum_force(drill):
    """Forces a new cluster on the survivor and adds the others. The flag stays for the restart."""
    survivor = drill.lose_quorum()
    survivor.command.append("--force-new-cluster")
    drill.start(survivor)
    drill.add_others()
    drill.verify()


def test_replace_etcd(etcd, etcdutl, start_cluster):
    """Starts Almadia on the directory of a stopped one-member etcd. A running etcd keeps it; afterwards none starts."""
    cluster = start_cluster(1, tls="mutual", binary=etcd)
    drill, member = Drill(cluster, etcdutl.parent, kills=True), cluster[0]
    with Cluster(1) as second:
        second[0].data_dir = member.data_dir
        drill.check_refusal(second[0], "Stop etcd first")
    member.stop()
    cluster.set_binary(member, ALMADIA)
    drill.start(member)
    assert member.pairs() == drill.expected
    member.stop()
    cluster.set_binary(member, etcd)
    drill.check_refusal(member, "")
