"""Runs one member of Almadia or etcd on free ports. cluster.py combines several."""

import contextlib
import functools
import os
import random
import signal
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from .binary import require_binary, selected_binary
from .client import REQUEST_ERRORS, Client
from .outcome import fail, retryable

ALMADIA = selected_binary()
LOOPBACK = "127.0.0.1"
# Below the range that outgoing connections take theirs from.
PORTS = range(12000, 32000)
TRIED_PORTS: set[int] = set()
START_TIMEOUT_SECONDS = 300


def free_port() -> int:
    # Drawn at each call, because tests that run in parallel are forks of one process.
    while len(TRIED_PORTS) < len(PORTS):
        if (port := random.SystemRandom().choice(PORTS)) in TRIED_PORTS:
            continue
        TRIED_PORTS.add(port)
        with socket.socket() as listener, contextlib.suppress(OSError):
            listener.bind((LOOPBACK, port))
            return port
    retryable("found no free port")


def free_url(scheme: str = "http", host: str = LOOPBACK) -> str:
    return f"{scheme}://{host}:{free_port()}"


@functools.cache
def server_command(binary: str) -> tuple[str, ...]:
    """Returns the command that starts a member: Almadia needs its `server` subcommand, etcd has none."""
    require_binary(binary)
    try:
        version = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        fail(f"cannot run {binary}: {error}")
    return (binary,) if version.startswith("etcd") else (binary, "server")


def process_tree(pid: int) -> list[int]:
    """Returns a process and its descendants, parents first."""
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, IndexError):
            parent = int(stat.read_text().rpartition(")")[2].split()[1])
            children.setdefault(parent, []).append(int(stat.parent.name))
    tree = [pid]
    for known in tree:
        tree.extend(children.get(known, []))
    return tree


class Member(Client):
    """A member process with a temporary directory. Its attributes may be changed before any start."""

    def __init__(
        self,
        *command: str,
        name: str = "first",
        certificate: str | Path | None = None,
        peer_scheme: str = "http",
        host: str = LOOPBACK,
        ports: tuple[int, int] | None = None,
        proxied: bool = False,
        env: Mapping[str, str] | None = None,
        wrapper: Sequence[str] = (),
    ) -> None:
        if ALMADIA in command:
            require_binary(ALMADIA)
        self.scratch = tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp"))
        self.root = Path(self.scratch.name)
        self.data_dir, self.log = self.root / "data", self.root / "log"
        self.process: subprocess.Popen[bytes] | None = None
        self.paused = False
        self.env, self.wrapper = dict(env or {}), list(wrapper)
        client_port, peer_port = ports or (free_port(), free_port())
        tls = ssl.create_default_context(cafile=certificate) if certificate else None
        super().__init__(f"{'https' if tls else 'http'}://{host}:{client_port}", tls)
        self.peer = f"{peer_scheme}://{host}:{peer_port}"
        # With `proxied`, nothing listens here until the caller starts a proxy to `peer`.
        self.advertised_peer = free_url(peer_scheme, host) if proxied else self.peer
        self.name, self.cluster = name, f"{name}={self.advertised_peer}"
        self.command = [
            *command,
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={self.peer}",
        ]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.scratch.cleanup()

    def identity(self) -> list[str]:
        """Returns the flags that a start and a restore share."""
        return [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--initial-cluster={self.cluster}",
            f"--initial-advertise-peer-urls={self.advertised_peer}",
        ]

    @property
    def pid(self) -> int | None:
        """The id of the running process, which is the wrapper unless that calls exec."""
        return self.process.pid if self.process and self.process.poll() is None else None

    def log_tail(self) -> str:
        return self.log.read_text(errors="replace")[-4000:] if self.log.exists() else ""

    def spawn(self) -> None:
        """Starts the process without waiting for it."""
        if self.pid:
            fail(f"member {self.name} is already running")
        # Both servers read ETCD_* variables as flags, and the caller's could point at real data.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        command = [*self.wrapper, *self.command, *self.identity()]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                command, env=inherited | self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.paused = False

    def wait(self, password: str | None = None, timeout: float = START_TIMEOUT_SECONDS) -> int:
        """Waits for a linearizable read, as root if there is a password, and returns the revision."""
        deadline = time.monotonic() + timeout
        while self.pid:
            with contextlib.suppress(*REQUEST_ERRORS):
                if password:
                    self.log_in("root", password)
                return self.revision(timeout=min(timeout, 10))
            if time.monotonic() >= deadline:
                retryable(f"member {self.name} served no read within {timeout:g} s:\n{self.log_tail()}")
            time.sleep(0.01)
        self.report_exit()
        fail(f"member {self.name} is not running")

    def report_exit(self) -> None:
        """Ends the script if the process exited by itself. Only losing the race for a port is retryable."""
        if self.process and self.process.poll() is not None:
            log = self.log_tail()
            end = retryable if "address already in use" in log[-1500:].lower() else fail
            end(f"member {self.name} exited with code {self.process.returncode}:\n{log}")

    def start(self, password: str | None = None) -> float:
        """Kills the process if it runs, starts another, and returns the seconds until its first response."""
        self.kill()
        started_at = time.monotonic()
        self.spawn()
        self.wait(password)
        return time.monotonic() - started_at

    def signal(self, number: int) -> None:
        """Signals the process and, beneath a wrapper, its descendants."""
        if pid := self.pid:
            for target in process_tree(pid) if self.wrapper else [pid]:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(target, number)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        if process := self.process:
            process.wait()
        self.process, self.paused = None, False

    def stop(self, timeout: float = 60) -> int | None:
        """Sends SIGTERM and returns the exit code, or None if the member was not started."""
        if not (process := self.process):
            return None
        self.signal(signal.SIGTERM)
        self.resume()
        try:
            return process.wait(timeout)
        except subprocess.TimeoutExpired:
            retryable(f"member {self.name} did not exit within {timeout:g} s of SIGTERM:\n{self.log_tail()}")
        finally:
            self.kill()

    def pause(self) -> None:
        self.signal(signal.SIGSTOP)
        self.paused = True

    def resume(self) -> None:
        self.signal(signal.SIGCONT)
        self.paused = False


def start_cluster(stack: contextlib.ExitStack, size: int, *command: str, **settings: Any) -> list[Member]:
    """Starts members with one command line. cluster.Cluster also varies them and finds their leader."""
    members = [stack.enter_context(Member(*command, name=f"m{number}", **settings)) for number in range(size)]
    bootstrap(members)
    for member in members:
        member.spawn()
    for member in members:
        member.wait()
    return members


def bootstrap(members: Sequence[Member]) -> None:
    """Gives all members the same --initial-cluster."""
    for member in members:
        member.cluster = initial_cluster(members)


def initial_cluster(members: Sequence[Member]) -> str:
    return ",".join(f"{member.name}={member.advertised_peer}" for member in members)
