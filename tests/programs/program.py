"""Defines what the failover test needs from a real program."""

import abc
import random
import urllib.error
import urllib.request
from collections.abc import Mapping

from lib.application import Application
from lib.client import encode

REQUEST_TIMEOUT_SECONDS = 10


class Program(Application):
    """A program that keeps its data in the cluster. Methods raise OSError while it is unavailable."""

    @property
    def addresses(self) -> str:
        return self.cluster.endpoints.replace("http://", "")

    @abc.abstractmethod
    def start(self) -> None:
        """Installs and starts the program, and waits until it serves."""

    @abc.abstractmethod
    def write(self, key: str, value: str) -> None:
        """Returns when the write is acknowledged."""

    @abc.abstractmethod
    def read(self, key: str) -> str | None:
        """Returns the current value, or None if the key does not exist."""

    def watched(self, key: str) -> str | None:
        """Returns the value that the program has learned from a watch. Programs without a watch read it."""
        return self.read(key)

    def after_failover(self) -> None:
        """Runs the program's own checks, before the data is read back."""

    def store_put(self, pairs: Mapping[str, str]) -> None:
        """Writes in one transaction, for programs that only read from the cluster."""
        puts = [{"requestPut": {"key": encode(key), "value": encode(value)}} for key, value in pairs.items()]
        random.choice(self.cluster.members).call("kv/txn", REQUEST_TIMEOUT_SECONDS, success=puts)


def send(method: str, url: str, body: str | None = None, headers: Mapping[str, str] | None = None) -> str:
    """Returns the body of a successful HTTP response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    request = urllib.request.Request(url, body.encode() if body else None, dict(headers or {}), method=method)
    with opener.open(request, timeout=REQUEST_TIMEOUT_SECONDS) as response:
        return str(response.read().decode())


def fetch(url: str, headers: Mapping[str, str] | None = None) -> str | None:
    """Returns the body of a resource, or None if the server responds with 404."""
    try:
        return send("GET", url, None, headers)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise
