"""Sets up the machines of one scenario, records the data that it writes, and checks the resulting cluster."""

import base64
import http.client
import json
import os
import re
import shlex
import ssl
import subprocess
from collections.abc import Callable
from typing import Any, TypeVar

from machine import DEADLINE_SECONDS, ENVIRONMENT, GATEWAY, Machine, shell
from pages import Step

from lib.outcome import fail, wait_for

T = TypeVar("T")

SCENARIOS: dict[str, Callable[["Lab"], None]] = {}


def scenario(function: Callable[["Lab"], None]) -> Callable[["Lab"], None]:
    """Registers a scenario as PAGE/NAME. Its module is named after the page."""
    SCENARIOS[f"{function.__module__.removeprefix('page_')}/{function.__name__}".replace("_", "-")] = function
    return function


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        fail(f"{what}: expected {expected}, found {actual}")


def find(pattern: str, text: str) -> str:
    """Returns the first match, or its group if the pattern has one."""
    match = re.search(pattern, text, re.MULTILINE) or fail(f"expected `{pattern}` in: {text}")
    return match[match.lastindex or 0]


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Lab:
    """Needs namespaces of its own and an empty working directory. Their end removes all processes and files."""

    def __init__(self, steps: dict[str, Step], new_binary: str, old_binary: str) -> None:
        shell(f"""
            ip link set lo up
            ip link add switch address 02:00:00:00:00:01 up type bridge
            ip address add {GATEWAY}/16 dev switch
            mkdir new old
            touch new/almadia old/almadia
            mount -n --bind {shlex.quote(new_binary)} new/almadia
            mount -n --bind {shlex.quote(old_binary)} old/almadia
        """)
        self._steps = steps
        self._write_count = 0
        self.machines: list[Machine] = []
        self.members = [self.add_machine(name, f"10.0.0.{number}") for number, name in enumerate("abc", 1)]
        # The operator's machine, which runs no member.
        self.admin = self.add_machine("admin", "10.0.0.100")
        self.tls: ssl.SSLContext | None = None
        # The keys and values that the cluster must have, and the revision of the last write.
        self.data: dict[str, str] = {}
        self.revision = 0

    def __getitem__(self, name: str) -> Step:
        return self._steps.get(name) or fail(f"the manual has no step {name}")

    def add_machine(self, name: str, address: str) -> Machine:
        self.machines.append(Machine(name, address))
        return self.machines[-1]

    def start(self, step: str = "install:three-members") -> str:
        """Starts all members, and returns the result of `check`."""
        for member in self.members:
            member.start(member.own(self[step]))
        return self.check()

    def start_s3(self) -> None:
        os.makedirs("s3/backups")
        settings = {"HOME": os.getcwd(), "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        settings["MINIO_ROOT_USER"] = ENVIRONMENT["AWS_ACCESS_KEY_ID"]
        settings["MINIO_ROOT_PASSWORD"] = ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]
        subprocess.Popen([os.environ["MINIO"], "server", "--quiet", "--address", f"{GATEWAY}:9000", "s3"], env=settings)
        self.wait("MinIO", lambda: self.request(GATEWAY, "/minio/health/cluster", port=9000) is not None)

    def request(self, address: str, path: str, body: str | None = None, port: int = 2379) -> str:
        """Sends one request on a new connection. Raises OSError unless the status is 200."""
        connection = http.client.HTTPConnection(address, port, timeout=DEADLINE_SECONDS)
        if self.tls:
            connection = http.client.HTTPSConnection(address, port, timeout=DEADLINE_SECONDS, context=self.tls)
        try:
            connection.request("POST" if body else "GET", path, body)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status != 200:
            raise OSError(f"{address}{path} returned {response.status}: {text}")
        return text

    def call(self, member: Machine, path: str, **request: object) -> Any:
        return json.loads(self.request(member.address, f"/v3/{path}", json.dumps(request)))

    def wait(self, what: str, probe: Callable[[], T | None]) -> T:
        """Waits for a condition, but fails at once if a service has exited."""

        def checked() -> T | None:
            for machine in self.machines:
                machine.check_running()
            return probe()

        return wait_for(what, checked, DEADLINE_SECONDS)

    def wait_for_log(self, machine: Machine, pattern: str) -> re.Match[str]:
        return self.wait(f"{machine.name} to log `{pattern}`", lambda: re.search(pattern, machine.log.read_text()))

    def wait_until_ready(self, member: Machine) -> None:
        self.wait_for_log(member, "ready to serve client requests")
        self.wait(f"{member.name} to be ready", lambda: self.request(member.address, "/readyz"))

    def write(self, member: Machine | None = None) -> None:
        """Creates one key and overwrites another, so that no two revisions have the same data."""
        self._write_count += 1
        value = f"value {self._write_count}"
        for key in (f"/created/{self._write_count}", "/app/config"):
            response = self.call(member or self.members[0], "kv/put", key=encode(key), value=encode(value))
            # A new dictionary, because scenarios keep earlier states.
            self.data = self.data | {key: value}
            self.revision = int(response["header"]["revision"])

    def check(self, *members: Machine) -> str:
        """Checks that exactly these members are the voters of one cluster with the right data, and returns its ID."""
        members = members or tuple(self.members)
        for member in members:
            self.wait_until_ready(member)
        lists = [self.call(member, "cluster/member/list", linearizable=True) for member in members]
        ids = {str(response["header"]["cluster_id"]) for response in lists}
        expect("number of clusters", len(ids), 1)
        scheme = "https" if self.tls else "http"
        expected = [(m.name, [f"{scheme}://{m.address}:2380"], [f"{scheme}://{m.address}:2379"], None) for m in members]
        for member, response in zip(members, lists, strict=True):
            listed = [tuple(map(m.get, ("name", "peerURLs", "clientURLs", "isLearner"))) for m in response["members"]]
            expect(f"members according to {member.name}", sorted(listed, key=str), sorted(expected, key=str))
            self._check_data(member)
        # Separate clusters can have the same ID and data, but do not see each other's writes.
        for member in members:
            self.write(member)
        for member in members:
            self._check_data(member)
        return ids.pop()

    def _check_data(self, member: Machine) -> None:
        pairs = self.call(member, "kv/range", key="AA==", range_end="AA==").get("kvs", [])
        data = {base64.b64decode(pair["key"]).decode(): base64.b64decode(pair["value"]).decode() for pair in pairs}
        expect(f"data of {member.name}", data, self.data)
