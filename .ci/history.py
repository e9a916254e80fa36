"""Records how each stage last ended, and decides whether that record is enough for a release.

A run in a clean clone cannot commit, so each machine keeps its own records. The committed file carries them to others.
"""

import contextlib
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from product import UNKNOWN

COMMITTED = Path(".ci/history.txt")
RESULTS = ("passed", "partial", "skipped", "failed")
# A stage that had all of the rotation's time and needed more is `stopped`. That ends its turn, but is no result.
TURNS = (*RESULTS, "stopped")
# With one of these, a stage may test less, or another program, without saying so.
NARROWING_VARIABLES = ("ROWS", "SERVER", "PYTEST_ADDOPTS", "CARGO_TARGET_DIR")
RECORDED_VARIABLES = ("SEARCH_PERCENT", "KUBERNETES_RELEASE", *NARROWING_VARIABLES)


class Record(NamedTuple):
    time: datetime
    commit: str
    result: str
    # NAME=VALUE words.
    conditions: list[str]

    def values(self, name: str) -> list[str]:
        return [word.partition("=")[2] for word in self.conditions if word.startswith(f"{name}=")]

    def line(self, stage: str) -> str:
        words = [self.time.isoformat(timespec="milliseconds"), self.commit, self.result, *self.conditions]
        return f"{stage:<26} {shlex.join(words)}\n"

    def objection(self, product: str, allowed_skips: list[str]) -> str | None:
        """Returns why this record does not show a complete pass on the product code with this fingerprint."""
        if self.result not in ("passed", "partial"):
            return self.result
        if self.values("product") in ([], [UNKNOWN]):
            return "ran on unidentified product code" + "".join(f", because {why}" for why in self.values("because"))
        if self.values("product") != [product]:
            return "ran on other product code"
        if parts := [part for part in self.values("skipped") if not part.startswith(tuple(allowed_skips))]:
            return f"skipped a part: {'; '.join(parts)}"
        return next((f"ran with {name}" for name in NARROWING_VARIABLES if self.values(name)), None)


def load(local: Path, kinds: tuple[str, ...] = RESULTS) -> dict[str, Record]:
    """Returns the last record of each stage. Ignores a line that a killed run has left incomplete."""
    records: dict[str, Record] = {}
    for file in filter(Path.exists, (COMMITTED, local)):
        for line in file.read_text().splitlines():
            with contextlib.suppress(ValueError):
                # shlex is slow, and this file grows with each run.
                stage, time, commit, result, *conditions = shlex.split(line) if "'" in line else line.split()
                record = Record(datetime.fromisoformat(time), commit, result, conditions)
                if result in kinds:
                    records[stage] = max(records.get(stage, record), record)
    return records


def append(local: Path, stage: str, commit: str, result: str, conditions: list[str]) -> None:
    # The new record must be the last, even if another comes from a machine whose clock is ahead.
    after_others = [record.time + timedelta(milliseconds=1) for record in load(local, TURNS).values()]
    local.parent.mkdir(parents=True, exist_ok=True)
    with local.open("a") as file:
        file.write(Record(max([datetime.now(UTC), *after_others]), commit[:12], result, conditions).line(stage))


def save(local: Path, stages: list[str]) -> None:
    """Writes the last result of each stage to the committed file, and its last turn if that had no result."""
    both = load(local), load(local, TURNS)
    lines = (records[stage].line(stage) for stage in stages for records in both if stage in records)
    COMMITTED.write_text("".join(dict.fromkeys(lines)))


def check_release(local: Path, stages: list[str], product: str, allowed_skips: list[str]) -> bool:
    records, passed_count = load(local), 0
    for stage in stages:
        if not (record := records.get(stage)):
            print(f"{stage:<26} has no result")
        elif objection := record.objection(product, allowed_skips):
            print(f"{stage:<26} {objection} ({record.time:%F}, commit {record.commit})")
        else:
            passed_count += 1
            for part in record.values("skipped"):
                print(f"{stage:<26} is allowed to skip: {part}")
    verdict = "PASSED" if passed_count == len(stages) else "FAILED"
    print(f"ci: release check {verdict}: {passed_count} of {len(stages)} stages have passed on product code {product}")
    return passed_count == len(stages)
