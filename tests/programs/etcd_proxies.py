"""Runs etcdctl through etcd's own `grpc-proxy` and `gateway`."""

import abc
from pathlib import Path

from lib.member import LOOPBACK, free_port
from lib.process import run
from lib.tools import find_etcd

from .program import Program


class Proxy(Program):
    @abc.abstractmethod
    def arguments(self) -> list[str]:
        """Returns the subcommand of etcd with its own flags."""

    def start(self) -> None:
        etcd = Path(find_etcd()).absolute()
        self.address = f"{LOOPBACK}:{free_port()}"
        self.etcdctl = [str(etcd.with_name("etcdctl")), f"--endpoints={self.address}"]
        flags = [f"--listen-addr={self.address}", f"--endpoints={self.addresses}"]
        self.spawn("proxy", [etcd, *self.arguments(), *flags])
        self.wait_for("the proxy", lambda: self.read("absent") is None)
        self.spawn("watch", [*self.etcdctl, "watch", "--prefix", "--rev=1", "key-"])

    def _run(self, *arguments: str) -> str:
        done = run(*self.etcdctl, *arguments, code=None)
        if done.returncode:
            raise OSError(done.stderr)
        return done.stdout.strip()

    def write(self, key: str, value: str) -> None:
        self._run("put", key, value)

    def read(self, key: str) -> str | None:
        return self._run("get", "--print-value-only", key) or None

    def watched(self, key: str) -> str | None:
        # Each event has three lines: type, key and value. The last line may be incomplete.
        lines = self.processes["watch"].output().split("\n")[:-1]
        return lines[lines.index(key) + 1] if key in lines[:-1] else None


class GrpcProxy(Proxy):
    def arguments(self) -> list[str]:
        return ["grpc-proxy", "start", f"--advertise-client-url={self.address}", "--data-dir=proxy"]


class Gateway(Proxy):
    def arguments(self) -> list[str]:
        return ["gateway", "start", "--retry-delay=1s"]
