"""Runs the stages of .ci/run within a time budget, and retries only a stage that exits with code 75."""

import argparse
import contextlib
import dataclasses
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import history
import plan
from plan import Stage

SKIPPED, RETRYABLE = 3, 75
ATTEMPTS_MAX = 3
# Leaves two of the 75 minutes for stopping the last stage.
BUDGET_SECONDS = 73 * 60
# The tier `always` may exceed the budget. It fails at this time, so that the run reports before a limit of 90 minutes.
DEADLINE_SECONDS = 88 * 60
# The part of the budget that the tier `always` should leave to the rotation.
ROTATION_SECONDS = 20 * 60
# A stage is hung after this multiple of its expected time, plus --slack.
LIMIT_FACTOR = 4
# Between SIGTERM and SIGKILL, for a script to remove its containers and processes.
CLEAN_UP_SECONDS = 45
# A crash or a wrong result often causes a timeout later. With these in its output, a stage is not retried.
NEVER_RETRIED = re.compile(r"panicked at|\bBROKEN\b")


@dataclasses.dataclass
class Report:
    passed: list[str] = dataclasses.field(default_factory=list)
    failed: list[str] = dataclasses.field(default_factory=list)
    retried: list[str] = dataclasses.field(default_factory=list)
    skipped: list[str] = dataclasses.field(default_factory=list)
    out_of_time: list[str] = dataclasses.field(default_factory=list)
    not_reached: list[str] = dataclasses.field(default_factory=list)
    warnings: list[str] = dataclasses.field(default_factory=list)

    def note_output(self, stage: Stage, output: str) -> None:
        """Records what a stage says that it skipped or retried by itself."""
        for word, entries in (("SKIPPED", self.skipped), ("RETRIED", self.retried)):
            for detail in re.findall(rf"\b{word}\b:? *(.*)", output):
                entry = f"{stage.name} ({detail[:100].strip() or 'a part'})"
                if entry not in entries:
                    entries.append(entry)

    def last_line(self, seconds: float) -> str:
        groups = {
            "failed": self.failed,
            "WARNING": self.warnings,
            "retried": self.retried or ["none"],
            "skipped": self.skipped or ["none"],
            "did not fit": self.out_of_time or ["none"],
            "not reached": self.not_reached,
            "passed": self.passed,
        }
        details = "; ".join(f"{title}: {', '.join(entries)}" for title, entries in groups.items() if entries)
        return f"ci: {'FAILED' if self.failed else 'PASSED'} in {seconds:.0f} s; {details}"


