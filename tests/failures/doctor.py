"""Runs `almadia doctor` and its advice as an operator would, and measures what it says."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from lib.member import ALMADIA, Member
from lib.outcome import fail, wait_for
from lib.probe import NEVER, seconds_until
from lib.process import Process, run
from tests.fixtures.measurements import EVENTUALLY
from tests.fixtures.testbed import Testbed

# The kind of a finding, and the member that its message must name.
Cause = tuple[str, Member | None]
WAIT_SECONDS = 90


class Doctor:
    def __init__(self, bed: Testbed, *options: str) -> None:
        self.bed, self.options, self.endpoints = bed, [*options, *bed.cluster.client_flags], bed.cluster.endpoints
        # etcdctl is beside etcd.
        self.env = {"PATH": f"{Path(bed.binary).parent}{os.pathsep}{os.environ['PATH']}"}
        self.findings: list[Any] = []
        # The short form must pass on a machine of any speed, where members may really be slow to respond.
        self.is_short = bed.scale < 1

    def almadia(self, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = [ALMADIA, "--endpoints", self.endpoints, *self.options, *words]
        command += ["--ignore=slow_link"] if self.is_short and words[0] == "doctor" else []
        return run(*command, code=0 if check else None, stdin=subprocess.DEVNULL, timeout=120, env=self.env)

    def succeeds(self, *words: str) -> bool:
        return self.almadia(*words, check=False).returncode == 0

    def running(self, *words: str) -> Process:
        return Process([ALMADIA, "--endpoints", self.endpoints, *self.options, *words], self.bed.directory, self.env)

    def is_healthy(self, *words: str) -> bool:
        """Runs the command once, and keeps its findings."""
        done = self.almadia("doctor", "-o", "json", *words, check=False)
        self.findings = json.loads(done.stdout or fail(done.stderr))["findings"]
        assert done.returncode == any(finding["severity"] == "problem" for finding in self.findings), self.findings
        return done.returncode == 0

    def kinds(self) -> list[str]:
        return [finding["kind"] for finding in self.findings]

    def names(self, *causes: Cause) -> None:
        """Measures the time from now until a run has ended that lists these causes before all other findings."""

        def matches(finding: Any, kind: str, member: Member | None) -> bool:
            # Without a login, members have only their addresses.
            labels = [member.name, member.url.partition("//")[2]] if member else [""]
            subject = finding["member"] or finding["message"]
            return finding["kind"] == kind and any(label in subject for label in labels)

        def are_first() -> bool:
            self.is_healthy()
            return all(any(matches(finding, *cause) for finding in self.findings[: len(causes)]) for cause in causes)

        took = seconds_until(are_first, WAIT_SECONDS)
        self.print_findings(None if took == NEVER else len(causes))
        goal = EVENTUALLY if self.is_short else 10
        self.bed.seconds(f"names {' and '.join(dict.fromkeys(kind for kind, _ in causes))}", took, goal)

    def reports(self, kind: str, *phrases: str, severity: str = "problem") -> None:
        """Waits for a finding whose message has all these phrases."""

        def is_reported() -> bool:
            self.is_healthy()
            found = (one["message"] for one in self.findings if (one["kind"], one["severity"]) == (kind, severity))
            return any(all(phrase in message for phrase in phrases) for message in found)

        wait_for(kind, is_reported, WAIT_SECONDS, on_timeout=lambda text: fail(f"{text}: {self.findings}"))

    def follow_advice(self, kind: str | None = None) -> None:
        """Pastes the commands of a finding, by default the first, into a shell."""
        finding = self.findings[self.kinds().index(kind) if kind else 0]
        for command in finding["commands"] or fail(f"no command in {finding}"):
            self.paste(command)

    def paste(self, command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        # A slow machine needs a longer timeout.
        script, env = f'almadia() {{ "$0" "$@"; }}; {command}', self.env | {"ALMADIA_TIMEOUT": "60s"}
        return run("bash", "-c", script, ALMADIA, code=0 if check else None, stdin=subprocess.DEVNULL, env=env)

    def ends(self) -> None:
        """Waits until there is no problem, and the first finding is gone. Past elections cannot be repaired."""
        kind = self.kinds()[0]
        took = seconds_until(
            lambda: self.is_healthy("--ignore=frequent_elections") and kind not in self.kinds(), WAIT_SECONDS
        )
        if took == NEVER:
            self.print_findings()
        self.bed.seconds(f"{kind} ends", took)

    def allows_only(self, *stoppable: Member) -> None:
        """A refusal may be temporary, but a wrong permission is always an error."""

        def code(member: Member) -> int:
            return self.almadia("doctor", "--can-stop", member.name, check=False).returncode

        assert not [member.name for member in self.bed.cluster if member not in stoppable and code(member) != 1]
        wait_for("--can-stop to allow it", lambda: not any(map(code, stoppable)), WAIT_SECONDS, on_timeout=fail)

    def print_findings(self, count: int | None = None) -> None:
        for finding in self.findings[:count]:
            print(f"  {finding['severity']}: {finding['message']}")


def begin(bed: Testbed, size: int = 3, **settings: Any) -> tuple[Doctor, Member, Member, Member]:
    """Starts a healthy cluster, and returns its doctor, the leader and two followers."""
    bed.start(size, **settings)
    doctor = Doctor(bed)
    wait_for("a healthy cluster", lambda: doctor.is_healthy("--ignore=frequent_elections"))
    leader, followers = bed.roles()
    return doctor, leader, followers[0], followers[1]
