"""Ends a test script with the exit code that tells the CI runner whether it may retry. See scripts/README.md."""

import contextlib
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import NoReturn

FAILED, SKIPPED, RETRYABLE = 1, 3, 75


class Outcome(SystemExit):
    """Unwinds the script, so that its members are stopped. `except Exception` does not catch it."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(code)
        self.message = message


def end(code: int, label: str, message: str) -> NoReturn:
    """Under pytest, tests/fixtures/exit_codes.py replaces this function with one that ends only the test."""
    line = f"{Path(sys.argv[0]).name}: {label}: {message}"
    print(line, file=sys.stderr, flush=True)
    raise Outcome(code, line)


def fail(message: str) -> NoReturn:
    """Reports a wrong result. It is never retried."""
    end(FAILED, "FAILED", message)


def skip(message: str) -> NoReturn:
    """Reports that a required program is unavailable on this machine."""
    end(SKIPPED, "SKIPPED", message)


def retryable(message: str) -> NoReturn:
    """Reports a missed deadline or a failed set-up. Never use it where a wrong result could be the cause."""
    end(RETRYABLE, "RETRYABLE", message)


def is_timeout(error: object) -> bool:
    if isinstance(error, urllib.error.HTTPError):
        # The gateway's codes for no leader and for a request that timed out.
        return error.code in (503, 504)
    if isinstance(error, urllib.error.URLError):
        return is_timeout(error.reason)
    return isinstance(error, TimeoutError | subprocess.TimeoutExpired)


def make_timeouts_retryable() -> None:
    """Makes an uncaught timeout end the script with code 75 instead of 1."""

    def hook(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
        sys.__excepthook__(kind, error, traceback)
        if is_timeout(error):
            retryable(str(error))

    sys.excepthook = hook


def wait_for[T](
    what: str,
    probe: Callable[[], T | None],
    timeout: float = 60,
    on_timeout: Callable[[str], NoReturn] = retryable,
    interval: float = 0.05,
) -> T:
    """Returns the first true result of `probe`, ignoring its OSErrors. By default, a timeout is retryable.

    Wait for availability only, and check data afterwards: waiting for a lost write would turn the loss into a timeout.
    """
    deadline = time.monotonic() + timeout
    while True:
        with contextlib.suppress(OSError):
            if result := probe():
                return result
        if time.monotonic() >= deadline:
            on_timeout(f"timed out after {timeout:g} s waiting for {what}")
        time.sleep(interval)
