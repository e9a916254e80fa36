"""Reads the table of stages and decides their order. Runs nothing but git."""

import dataclasses
import functools
import hashlib
import subprocess
import sys

from history import Turn

# A line of the tier `background` starts a build at the lowest priority, which a later stage repeats and so waits for.
TIERS = ("always", "background", "changed", "full")
# Every stage of the tier `changed` gets its turn within this many runs.
ROTATION_RUNS = 5


@dataclasses.dataclass(frozen=True)
class Stage:
    name: str
    tier: str
    seconds: int
    paths: tuple[str, ...]
    command: str
    # An earlier stage of the table that must pass first in the same run.
    prerequisite: "Stage | None" = None
    # Why this run includes the stage.
    reason: str = ""
    # Whether the run reserves time for this stage of the rotation.
    is_due: bool = False

    @property
    def is_optional(self) -> bool:
        """Whether the stage runs only if there is time left."""
        return self.reason in ("paths", "rotation")

    def is_ready(self, passed: set[str]) -> bool:
        return not self.prerequisite or self.prerequisite.name in passed


def parse_table(text: str) -> list[Stage]:
    stages: list[Stage] = []
    for line in text.splitlines():
        if not line.strip() or line.startswith("#"):
            continue
        cells = [cell.strip() for cell in line.split("|", 4)]
        if len(cells) != 5 or not cells[4] or cells[1].partition("+")[0] not in TIERS or not cells[2].isdigit():
            sys.exit(f"ci: a stage must be `name | {' or '.join(TIERS)} | seconds | paths | command`: {line}")
        if any(stage.name == cells[0] for stage in stages):
            sys.exit(f"ci: two stages are named {cells[0]}")
        tier, _, required = cells[1].partition("+")
        prerequisite = next((stage for stage in stages if stage.name == required), None)
        if required and not prerequisite:
            sys.exit(f"ci: {cells[0]} requires {required}, which is not an earlier stage")
        stages.append(Stage(cells[0], tier, int(cells[2]), tuple(cells[3].split()), cells[4], prerequisite))
    return stages


def git(*arguments: str) -> str | None:
    """Returns the output, or None if git fails or is not installed."""
    try:
        done = subprocess.run(["git", *arguments], capture_output=True, text=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return None
    return done.stdout.strip()


@functools.cache
def changed_paths(base: str) -> list[str] | None:
    """Returns the files changed since a commit, committed or not; None if this clone lacks that commit."""
    tracked = git("diff", "--name-only", "--no-renames", base, "--") if base else None
    if tracked is None:
        return None
    return tracked.splitlines() + (git("ls-files", "--others", "--exclude-standard") or "").splitlines()


def digest(text: str) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:4], "big")


def select_named(stages: list[Stage], names: list[str]) -> list[Stage]:
    if unknown := set(names) - {stage.name for stage in stages}:
        sys.exit(f"ci: no stage is named {', '.join(sorted(unknown))}; FULL=1 .ci/run --plan lists all")
    return [dataclasses.replace(stage, reason="named") for stage in stages if stage.name in names]


def select_all(stages: list[Stage]) -> list[Stage]:
    return [dataclasses.replace(stage, reason="full") for stage in stages]


def select_by_tier(stages: list[Stage], commit: str, turns: dict[str, Turn]) -> list[Stage]:
    """Returns the tier `always`, then the stages whose paths changed since their last turn, then the others.

    In both groups the longest wait goes first, and the commit hash breaks ties. The share of the rotation that has
    waited longest is due, so that paths that change in every commit do not starve it.
    """
    rotating = [stage for stage in stages if stage.tier == "changed"]
    rotating.sort(key=lambda stage: (turns.get(stage.name, Turn()).time, digest(commit + stage.name)))
    unreserved = sum(stage.seconds for stage in rotating) / ROTATION_RUNS
    planned: list[Stage] = []
    for stage in rotating:
        changed = changed_paths(turns.get(stage.name, Turn()).commit)
        is_touched = changed is None or any(path.startswith(stage.paths) for path in changed)
        planned.append(dataclasses.replace(stage, reason="paths" if is_touched else "rotation", is_due=unreserved > 0))
        unreserved -= stage.seconds
    fixed = [dataclasses.replace(stage, reason="always") for stage in stages if stage.tier in ("always", "background")]
    return fixed + sorted(planned, key=lambda stage: stage.reason != "paths")


def with_prerequisites(stages: list[Stage]) -> list[Stage]:
    """Moves or inserts each prerequisite before the first stage that requires it."""
    ordered: dict[str, Stage] = {}
    for stage in stages:
        if required := stage.prerequisite:
            is_due = any(other.is_due for other in stages if (other.prerequisite or other).name == required.name)
            ordered.setdefault(required.name, dataclasses.replace(required, reason=stage.reason, is_due=is_due))
        ordered.setdefault(stage.name, stage)
    return list(ordered.values())


def without_stage(stages: list[Stage], name: str) -> list[Stage]:
    """Removes a stage, also as a prerequisite."""
    return [
        dataclasses.replace(stage, prerequisite=None) if (stage.prerequisite or stage).name == name else stage
        for stage in stages
        if stage.name != name
    ]


def reserved_after(stage: Stage, stages: list[Stage]) -> int:
    """Returns the seconds that a stage must leave for the due stages after it."""
    return 0 if stage.is_due else sum(later.seconds for later in stages[stages.index(stage) :] if later.is_due)
