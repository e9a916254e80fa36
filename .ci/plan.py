"""Reads the table of stages and decides their order."""

import dataclasses
import sys
from collections.abc import Container

from history import Record

# A line of the tier `background` starts a build at the lowest priority, which a later stage repeats and so waits for.
TIERS = ("always", "background", "rotating", "full")


@dataclasses.dataclass(frozen=True)
class Stage:
    name: str
    tier: str
    seconds: int
    command: str
    # An earlier stage of the table that must pass first in the same run.
    prerequisite: Stage | None = None
    # Why this run includes the stage.
    reason: str = ""

    @property
    def is_optional(self) -> bool:
        """Whether the stage runs only if there is time left."""
        return self.reason == "rotation"

    def steps(self, done: Container[str]) -> list[Stage]:
        """Returns the prerequisite and this stage, without those that the run has done."""
        steps = filter(None, (self.prerequisite, self))
        return [dataclasses.replace(step, reason=self.reason) for step in steps if step.name not in done]


def parse_table(text: str) -> list[Stage]:
    stages: list[Stage] = []
    for line in text.splitlines():
        if not line.strip() or line.startswith("#"):
            continue
        cells = [cell.strip() for cell in line.split("|", 3)]
        if len(cells) != 4 or not cells[3] or cells[1].partition("+")[0] not in TIERS or not cells[2].isdigit():
            sys.exit(f"ci: a stage must be `name | {' or '.join(TIERS)} | seconds | command`: {line}")
        if any(stage.name == cells[0] for stage in stages):
            sys.exit(f"ci: two stages are named {cells[0]}")
        tier, _, required = cells[1].partition("+")
        prerequisite = next((stage for stage in stages if stage.name == required), None)
        if required and not prerequisite:
            sys.exit(f"ci: {cells[0]} requires {required}, which is not an earlier stage")
        stages.append(Stage(cells[0], tier, int(cells[2]), cells[3], prerequisite))
    return stages


def select_named(stages: list[Stage], names: list[str]) -> list[Stage]:
    if unknown := set(names) - {stage.name for stage in stages}:
        sys.exit(f"ci: no stage is named {', '.join(sorted(unknown))}; FULL=1 .ci/run --plan lists all")
    return [dataclasses.replace(stage, reason="named") for stage in stages if stage.name in names]


def select_all(stages: list[Stage]) -> list[Stage]:
    return [dataclasses.replace(stage, reason="full") for stage in stages]


def select_by_tier(stages: list[Stage], turns: dict[str, Record]) -> list[Stage]:
    """Returns the tier `always`, then the rotation: stages that have failed, then those that have waited longest."""

    def position(stage: Stage) -> tuple[bool, float]:
        turn = turns.get(stage.name)
        return (turn.result != "failed", turn.time.timestamp()) if turn else (True, 0)

    fixed = [dataclasses.replace(stage, reason="always") for stage in stages if stage.tier in ("always", "background")]
    rotating = [dataclasses.replace(stage, reason="rotation") for stage in stages if stage.tier == "rotating"]
    return fixed + sorted(rotating, key=position)


def first_in_rotation(stages: list[Stage]) -> Stage | None:
    """This stage starts whatever its expected time, because shorter ones would otherwise overtake it in every run."""
    return next((stage for stage in stages if stage.is_optional), None)


def seconds(stages: list[Stage]) -> int:
    return sum(stage.seconds for stage in stages)
