"""Performs the operations that an administrator or a failure causes on a cluster under load."""

import shutil
import tempfile
import time
import urllib.error
from collections.abc import Callable

from scale_options import ScaleOptions
from scale_samples import UNAVAILABLE, Record

from lib.cluster import Cluster
from lib.member import Member
from lib.outcome import fail, retryable, wait_for
from lib.process import run

BACKUP = "backup from a follower"
TRANSFER = "leader transfer"
FOLLOWER_RESTART = "follower restart"
LEADER_KILL = "SIGKILL of the leader"
LEADER_RESTART = "restart of the killed leader"
REPLACEMENT = "member replacement"
CRASH_RESTART = "restart after SIGKILL"
CLEAN_RESTART = "restart after SIGTERM"

# Each call is a new TLS connection, so faster polling would take CPU time from the members.
POLL_SECONDS = 0.25
CALL_TIMEOUT_SECONDS = 10


class Operations:
    """Each operation returns a description of its subject. A step that takes too long is a missed deadline."""

    def __init__(self, cluster: Cluster, options: ScaleOptions) -> None:
        self._cluster = cluster
        self._options = options
        self._timeout = 120 if options.short else 1800

    def backup(self) -> str:
        member = self._cluster.follower()
        # It stays until the end, because deleting it can stall the disk of the members.
        directory = tempfile.mkdtemp(dir=member.root)
        command = [self._options.generator, "backup", "create", directory, f"--endpoints={member.url}"]
        command += ["--timeout=5m", *self._cluster.client_flags]
        if self._options.backup_rate:
            command.append(f"--max-rate={self._options.backup_rate}")
        run(*command, timeout=self._timeout)
        size = sum(file.stat().st_size for file in (member.root / directory).rglob("*"))
        return f"{member.name}, {size / 1e9:.2f} GB"

    def transfer_leadership(self) -> str:
        target = self._cluster.follower()

        def transfer() -> bool:
            if self._cluster.leader() is not target and (entry := self._entry(target)):
                self._call_leader("maintenance/transfer-leadership", targetID=entry["ID"])
            return self._cluster.leader() is target

        self._retry("transfer the leadership", transfer, timeout=60)
        return f"to {target.name}"

    def restart_follower(self) -> str:
        member = self._cluster.follower()
        if code := member.stop():
            fail(f"member {member.name} exited with code {code} after SIGTERM")
        return self.start_stopped()

    def kill_leader(self) -> str:
        leader = self._cluster.leader()
        leader.kill()
        self._wait_for_read(self._cluster.responsive()[0])
        return leader.name

    def start_stopped(self) -> str:
        stopped = [member for member in self._cluster if not member.pid]
        for member in stopped:
            member.spawn()
        for member in stopped:
            self._wait_for_read(member)
        return ", ".join(member.name for member in stopped)

    def replace_follower(self) -> str:
        """Replaces a follower with an empty member at the same URLs, which joins as a learner and is promoted."""
        member = self._cluster.follower()

        # A call that timed out may have been applied, so each step first reads the member list.
        def remove() -> object:
            entry = self._entry(member)
            return not entry or self._call_leader("cluster/member/remove", ID=entry["ID"])

        def add() -> object:
            urls = [member.advertised_peer]
            return self._entry(member) or self._call_leader("cluster/member/add", peerURLs=urls, isLearner=True)

        def promote() -> object:
            entry = self._entry(member)
            return entry and (not entry.get("isLearner") or self._call_leader("cluster/member/promote", ID=entry["ID"]))

        member.kill()
        self._retry("remove the member", remove)
        shutil.rmtree(member.data_dir)
        member.command.append("--initial-cluster-state=existing")
        self._retry("add the learner", add)
        member.spawn()
        self._retry("promote the learner", promote, pause=1)
        self._wait_for_read(member)
        return member.name

    def _call_leader(self, path: str, **request: object) -> Record:
        response: Record = self._cluster.leader().call(path, CALL_TIMEOUT_SECONDS, **request)
        return response

    def _entry(self, member: Member) -> Record | None:
        entries = self._call_leader("cluster/member/list", linearizable=True)["members"]
        return next((entry for entry in entries if member.advertised_peer in entry["peerURLs"]), None)

    def _wait_for_read(self, member: Member) -> None:
        self._retry(f"read from {member.name}", lambda: member.revision(CALL_TIMEOUT_SECONDS))

    def _retry(self, what: str, step: Callable[[], object], timeout: float = 0, pause: float = POLL_SECONDS) -> None:
        reasons = ["the request had no effect"]

        def attempt() -> bool:
            self._cluster.check_running()
            try:
                if step():
                    return True
            except urllib.error.HTTPError as error:
                reasons.append(error.read().decode(errors="replace"))
            except UNAVAILABLE as error:
                reasons.append(repr(error))
            time.sleep(pause)
            return False

        wait_for(what, attempt, timeout or self._timeout, lambda _: retryable(f"failed to {what}: {reasons[-1]}"))
