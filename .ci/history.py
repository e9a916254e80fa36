"""Records when each stage last had its turn, and on which commit.

A run in a clean clone cannot commit, so each machine keeps its own records. The committed file carries them to others.
"""

import datetime
import os
from pathlib import Path
from typing import NamedTuple

COMMITTED = Path(".ci/history.txt")
LOCAL = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "almadia-tools/ci-history.txt"
RECORDED_VARIABLES = ("SEARCH_PERCENT", "KUBERNETES_RELEASE")


class Turn(NamedTuple):
    # ISO 8601 in UTC, so that text order is time order.
    time: str = ""
    commit: str = ""
    result: str = ""
    # How the run differed from the default, as NAME=VALUE words.
    conditions: str = ""


def load() -> dict[str, Turn]:
    """Returns the last turn of each stage. Ignores a line that a killed run has left incomplete."""
    turns: dict[str, Turn] = {}
    for file in filter(Path.exists, (COMMITTED, LOCAL)):
        for line in file.read_text().splitlines():
            match line.split():
                case [name, time, commit, "passed" | "skipped" as result, *conditions]:
                    turns[name] = max(turns.get(name, Turn()), Turn(time, commit, result, " ".join(conditions)))
    return turns


def format_line(name: str, turn: Turn) -> str:
    return f"{name:<26} {' '.join(turn).rstrip()}\n"


def record(name: str, commit: str, result: str, binary_commit: str | None) -> None:
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    settings = {"binary": binary_commit} | {variable: os.environ.get(variable) for variable in RECORDED_VARIABLES}
    conditions = " ".join(f"{setting}={value}" for setting, value in settings.items() if value)
    LOCAL.parent.mkdir(parents=True, exist_ok=True)
    with LOCAL.open("a") as file:
        file.write(format_line(name, Turn(now, commit[:12], result, conditions)))


def save(names: list[str]) -> None:
    """Writes the last turns of these stages to the committed file."""
    turns = load()
    COMMITTED.write_text("".join(format_line(name, turns[name]) for name in names if name in turns))
