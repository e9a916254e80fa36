"""Runs client commands as root, and checks what they print."""

import base64
import dataclasses
import json
import time
from collections.abc import Sequence
from typing import Any

from lib.member import ALMADIA, Member
from lib.outcome import fail, retryable, wait_for
from lib.process import run

ROOT_PASSWORD = "rootpw"
# The highest cluster version of the program under test.
LATEST_VERSION = 8

Pairs = dict[bytes, dict[str, Any]]


@dataclasses.dataclass
class Commands:
    members: Sequence[Member]
    program: str = ALMADIA
    user: str | None = f"root:{ROOT_PASSWORD}"

    def once(self, *words: str) -> str:
        """Returns the output of a command, and raises OSError with its message if it fails."""
        user = ["--user", self.user] if self.user else []
        done = run(self.program, *words, *user, "--endpoints", ",".join(one.url for one in self.members), code=None)
        if done.returncode:
            # 3 and 5: no leader or no response in time.
            raise (TimeoutError if done.returncode in (3, 5) else OSError)(done.stderr.strip())
        return done.stdout

    def __call__(self, *words: str) -> str:
        """Repeats a command that is safe to repeat while the cluster starts or elects a leader."""
        deadline = time.monotonic() + 60
        while True:
            try:
                return self.once(*words)
            except OSError as error:
                for member in self.members:
                    member.report_exit()
                if time.monotonic() > deadline:
                    (retryable if isinstance(error, TimeoutError) else fail)(f"{' '.join(words)}: {error}")
                time.sleep(0.1)

    def json(self, *words: str) -> Any:
        return json.loads(self(*words, "-o", "json"))

    def read_all(self, prefix: str, *flags: str) -> Pairs:
        def field(pair: dict[str, Any], name: str) -> bytes:
            return str(pair[name]).encode() if name in pair else base64.b64decode(pair.get(f"{name}_base64", ""))

        pairs = self.json("get", "--prefix", prefix, *flags)["kvs"]
        return {field(pair, "key"): pair | {"value": field(pair, "value")} for pair in pairs}

    def require_output(self, command: str, *wanted: str) -> None:
        output = self(*command.split())
        assert not [text for text in wanted if text not in output], output

    def require_history(self, expected: str, *flags: str) -> None:
        history = self("history", "--prefix", "/app/", "--values", "-o", "json", *flags)
        for found, wanted in zip(history.splitlines(), expected.splitlines(), strict=True):
            assert json.loads(wanted).items() <= json.loads(found).items()

    def require_version(self, version: int, reason: str = "") -> None:
        """Waits until each member of this release reports this cluster version, and the leader this reason for it."""

        def is_reported() -> bool:
            statuses = self.json("status")["members"]
            versions = {status["cluster_version"] for status in statuses if "cluster_version" in status}
            assert max(versions, default=0) <= version
            return versions == {version} and any(reason in (one.get("cluster_version_hold") or "") for one in statuses)

        wait_for(f"version {version} {reason}", is_reported, on_timeout=lambda text: fail(f"{text}\n{self('status')}"))

    def require_provenance(self, old_key: str) -> None:
        """A revision from before version 3 has no time and no author, and a later one has both."""
        self.require_version(LATEST_VERSION)
        self("put", "new", "value")
        old, new = self("history", old_key), self("history", "new")
        assert "unknown" in old and "root" not in old
        assert "unknown" not in new and "root" in new