@contextlib.contextmanager
def process_group(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command, and at the end stops whatever is left of its process group."""
    # A file and not a pipe, which a leftover process could hold open.
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            deadline = time.monotonic() + (CLEAN_UP_SECONDS if process.poll() is None else 0)
            os.killpg(process.pid, signal.SIGTERM)
            while time.monotonic() < deadline and group_is_running(process.pid):
                time.sleep(0.1)
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def group_is_running(group: int) -> bool:
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError, ValueError):
            state, _, process_group_id = stat.read_text().rpartition(")")[2].split()[:3]
            if int(process_group_id) == group and state != "Z":
                return True
    return False


def commit_of(binary: Path) -> str:
    try:
        version = subprocess.check_output([binary.resolve(), "--version"], text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"ci: --binary: {error}")
    found = re.search(r"\(commit (\w+)", version)
    return found[1] if found else "unknown"


class Runner:
    def __init__(self, options: argparse.Namespace, logs: Path, commit: str, stages: list[Stage]) -> None:
        self.options, self.logs, self.commit, self.stages = options, logs, commit, stages
        self.binary_commit = commit_of(options.binary) if options.binary else None
        self.report = Report()
        self.passed: set[str] = set()
        self.started_at = time.monotonic()
        self.estimated_seconds = self.measured_seconds = 0.0

    def elapsed(self) -> float:
        return time.monotonic() - self.started_at

    def scaled(self, seconds: float) -> float:
        """Scales an estimate by how much slower than estimated the run has been so far."""
        slowdown = self.measured_seconds / self.estimated_seconds if self.estimated_seconds else 1
        return seconds * min(max(slowdown, 1), 3)

    def remaining_seconds(self, stage: Stage) -> float:
        """Returns how much of the run's time a stage may use."""
        if stage.is_optional:
            return float(self.options.budget - self.elapsed() - self.scaled(plan.reserved_after(stage, self.stages)))
        return float(self.options.deadline - self.elapsed()) if stage.reason == "always" else math.inf

    def limit_seconds(self, stage: Stage) -> float:
        # FULL=1 runs longer forms of the tests, and a named stage may have to build what it needs.
        factor = LIMIT_FACTOR * (4 if stage.reason in ("full", "named") else 1)
        return float(factor * self.scaled(stage.seconds) + self.options.slack)

    def shell(self, command: str) -> list[str]:
        prelude = f"source {self.options.prelude}\n" if self.options.prelude else ""
        return ["bash", "-euo", "pipefail", "-c", prelude + command]

    def execute(self, stage: Stage, attempt: int, seconds: float) -> tuple[int | None, str]:
        """Runs a stage once and shows its output. The exit code is None if time ran out."""
        log = self.logs / f"{stage.name}.{attempt}.log"
        deadline = time.monotonic() + seconds
        with process_group(self.shell(stage.command), log) as process, log.open("rb") as output:
            while True:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(0.2)
                code = process.returncode
                sys.stdout.buffer.write(output.read())
                sys.stdout.flush()
                if code is not None or time.monotonic() >= deadline:
                    return code, log.read_text(errors="replace")

    def run_stage(self, stage: Stage) -> str:
        """Runs a stage until it has a result, records that, and returns it in words."""
        for attempt in range(1, ATTEMPTS_MAX + 1):
            limit, started_at = self.limit_seconds(stage), time.monotonic()
            remaining = self.remaining_seconds(stage)
            code, output = self.execute(stage, attempt, min(limit, remaining))
            seconds = time.monotonic() - started_at
            is_broken = NEVER_RETRIED.search(output)
            if code == 0:
                self.estimated_seconds += stage.seconds
                self.measured_seconds += seconds
                self.report.note_output(stage, output)
                self.report.passed.append(f"{stage.name} {seconds:.0f}s")
                self.passed.add(stage.name)
                self.record(stage, "passed")
                return f"ok ({seconds:.0f} s)"
            # 3 is also the exit code of `almadia` for an unreachable cluster, which `set -e` passes on.
            if code == SKIPPED and not is_broken and "SKIPPED" in "".join(output.splitlines()[-3:]):
                self.report.skipped.append(stage.name)
                self.record(stage, "skipped")
                return "skipped"
            if code is None and remaining < limit and stage.is_optional and not is_broken:
                self.postpone(stage, f" (stopped after {seconds:.0f}s)")
                return "stopped, because the run's time is up"
            if code != RETRYABLE or is_broken or attempt == ATTEMPTS_MAX:
                break
            self.report.retried.append(f"{stage.name} (attempt {attempt})")
            print(f"=== {stage.name}: attempt {attempt} missed a deadline or failed to set up; retrying", flush=True)
        cause = f"stopped after {seconds:.0f} s" if code is None else f"exit code {code}"
        self.report.failed.append(f"{stage.name} ({cause}, attempt {attempt})")
        return f"FAILED ({cause})"

    def record(self, stage: Stage, result: str) -> None:
        if stage.tier != "always":
            history.record(stage.name, self.commit, result, self.binary_commit)

    def warn(self, text: str) -> None:
        self.report.warnings.append(text)
        print(f"=== WARNING: {text}", flush=True)

    def postpone(self, stage: Stage, detail: str = "") -> None:
        self.report.out_of_time.append(stage.name + detail)
        if stage.is_due:
            self.warn(f"{stage.name} missed its turn")

    def run(self, background: contextlib.ExitStack) -> None:
        first_rotating = next((stage for stage in self.stages if stage.is_optional), None)
        for stage in self.stages:
            if stage is first_rotating and (left := self.options.budget - self.elapsed()) < ROTATION_SECONDS:
                self.warn(f"the rotation got {max(left, 0):.0f} s instead of {ROTATION_SECONDS} s")
            if self.report.failed and not self.options.keep_going:
                self.report.not_reached.append(stage.name)
            elif stage.tier == "background" and stage.reason != "named":
                command = ["nice", "-n", "19", *self.shell(stage.command)]
                background.enter_context(process_group(command, self.logs / f"{stage.name}.log"))
            elif not stage.is_ready(self.passed):
                self.postpone(stage, " (lacks its prerequisite)")
            elif stage.is_optional and self.scaled(stage.seconds) > self.remaining_seconds(stage):
                self.postpone(stage)
            else:
                print(f"=== {stage.name} [{stage.reason}, at {self.elapsed():.0f} s]: {stage.command}", flush=True)
                try:
                    print(f"=== {stage.name}: {self.run_stage(stage)}", flush=True)
                except KeyboardInterrupt:
                    self.report.failed.append(f"{stage.name} (interrupted)")
                    self.options.keep_going = False


def print_plan(stages: list[Stage], budget: float) -> None:
    total = 0
    planned: set[str] = set()
    for stage in stages:
        fits = not stage.is_optional or total + stage.seconds + plan.reserved_after(stage, stages) <= budget
        if fits := fits and stage.is_ready(planned):
            total += stage.seconds
            planned.add(stage.name)
        reason = stage.reason + (", due" if stage.is_due else "")
        print(f"{stage.name:<26} {reason:<13} {stage.seconds:>6} s  {stage.command if fits else '(does not fit)'}")
    print(f"ci: an estimated {total} s")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/run", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="STAGE", help="run only these stages")
    parser.add_argument("--plan", action="store_true", help="print the stages in order, and run nothing")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure")
    parser.add_argument("--binary", type=Path, metavar="FILE", help="test this release build instead of building one")
    parser.add_argument("--no-prerequisites", action="store_true", help="use what an earlier run has built")
    parser.add_argument("--budget", type=float, default=BUDGET_SECONDS, metavar="SECONDS", help="default: %(default)s")
    parser.add_argument("--deadline", type=float, default=DEADLINE_SECONDS, metavar="SECONDS", help="for fixed stages")
    parser.add_argument("--save-history", action="store_true", help=f"update {history.COMMITTED}, and run nothing")
    parser.add_argument("--slack", type=float, default=300, metavar="SECONDS", help="added to each stage's time limit")
    # .ci/run sets these.
    parser.add_argument("--table", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--prelude", help=argparse.SUPPRESS)
    return parser.parse_intermixed_args()


def select_stages(options: argparse.Namespace, table: list[Stage], commit: str) -> list[Stage]:
    if options.names:
        return plan.select_named(table, options.names)
    if os.environ.get("FULL") == "1":
        return plan.select_all(table)
    if not history.LOCAL.exists():
        print(f"ci: this machine has no record of earlier runs; the rotation continues from {history.COMMITTED}")
    return plan.select_by_tier(table, commit, history.load())


def main() -> int:
    options = parse_options()
    table = plan.parse_table(options.table.read_text())
    if options.save_history:
        history.save([stage.name for stage in table])
        print(f"ci: updated {history.COMMITTED}; commit that file")
        return 0
    commit = plan.git("rev-parse", "HEAD") or "unknown"
    seed = os.environ.setdefault("CI_SEED", str(plan.digest(commit)))
    print(f"ci: commit {commit}, CI_SEED={seed}")
    if options.binary:
        os.environ["ALMADIA"] = str(options.binary.resolve())
        table = plan.without_stage(table, "release")
    if options.no_prerequisites:
        table = [dataclasses.replace(stage, prerequisite=None) for stage in table]
    stages = plan.with_prerequisites(select_stages(options, table, commit))
    if options.plan:
        print_plan(stages, options.budget)
        return 0

    artefacts = Path(os.environ.get("ALMADIA_ARTEFACTS", "artefacts")).resolve()
    os.environ["ALMADIA_ARTEFACTS"] = str(artefacts)
    # Files of an earlier run would be taken for this one's.
    for directory in ("logs", "console", "robustness"):
        shutil.rmtree(artefacts / directory, ignore_errors=True)
    (artefacts / "logs").mkdir(parents=True)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    runner = Runner(options, artefacts / "logs", commit, stages)
    with contextlib.ExitStack() as background:
        runner.run(background)
    print(f"ci: logs and screenshots are in {artefacts}")
    print(runner.report.last_line(runner.elapsed()))
    return 1 if runner.report.failed else 0


if __name__ == "__main__":
    sys.exit(main())
