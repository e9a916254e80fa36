"""Records how ordinary clients are served. It knows nothing of the faults, and reads no metric."""

import contextlib
import functools
import http.client
import json
import os
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from lib.client import REQUEST_ERRORS, encode
from lib.member import Member
from lib.probe import Probe, error_kind

TIMEOUT_SECONDS = 2
# A client suffers if one of its operations has failed this often, over at least this time. A failover is shorter.
FAILURES_MIN, SUFFERING_SECONDS = 3, 2.5
PREFIX = "/registry/leases/"
# Exceeds an Ethernet frame, even compressed.
VALUE = encode(os.urandom(3000))

# The names of a member, and of something that a client does there.
Operation = tuple[str, str]


class Attempt(NamedTuple):
    began: float
    ended: float
    error: str | None


class Refusal(Exception):
    """An error response, after which the connection is still usable."""


class Session(contextlib.AbstractContextManager["Session"]):
    """One connection to the JSON gateway."""

    def __init__(self, member: Member) -> None:
        scheme, _, address = member.url.partition("://")
        self.headers: dict[str, str] = {}
        self.connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        if scheme == "https":
            self.connection = http.client.HTTPSConnection(address, timeout=TIMEOUT_SECONDS, context=member.tls)

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def _send(self, path: str, body: str) -> http.client.HTTPResponse:
        self.connection.request("POST", f"/v3/{path}", body.encode(), self.headers)
        if (response := self.connection.getresponse()).status != 200:
            raise Refusal(response.read().decode())
        return response

    def call(self, path: str, **request: Any) -> Any:
        return json.load(self._send(path, json.dumps(request)))

    def log_in(self, name: str, password: str) -> None:
        self.headers = {"Authorization": self.call("auth/authenticate", name=name, password=password)["token"]}

    def watch(self, count: int = 1) -> None:
        """The watches occupy the connection until it is closed."""
        stream = self._send("watch", json.dumps({"create_request": {"key": encode(PREFIX)}}) * count)
        for _ in range(count):
            if b'"created"' not in (line := stream.readline()) or b'"canceled"' in line:
                raise Refusal(line.decode())


class Judge(contextlib.ExitStack):
    """Every second, a bystander connects to each member, and reads, writes, takes a lease and watches."""

    def __init__(self, members: Iterable[Member], user: tuple[str, str] | None) -> None:
        super().__init__()
        self._attempts: dict[Operation, list[Attempt]] = {}
        self._user = user
        for member in members:
            self.callback(Probe([member], self._visit, 1).stop)

    def add(self, member: Member, request: Callable[[], object]) -> None:
        """Adds an application whose needs differ from the bystanders'."""
        name = f"application {len(self._attempts)}"
        self._attempts[member.name, name] = []
        self.callback(Probe([member], lambda _: self._attempt(member, name, request), 0.25).stop)

    def _visit(self, member: Member) -> None:
        key = encode(PREFIX + member.name)
        with Session(member) as session:
            steps: dict[str, Callable[[], object]] = {}
            if self._user:
                steps["login"] = functools.partial(session.log_in, *self._user)
            steps["read"] = lambda: session.call("kv/range", key=key, keys_only=True)
            steps["write"] = lambda: session.call("kv/put", key=key, value=VALUE)
            steps["lease"] = lambda: session.call("lease/grant", TTL=600)
            steps["watch"] = session.watch
            for name, step in steps.items():
                if not self._attempt(member, name, step):
                    break

    def _attempt(self, member: Member, name: str, request: Callable[[], object]) -> bool:
        """Returns whether the member has responded."""
        began, error, has_responded = time.monotonic(), None, True
        try:
            request()
        except Refusal as refusal:
            error = f"refused: {refusal}"[:150]
        except REQUEST_ERRORS as failure:
            error, has_responded = error_kind(failure), False
        self._attempts.setdefault((member.name, name), []).append(Attempt(began, time.monotonic(), error))
        return has_responded

    def _since(self, since: float) -> dict[Operation, list[Attempt]]:
        return {key: [one for one in made if one.began >= since] for key, made in self._attempts.copy().items()}

    def errors(self, since: float) -> dict[Operation, str]:
        return {key: one.error for key, made in self._since(since).items() for one in made if one.error}

    def suffering_began(self, since: float) -> float | None:
        """Returns when the first of the suffering clients saw its first error."""
        failures = ([one.ended for one in made if one.error] for made in self._since(since).values())
        lasting = (ends for ends in failures if len(ends) >= FAILURES_MIN and ends[-1] - ends[0] >= SUFFERING_SECONDS)
        return min((ends[0] for ends in lasting), default=None)

    def served(self, since: float, count: int = 2) -> set[Operation]:
        """Returns the operations whose last `count` attempts began after that time, and succeeded."""
        return {key for key, made in self._since(since).items() if sum(not one.error for one in made[-count:]) == count}
