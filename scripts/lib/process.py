"""Runs programs other than members. They inherit none of the caller's endpoints, credentials or proxies."""

import abc
import os
import re
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from .outcome import fail, retryable, wait_for

# Matches the log of a program that lost the race for a port, or of an API server that started too slowly.
RETRYABLE_EXIT = r'address already in use|PostStartHook "[^"]+" failed: .*(timed out|deadline exceeded)'

# Those whose `with` block has not ended. A failed test shows their logs.
OPEN_PROCESSES: list[Process] = []


def environment(settings: Mapping[str, object] | None = None) -> dict[str, str]:
    inherited = {name: os.environ[name] for name in ("PATH", "TMPDIR") if name in os.environ}
    return inherited | {name: str(value) for name, value in (settings or {}).items()}


def run(
    *command: object,
    code: int | None = 0,
    says: Sequence[str] = (),
    retryable_codes: Sequence[int] = (),
    env: Mapping[str, object] | None = None,
    timeout: float = 300,
    **options: Any,
) -> subprocess.CompletedProcess[str]:
    """Runs a command, which must exit with `code` (None accepts any) and print `says`, one phrase or several."""
    words, phrases = list(map(str, command)), [says] if isinstance(says, str) else list(says)
    done = subprocess.run(words, env=environment(env), capture_output=True, text=True, timeout=timeout, **options)
    if code not in (None, done.returncode) or not all(phrase in done.stdout + done.stderr for phrase in phrases):
        end = retryable if done.returncode in retryable_codes else fail
        output = done.stdout[-3000:] + done.stderr[-3000:]
        end(f"{shlex.join(words)}: expected code {code} and {phrases}, got code {done.returncode}:\n{output}")
    return done


class Supervised(abc.ABC):
    @abc.abstractmethod
    def check_running(self) -> None:
        """Ends the test if a process has exited."""

    def wait_for[T](self, what: str, probe: Callable[[], T | None], timeout: float = 180, **options: Any) -> T:
        """Like `outcome.wait_for`, but does not take a crash for a timeout."""

        def checked_probe() -> T | None:
            self.check_running()
            return probe()

        return wait_for(what, checked_probe, timeout, **options)


class Process(Supervised):
    """A program in the background. Entering the `with` block starts it, and leaving it kills it.

    `directory` is its working directory and its home, and has its log. `options` are those of Popen.
    """

    def __init__(
        self, command: Sequence[object], directory: Path, env: Mapping[str, object] | None = None, **options: Any
    ) -> None:
        self.command, self.directory = list(map(str, command)), directory
        self.name = Path(self.command[0]).name
        with tempfile.NamedTemporaryFile(dir=directory, prefix=f"{self.name}-", suffix=".log", delete=False) as log:
            self.log = Path(log.name)
        variables = environment({"HOME": directory, "TMPDIR": directory, **(env or {})})
        self._options = {"cwd": directory, "env": variables, "stdin": subprocess.DEVNULL, **options}

    def __enter__(self) -> Self:
        self.start()
        OPEN_PROCESSES.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        OPEN_PROCESSES.remove(self)

    def start(self) -> None:
        """Returns when the program is ready. Can be called again after `kill` or `stop`."""
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, text=True, **{"stdout": log, "stderr": log, **self._options})
        try:
            self.wait_until_ready()
        except BaseException:
            self.kill()
            raise

    def wait_until_ready(self) -> None:
        """Subclasses probe their program here."""

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self, timeout: float = 60) -> None:
        """Sends SIGTERM, and requires a clean exit."""
        self.process.terminate()
        self.wait(timeout=timeout)

    def wait(self, code: int = 0, *says: str, timeout: float = 60) -> None:
        """Waits for the program, which must exit with this code and have printed these phrases."""
        if self.process.wait(timeout) != code or not all(phrase in self.output() for phrase in says):
            fail(f"expected code {code} and {list(says)}, but {self._describe_exit()}")

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def check_running(self) -> None:
        if self.process.poll() is not None:
            (retryable if re.search(RETRYABLE_EXIT, self.output(), re.IGNORECASE) else fail)(self._describe_exit())

    def _describe_exit(self) -> str:
        return f"{self.name} exited with code {self.process.returncode}:\n{self.output()[-3000:]}"
