"""Writes, reads and watches throughout a test, and reports what an ordinary client suffered."""

import collections
import dataclasses
import itertools
import json
import os
import threading
import time
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Self

from .client import REQUEST_ERRORS, Client, LoggedIn, decode, prefix_range
from .outcome import fail, retryable, wait_for
from .probe import Probe, error_kind, seconds_until


class Write(NamedTuple):
    key: str
    value: str
    revision: int
    # When the acknowledgement arrived, as time.time().
    time: float


class Ledger:
    """Puts new keys with random values below a prefix, and remembers those that were acknowledged."""

    def __init__(self, prefix: str, value_bytes: int = 16, timeout: float = 15) -> None:
        self.prefix, self.value_bytes, self.timeout = prefix, value_bytes, timeout
        self.acknowledged: list[Write] = []
        self._numbers = itertools.count()

    def put(self, member: Client) -> bool:
        key = f"{self.prefix}{next(self._numbers):08}"
        value = os.urandom(self.value_bytes).decode(errors="surrogateescape")
        self.acknowledged.append(Write(key, value, member.put(key, value, timeout=self.timeout), time.time()))
        return True

    def lost_by(self, member: Client) -> list[str]:
        expected = list(self.acknowledged)
        # In a list, because an empty result is a loss and no reason to wait.
        [stored] = wait_for(f"a read from {member.url}", lambda: [member.get_prefix(self.prefix, timeout=self.timeout)])
        return [write.key for write in expected if stored.get(write.key) != write.value]


@dataclasses.dataclass
class Report:
    """Times are in seconds. The lists of wrong results hold keys."""

    errors: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    # Of successful requests, in ascending order, for "put" and "get".
    latencies: dict[str, list[float]] = dataclasses.field(default_factory=dict, repr=False)
    longest_stall: float = 0
    # The reason of each cancellation. After a compaction, the events that it removed do not count as missed.
    cancelled_watches: list[str] = dataclasses.field(default_factory=list)
    lost_writes: list[str] = dataclasses.field(default_factory=list)
    stale_reads: list[str] = dataclasses.field(default_factory=list)
    missed_events: list[str] = dataclasses.field(default_factory=list)
    duplicate_events: list[str] = dataclasses.field(default_factory=list)
    reordered_events: list[str] = dataclasses.field(default_factory=list)

    def check(self, needs_writes: bool = True) -> None:
        """Fails on what no fault excuses. The test judges errors, latencies and cancellations."""
        if self.lost_writes:
            fail(f"{len(self.lost_writes)} acknowledged writes were lost: {self}")
        if self.stale_reads or self.missed_events or self.duplicate_events or self.reordered_events:
            fail(f"the bystander saw wrong results: {self}")
        if needs_writes and not self.latencies["put"]:
            retryable(f"no write of the bystander was acknowledged: {self.errors}")


class Bystander(Ledger):
    """Starts at once. It uses the members' TLS settings, and their tokens unless `user` is a name and a password."""

    def __init__(
        self,
        members: Iterable[Client],
        prefix: str = "bystander/",
        interval: float = 0.1,
        value_bytes: int = 16,
        user: tuple[str, str] | None = None,
        timeout: float = 15,
    ) -> None:
        super().__init__(prefix, value_bytes, timeout)
        self.members: list[Client] = [LoggedIn(member, user) if user else member for member in members]
        self.report, self._user = Report(), user
        self.finished = threading.Event()
        # The watch's events by revision, the revision at which it resumes, and those that it could not ask for.
        self._events: dict[int, tuple[str, str]] = {}
        self._next_revision = 0
        self._unwatched: list[range] = []
        self.writes, self.reads = Probe(self.members, self.put, interval), Probe(self.members, self._read, interval)
        threading.Thread(target=self._keep_watching, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(wait=False)
        self.finished.set()

    def use(self, members: Sequence[Client]) -> None:
        """Sends later requests to these members."""
        self.members[:] = [LoggedIn(member, self._user) if self._user else member for member in members]

    def stop(self, wait: bool = True) -> None:
        """Sends no more requests. By default, waits for the puts in flight."""
        self.reads.stop()
        self.writes.stop(wait)

    def finish(self, members: Sequence[Client] | None = None) -> Report:
        """Stops, reads all writes back from these members (default: its own), and lets the watch catch up."""
        self.stop()
        report = self.report
        if members is None or members:
            self.use(members or self.members)
            report.lost_writes = sorted({key for member in self.members for key in self.lost_by(member)})
            seconds_until(lambda: not self._is_behind(), 2 * self.timeout)
        else:
            self._unwatched.append(range(self._next_revision, 1 << 63))
        self.finished.set()
        watched = [write for write in self.acknowledged if not any(write.revision in gap for gap in self._unwatched)]
        report.missed_events = [one.key for one in watched if self._events.get(one.revision) != (one.key, one.value)]
        for name, probe in ("put", self.writes), ("get", self.reads):
            report.errors |= collections.Counter({f"{name}: {kind}": n for kind, n in probe.errors.copy().items()})
            report.latencies[name] = sorted(ended - began for began, ended in probe.successes)
            report.longest_stall = max(report.longest_stall, probe.longest_gap())
        return report

    def _read(self, member: Client) -> bool:
        last = self.acknowledged[-1] if self.acknowledged else None
        value = member.get(last.key if last else self.prefix, timeout=self.timeout)
        if last and value != last.value:
            self.report.stale_reads.append(last.key)
        return True

    def _is_behind(self) -> bool:
        return any(write.revision >= self._next_revision for write in reversed(self.acknowledged))

    def _skip_to(self, revision: int) -> None:
        self._unwatched.append(range(self._next_revision, revision))
        self._next_revision = max(self._next_revision, revision)

    def _keep_watching(self) -> None:
        """Begins at the first acknowledged write. After an error or a silence, resumes on the next member."""
        turns = itertools.count()
        while not self.finished.wait(0.05):
            if self._is_behind():
                if not self._next_revision:
                    self._skip_to(self.acknowledged[0].revision)
                try:
                    self._watch(self.members[next(turns) % len(self.members)])
                except REQUEST_ERRORS as error:
                    if not self.finished.is_set() and (self._is_behind() or not isinstance(error, TimeoutError)):
                        self.report.errors.update([f"watch: {error_kind(error)}"])

    def _watch(self, member: Client) -> None:
        request = prefix_range(self.prefix) | {"start_revision": self._next_revision}
        with member.open("watch", self.timeout / 3, create_request=request) as stream:
            # A member that dies can leave half a line.
            while (line := stream.readline()).endswith(b"\n") and not self.finished.is_set():
                result = json.loads(line).get("result", {})
                for event in result.get("events", []):
                    pair = event["kv"]
                    self._receive(int(pair["mod_revision"]), decode(pair["key"]), decode(pair.get("value", "")))
                if result.get("canceled"):
                    self.report.cancelled_watches.append(result.get("cancel_reason") or "compacted")
                    self._skip_to(int(result.get("compact_revision", 0)))
                    return
        raise ConnectionAbortedError

    def _receive(self, revision: int, key: str, value: str) -> None:
        if revision in self._events:
            self.report.duplicate_events.append(key)
        elif revision < self._next_revision:
            self.report.reordered_events.append(key)
        self._events[revision] = key, value
        self._next_revision = max(self._next_revision, revision + 1)
