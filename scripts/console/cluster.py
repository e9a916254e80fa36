"""Three members as processes on loopback, and etcd's JSON API to talk to them."""

import base64
import contextlib
import os
import subprocess
import sys
import threading
import time
import urllib.error
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import lib.cluster  # noqa: E402
from lib.outcome import fail, make_timeouts_retryable, retryable  # noqa: E402

make_timeouts_retryable()
CLUSTERS = []


def text(value):
    return base64.b64encode(value.encode()).decode()


def wait(what, found, seconds=30):
    """Asks until it is so; never sleeps for a fixed time."""
    until = time.monotonic() + seconds
    last = None
    while time.monotonic() < until:
        try:
            last = found()
        except Exception as error:  # what is not there yet is asked for again
            last = error
        else:
            if last:
                return last
        time.sleep(0.05)
    timed_out(f"waited {seconds} s in vain for {what}; last: {last!r}")


def timed_out(message):
    # A page that waits for a lost write times out too.
    for cluster in CLUSTERS:
        cluster.audit()
    retryable(message)


class Cluster:
    def __init__(self, program, directory, members=3):
        self.program = program
        self.directory = Path(directory)
        spec = lib.cluster.MemberSpec(program, ["--enable-fault-injection"])
        self.members = lib.cluster.Cluster([spec] * members, prefix="almadia-", directory=self.directory)
        self.client = {member.name: member.url for member in self.members}
        self.names = list(self.client)
        # The revision of each key's first acknowledged put since its last deletion.
        self.acknowledged_keys = {}
        self.root_password = None
        CLUSTERS.append(self)

    def audit(self):
        """Fails if a member has crashed, or if a linearizable read misses a key that was put and not deleted."""
        self.members.check_running()
        for member in self.members.responsive():
            with contextlib.suppress(OSError):
                if self.root_password:
                    member.log_in("root", self.root_password)
                for key, revision in list(self.acknowledged_keys.items()):
                    found = self.post(member.name, "kv/range", key=key).get("kvs")
                    # A later put creates a lost key again.
                    if not found or int(found[0]["create_revision"]) > revision:
                        fail(f"an acknowledged write is lost: {base64.b64decode(key)}")

    def enable_auth(self, name: str, root_password: str) -> None:
        self.members[name].add_user("root", root_password)
        self.post(name, "auth/enable")
        self.root_password = root_password

    def fault(self, what, name, *more):
        """Cuts a member off its peers, or lets it back."""
        line = [self.program, "fault", what, name, *more, "--endpoints", self.client[name]]
        subprocess.run(line, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=20)

    def post(self, name, path, /, **body):
        if path == "kv/deleterange":
            self.acknowledged_keys.pop(body["key"], None)
        return self.members[name].call(path, timeout=10, **body)

    def put(self, name, key, value, lease=0):
        response = self.post(name, "kv/put", key=text(key), value=text(value), lease=str(lease))
        self.acknowledged_keys.setdefault(text(key), int(response["header"]["revision"]))
        return response

    def leader(self, among=None):
        """The name of the leader that the asked ones agree on."""
        asked = among or [member.name for member in self.members.responsive()]
        said = [self.post(name, "maintenance/status") for name in asked]
        leaders = {(one.get("leader"), one.get("raftTerm")) for one in said}
        if len(leaders) != 1 or None in next(iter(leaders)):
            return None
        leader, _ = leaders.pop()
        for name, one in zip(asked, said):
            if one["header"]["member_id"] == leader:
                return name
        return None

    def cpu_seconds(self, name):
        fields = Path(f"/proc/{self.members[name].pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Writer:
    """Puts keys until it is stopped, whatever the cluster says."""

    def __init__(self, cluster, name):
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self.run, args=(cluster, name), daemon=True)
        self.thread.start()

    def run(self, cluster, name):
        number = 0
        while not self.is_over.is_set():
            number += 1
            try:
                cluster.put(name, f"boats/{number % 40:02}", f"upstream, trip {number}")
                cluster.post(name, "kv/range", key=text("boats/"), range_end=text("boats0"), count_only=True)
            except (OSError, urllib.error.HTTPError):
                pass
            self.is_over.wait(0.02)

    def stop(self):
        self.is_over.set()
        self.thread.join()
