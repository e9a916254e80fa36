"""Sets up the machines of one scenario, records the data that it writes, and checks the resulting cluster."""

import re
import shlex
import ssl
import urllib.error
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lib.bucket import Bucket
from lib.client import Client
from lib.manual import Step
from lib.outcome import fail, wait_for

from .machine import DEADLINE_SECONDS, ENVIRONMENT, GATEWAY, Machine, shell


def find(pattern: str, text: str) -> str:
    """Returns the first match, or its group if the pattern has one."""
    match = re.search(pattern, text, re.MULTILINE) or fail(f"expected `{pattern}` in: {text}")
    return match[match.lastindex or 0]


class StrictClient(Client):
    def call(self, path: str, timeout: float = DEADLINE_SECONDS, **request: Any) -> Any:
        """Scenarios wait for readiness first, so even "no leader" is a wrong result."""
        try:
            return super().call(path, timeout, **request)
        except urllib.error.HTTPError as error:
            fail(f"{error.url} returned {error.code}: {error.read().decode()}")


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
        Bucket(Path.cwd(), f"{GATEWAY}:9000", ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]).start()

    def client(self, member: Machine) -> Client:
        return StrictClient(f"{'https' if self.tls else 'http'}://{member.address}:2379", self.tls)

    def wait[T](self, what: str, probe: Callable[[], T | None]) -> T:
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
        self.wait(f"{member.name} to be ready", lambda: self.client(member).page("/readyz"))

    def write(self, member: Machine | None = None) -> None:
        """Creates one key and overwrites another, so that no two revisions have the same data."""
        self._write_count += 1
        value = f"value {self._write_count}"
        for key in (f"/created/{self._write_count}", "/app/config"):
            self.revision = self.client(member or self.members[0]).put(key, value)
            # A new dictionary, because scenarios keep earlier states.
            self.data = self.data | {key: value}

    def check(self, *members: Machine) -> str:
        """Checks that exactly these members are the voters of one cluster with the right data, and returns its ID."""
        members = members or tuple(self.members)
        for member in members:
            self.wait_until_ready(member)
        lists = [self.client(member).call("cluster/member/list", linearizable=True) for member in members]
        ids = {str(response["header"]["cluster_id"]) for response in lists}
        assert len(ids) == 1, f"the members form {len(ids)} clusters"
        scheme = "https" if self.tls else "http"
        expected = [(m.name, [f"{scheme}://{m.address}:2380"], [f"{scheme}://{m.address}:2379"], None) for m in members]
        for member, response in zip(members, lists, strict=True):
            listed = [tuple(map(m.get, ("name", "peerURLs", "clientURLs", "isLearner"))) for m in response["members"]]
            assert sorted(listed, key=str) == sorted(expected, key=str), member.name
            assert self.client(member).get_prefix() == self.data, f"wrong data on {member.name}"
        # Separate clusters can have the same ID and data, but do not see each other's writes.
        for member in members:
            self.write(member)
        for member in members:
            assert self.client(member).get_prefix() == self.data, f"wrong data on {member.name}"
        return ids.pop()
