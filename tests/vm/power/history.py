"""Models the keys that a workload wrote, and when each revision was acknowledged."""

import random
from typing import Any

from lib.client import decode, encode

# Values are slices of this incompressible text. Keys and values stay in Base64, as the JSON gateway has them.
NOISE = encode(random.Random(0).randbytes(3 << 20))


class History:
    def __init__(self) -> None:
        # By revision: the key, and its value or None for a deletion.
        self.changes: dict[int, tuple[str, str | None]] = {}
        # Pairs of a position in the write log and the revision that must be durable from there on.
        self.marks: list[tuple[int, int]] = []

    @property
    def revision(self) -> int:
        return max(self.changes, default=1)

    def acknowledged(self, position: int) -> int:
        return max((revision for marked, revision in self.marks if marked <= position), default=0)

    def compare(self, response: Any) -> int:
        """Fails unless a range of all keys is the exact state at its revision, and returns that revision."""
        revision = int(response["header"]["revision"])
        assert revision <= self.revision, f"revision {revision} was never written"
        latest = {key: (at, value) for at, (key, value) in sorted(self.changes.items()) if at <= revision}
        expected = {(key, at, value) for key, (at, value) in latest.items() if value is not None}
        found = {(kv["key"], int(kv["mod_revision"]), kv.get("value")) for kv in response.get("kvs", [])}
        wrong = sorted({decode(key) for key, _, _ in expected ^ found})
        assert not wrong, f"at revision {revision}, these keys are missing or wrong: {wrong}"
        return revision
