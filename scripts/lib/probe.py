"""Repeats requests and actions in the background, and measures when they succeed."""

import collections
import contextlib
import itertools
import json
import math
import threading
import time
import urllib.error
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .client import REQUEST_ERRORS, Client

NEVER = math.inf


def seconds_until(condition: Callable[[], object], timeout: float, since: float | None = None) -> float:
    """Polls a condition, and returns the time from `since` (default: now) until it held, or NEVER."""
    since = time.monotonic() if since is None else since
    while not condition():
        if time.monotonic() - since > timeout:
            return NEVER
        time.sleep(0.05)
    return time.monotonic() - since


def error_kind(error: object) -> str:
    """Returns the server's message, or the type of a network error."""
    if isinstance(error, urllib.error.HTTPError):
        with contextlib.suppress(*REQUEST_ERRORS, ValueError, KeyError):
            return str(json.load(error)["message"])
        return str(error)
    return error_kind(error.reason) if isinstance(error, urllib.error.URLError) else type(error).__name__


class Probe:
    """Sends a request at a fixed rate, to the members in turn. It has succeeded if it returns a true value.

    It never waits for an earlier response, so one request that is stuck on a dead leader does not hide a recovery.
    """

    def __init__(self, members: Sequence[Client], request: Callable[[Any], object], interval: float = 0.1) -> None:
        self.errors: collections.Counter[str] = collections.Counter()
        # When each successful request began and ended.
        self.successes: list[tuple[float, float]] = []
        self.stopped = threading.Event()
        self._started_at, self._stopped_at = time.monotonic(), NEVER
        self._thread = threading.Thread(target=self._run, args=(members, request, interval), daemon=True)
        self._thread.start()

    def _run(self, members: Sequence[Client], request: Callable[[Any], object], interval: float) -> None:
        def send(member: Client) -> None:
            began = time.monotonic()
            try:
                if request(member):
                    self.successes.append((began, time.monotonic()))
                else:
                    self.errors["refused"] += 1
            except REQUEST_ERRORS as error:
                self.errors.update([error_kind(error)])

        in_flight: list[threading.Thread] = []
        for turn in itertools.count():
            in_flight = [thread for thread in in_flight if thread.is_alive()]
            in_flight.append(threading.Thread(target=send, args=(members[turn % len(members)],), daemon=True))
            in_flight[-1].start()
            if self.stopped.wait(interval):
                break
        for thread in in_flight:
            thread.join()

    def stop(self, wait: bool = False) -> None:
        self._stopped_at = min(self._stopped_at, time.monotonic())
        self.stopped.set()
        if wait:
            self._thread.join()

    def first_success(self, since: float, timeout: float) -> float:
        """Waits for a success among the requests that began after `since`, and returns its delay, or NEVER."""

        def ends() -> list[float]:
            return [ended for began, ended in self.successes if began >= since]

        seconds_until(ends, timeout, since)
        return min(ends(), default=NEVER) - since

    def longest_gap(self, since: float | None = None, timeout: float = 15) -> float:
        """Returns the longest time without a success until now or the stop. An open gap may last `timeout` more."""
        since, now = self._started_at if since is None else since, time.monotonic()
        if not self.stopped.is_set() and self.first_success(now, timeout) == NEVER:
            return NEVER
        ends = sorted(ended for _, ended in self.successes if ended > since)
        gaps = itertools.pairwise([since, *ends, self._stopped_at])
        return max(later - earlier for earlier, later in gaps if earlier <= now)


@contextlib.contextmanager
def repeated(action: Callable[[], object], pause: float) -> Iterator[None]:
    """Repeats an action in the background. At the end, waits for the last one and raises any error."""
    stopped = threading.Event()

    def repeat() -> None:
        while not stopped.wait(pause):
            action()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stopped.set()
            running.result()
