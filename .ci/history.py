"""Records when each stage last had its turn, and on which commit.

A run in a clean clone cannot commit, so each machine keeps its own records. The committed file carries them to others.
"""

import datetime
import os
from pathlib import Path
from typing import NamedTuple

COMMITTED = Path(".ci/history.txt")
LOCAL = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "almadia-tools/ci-history.txt"


class Turn(NamedTuple):
    # ISO 8601 in UTC, so that text order is time order.
    time: str = ""
    commit: str = ""
    result: str = ""


def load() -> dict[str, Turn]:
    """Returns the last turn of each stage. Ignores a line that a killed run has left incomplete."""
    turns: dict[str, Turn] = {}
    for file in filter(Path.exists, (COMMITTED, LOCAL)):
        for line in file.read_text().splitlines():
            match line.split():
                case [name, time, commit, "passed" | "skipped" as result]:
                    turns[name] = max(turns.get(name, Turn()), Turn(time, commit, result))
    return turns


def format_line(name: str, turn: Turn) -> str:
    return f"{name:<26} {' '.join(turn)}\n"


def record(name: str, commit: str, result: str) -> None:
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    LOCAL.parent.mkdir(parents=True, exist_ok=True)
    with LOCAL.open("a") as file:
        file.write(format_line(name, Turn(now, commit[:12], result)))


def save(names: list[str]) -> None:
    """Writes the last turns of these stages to the committed file."""
    turns = load()
    COMMITTED.write_text("".join(format_line(name, turns[name]) for name in names if name in turns))
