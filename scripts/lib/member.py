"""Runs a member of Almadia or etcd on free loopback ports, and calls its JSON gateway."""

import contextlib
import json
import os
import random
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

ALMADIA = os.environ.get("ALMADIA", str(Path(__file__).parents[2] / "target/release/almadia"))
# Below the range that outgoing connections take theirs from.
PORTS = iter(random.SystemRandom().sample(range(12000, 32000), 2000))


def free_url(scheme="http"):
    for port in PORTS:
        with socket.socket() as listener, contextlib.suppress(OSError):
            listener.bind(("127.0.0.1", port))
            return f"{scheme}://127.0.0.1:{port}"


class Member(contextlib.AbstractContextManager):
    def __init__(self, *command, name="first", certificate=None, peer_scheme="http"):
        self.scratch = tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp"))
        self.root, self.process, self.token = Path(self.scratch.name), None, {}
        self.url, self.peer = free_url("https" if certificate else "http"), free_url(peer_scheme)
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate))
        self.http = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        self.name, self.cluster = name, f"{name}={self.peer}"
        self.command = [*command, f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}", f"--listen-peer-urls={self.peer}"]

    def __exit__(self, *_):
        self.kill()
        self.scratch.cleanup()

    def identity(self):
        """The flags that a start and a restore share."""
        return [f"--name={self.name}", f"--data-dir={self.root}/data", f"--initial-cluster={self.cluster}", f"--initial-advertise-peer-urls={self.peer}"]

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def spawn(self):
        with open(self.root / "log", "w") as log:
            self.process = subprocess.Popen([*self.command, *self.identity()], stdout=log, stderr=log)

    def wait(self, password=None):
        """Until the first linearizable answer; with a password, as root."""
        deadline = time.monotonic() + 300
        while self.process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if password:
                    self.log_in("root", password)
                return self.revision()
            time.sleep(0.01)
        sys.exit((self.root / "log").read_text()[-4000:])

    def start(self, password=None):
        """Kills the process if it runs; returns the seconds to the first answer of the next."""
        self.kill()
        begun = time.monotonic()
        self.spawn()
        self.wait(password)
        return time.monotonic() - begun

    def log_in(self, name, password):
        self.token = {}
        self.token = {"Authorization": self.call("auth/authenticate", name=name, password=password)["token"]}

    def open(self, path, **request):
        return self.http.open(urllib.request.Request(f"{self.url}/v3/{path}", json.dumps(request).encode(), self.token), timeout=120)

    def call(self, path, **request):
        with self.open(path, **request) as response:
            return json.load(response)

    def revision(self):
        return int(self.call("kv/range", key="AA==")["header"]["revision"])


def start_cluster(stack, size, *command, **settings):
    members = [stack.enter_context(Member(*command, name=f"m{number}", **settings)) for number in range(size)]
    cluster = ",".join(member.cluster for member in members)
    for member in members:
        member.cluster = cluster
        member.spawn()
    for member in members:
        member.wait()
    return members
