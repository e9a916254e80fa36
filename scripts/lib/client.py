"""Calls the JSON gateway of Almadia or etcd."""

import base64
import http.client
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Mapping
from typing import Any

# What a failed request raises. An error response is a urllib.error.HTTPError, which is an OSError.
REQUEST_ERRORS = (OSError, http.client.HTTPException)


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode(errors="surrogateescape") if isinstance(data, str) else data).decode()


def decode(text: str) -> str:
    """Reverses `encode`. Bytes that are not UTF-8 survive a round trip."""
    return base64.b64decode(text).decode(errors="surrogateescape")


def prefix_range(prefix: str = "") -> dict[str, Any]:
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1) if prefix else "\0"
    return {"key": encode(prefix or "\0"), "range_end": encode(end)}


class Client:
    """Sends each request once, on a new connection. Keyword arguments are `timeout` and the request's fields."""

    def __init__(self, url: str, tls: ssl.SSLContext | None = None) -> None:
        self.url = url
        self.token: dict[str, str] = {}
        self.tls = tls or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        self.http = urllib.request.build_opener(*handlers)

    def log_in(self, name: str, password: str) -> None:
        self.token = {}
        self.token = {"Authorization": self.call("auth/authenticate", name=name, password=password)["token"]}

    def add_user(self, name: str, password: str, **permission: str) -> None:
        """Also adds a role of the same name, with the permission if there is one."""
        self.call("auth/user/add", name=name, password=password)
        self.call("auth/role/add", name=name)
        if permission:
            self.call("auth/role/grant", name=name, perm=permission)
        self.call("auth/user/grant", user=name, role=name)

    def open(self, path: str, timeout: float = 120, **request: Any) -> http.client.HTTPResponse:
        message = urllib.request.Request(f"{self.url}/v3/{path}", json.dumps(request).encode(), self.token)
        response: http.client.HTTPResponse = self.http.open(message, timeout=timeout)
        return response

    def call(self, path: str, timeout: float = 120, **request: Any) -> Any:
        """For example, `call("lease/grant", TTL=60)`."""
        with self.open(path, timeout, **request) as response:
            return json.load(response)

    def try_call(self, path: str, timeout: float = 15, **request: Any) -> Any:
        """Returns None after any error."""
        try:
            return self.call(path, timeout, **request)
        except REQUEST_ERRORS:
            return None

    def page(self, path: str, timeout: float = 15) -> str:
        """Gets a page such as /metrics."""
        with self.http.open(self.url + path, timeout=timeout) as response:
            return str(response.read().decode())

    def metric(self, series: str) -> float | None:
        """Takes a name with its labels, as /metrics prints them."""
        lines = (line.rpartition(" ") for line in self.page("/metrics").splitlines())
        return next((float(value) for name, _, value in lines if name == series), None)

    def status(self) -> Any:
        """Is empty if the member does not respond."""
        return self.try_call("maintenance/status", 2) or {}

    def serves_reads(self, timeout: float = 1) -> bool:
        """Whether a linearizable read succeeds, which needs a leader and a member that has caught up."""
        return self.try_call("kv/range", timeout, key="AA==") is not None

    def readiness_failure(self, timeout: float = 15) -> str | None:
        """Returns why /readyz fails, or None if it passes."""
        try:
            self.page("/readyz", timeout)
        except REQUEST_ERRORS as error:
            return error.read().decode() if isinstance(error, urllib.error.HTTPError) else str(error)
        return None

    def revision(self, timeout: float = 120) -> int:
        return int(self.call("kv/range", timeout, key="AA==")["header"]["revision"])

    def put(self, key: str | bytes, value: str | bytes = "", **request: Any) -> int:
        """Returns the revision."""
        return int(self.call("kv/put", key=encode(key), value=encode(value), **request)["header"]["revision"])

    def put_all(self, values: Mapping[str, str | bytes], **put: Any) -> int:
        """Puts in one transaction, and returns its revision. Keyword arguments are fields of each put."""
        puts = ({"key": encode(key), "value": encode(value), **put} for key, value in values.items())
        return int(self.call("kv/txn", success=[{"request_put": one} for one in puts])["header"]["revision"])

    def get(self, key: str | bytes, **request: Any) -> str | None:
        found = self.call("kv/range", key=encode(key), **request).get("kvs")
        return decode(found[0].get("value", "")) if found else None

    def pairs(self, prefix: str = "", **request: Any) -> list[Any]:
        """Returns keys as the gateway encodes them, with their values, revisions, versions and leases."""
        return list(self.call("kv/range", **prefix_range(prefix), **request).get("kvs", []))

    def get_prefix(self, prefix: str = "", **request: Any) -> dict[str, str]:
        return {decode(one["key"]): decode(one.get("value", "")) for one in self.pairs(prefix, **request)}

    def delete(self, key: str | bytes, **request: Any) -> int:
        """Returns the revision."""
        return int(self.call("kv/deleterange", key=encode(key), **request)["header"]["revision"])


class LoggedIn(Client):
    """A user's client of the same member. It logs in when it has no token, or the last one was rejected."""

    def __init__(self, member: Client, user: tuple[str, str]) -> None:
        super().__init__(member.url, member.tls)
        self._user = user

    def open(self, path: str, timeout: float = 120, **request: Any) -> http.client.HTTPResponse:
        if not self.token and path != "auth/authenticate":
            response = self.call("auth/authenticate", timeout, name=self._user[0], password=self._user[1])
            self.token = {"Authorization": response["token"]}
        try:
            return super().open(path, timeout, **request)
        except urllib.error.HTTPError as error:
            if error.code == 401:
                self.token = {}
            raise
