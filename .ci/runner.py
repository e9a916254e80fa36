"""Runs the stages of .ci/run within a time budget, and retries only a stage that exits with code 75."""

import argparse
import contextlib
import dataclasses
import fcntl
import hashlib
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
import product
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
# The last is a line of pytest, which continues after a failure and may be stopped before it can exit.
NEVER_RETRIED = re.compile(r"panicked at|\bBROKEN\b|\.py::.* FAILED +\[")
# The end of the run repeats the last of these lines from each failed stage, for a reader who gets only that end.
FAILURE_LINE = re.compile(r"^.*\b(?:FAILED|RETRYABLE)\b.*", re.MULTILINE)
FAILURE_LINES_MAX, FAILURE_CHARACTERS_MAX = 8, 600
# The stages that build the two binaries. A later stage without a prerequisite is assumed to test the debug build.
DEBUG_BUILD, RELEASE_BUILD = "demo", "release"


@dataclasses.dataclass
class Report:
    passed: list[str] = dataclasses.field(default_factory=list)
    failed: list[str] = dataclasses.field(default_factory=list)
    retried: list[str] = dataclasses.field(default_factory=list)
    skipped: list[str] = dataclasses.field(default_factory=list)
    out_of_time: list[str] = dataclasses.field(default_factory=list)
    not_reached: list[str] = dataclasses.field(default_factory=list)
    failure_lines: list[str] = dataclasses.field(default_factory=list)
    warnings: list[str] = dataclasses.field(default_factory=list)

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


def notes(word: str, output: str) -> list[str]:
    """Returns what a stage says that it has SKIPPED or RETRIED by itself."""
    details = re.findall(rf"\b{word}\b:? *(.*)", output)
    return list(dict.fromkeys(" ".join(detail[:100].split()) or "a part" for detail in details))


class Runner:
    def __init__(self, options: argparse.Namespace, logs: Path, commit: str, table: list[Stage]) -> None:
        self.options, self.logs, self.commit, self.table = options, logs, commit, table
        self.product = product.fingerprint()
        try:
            self.binary_commit = product.commit_of(binary) if (binary := os.environ.get("ALMADIA")) else None
        except (OSError, subprocess.CalledProcessError) as error:
            sys.exit(f"ci: cannot run the binary of --binary or ALMADIA: {error}")
        self.report = Report()
        self.results: dict[str, str] = {}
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
            return float(self.options.budget - self.elapsed())
        return float(self.options.deadline - self.elapsed()) if stage.reason == "always" else math.inf

    def limit_seconds(self, stage: Stage) -> float:
        # FULL=1 runs longer forms of the tests, and a named stage may have to build what it needs.
        factor = LIMIT_FACTOR * (4 if stage.reason in ("full", "named") else 1)
        return float(factor * self.scaled(stage.seconds) + self.options.slack)

    def shell(self, stage: Stage) -> list[str]:
        prelude = f"source {self.options.prelude}\n" if self.options.prelude else ""
        # The long forms of the tier `always` are stages of the tier `full`, so a full run would repeat them.
        short_form = "FULL=0\n" if (stage.tier, stage.reason) == ("always", "full") else ""
        return ["bash", "-euo", "pipefail", "-c", short_form + prelude + stage.command]

    def execute(self, stage: Stage, attempt: int, seconds: float) -> tuple[int | None, str]:
        """Runs a stage once and shows its output. The exit code is None if time ran out."""
        log = self.logs / f"{stage.name}.{attempt}.log"
        deadline = time.monotonic() + seconds
        with process_group(self.shell(stage), log) as process, log.open("rb") as output:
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
                parts = notes("SKIPPED", output)
                self.report.skipped += [f"{stage.name} ({part})" for part in parts]
                self.report.retried += [f"{stage.name} ({part})" for part in notes("RETRIED", output)]
                self.report.passed.append(f"{stage.name} {seconds:.0f}s")
                self.record(stage, "partial" if parts else "passed", *(f"skipped={part}" for part in parts))
                return f"ok ({seconds:.0f} s)"
            # 3 is also the exit code of `almadia` for an unreachable cluster, which `set -e` passes on.
            if code == SKIPPED and not is_broken and "SKIPPED" in "".join(output.splitlines()[-3:]):
                self.report.skipped.append(stage.name)
                self.record(stage, "skipped")
                return "skipped"
            if code is None and remaining < limit and not is_broken:
                entries = self.report.out_of_time if stage.is_optional else self.report.failed
                entries.append(f"{stage.name} (stopped after {seconds:.0f} s)")
                self.results[stage.name] = "stopped"
                return "stopped, because the run's time is up"
            if code != RETRYABLE or is_broken or attempt == ATTEMPTS_MAX:
                break
            self.report.retried.append(f"{stage.name} (attempt {attempt})")
            print(f"=== {stage.name}: attempt {attempt} missed a deadline or failed to set up; retrying", flush=True)
        cause = f"stopped after {seconds:.0f} s" if code is None else f"exit code {code}"
        self.report.failed.append(f"{stage.name} ({cause}, attempt {attempt})")
        for line in FAILURE_LINE.findall(output)[-FAILURE_LINES_MAX:]:
            self.report.failure_lines.append(f"ci: {stage.name}: {line[:FAILURE_CHARACTERS_MAX]}")
        self.record(stage, "failed")
        return f"FAILED ({cause})"

    def has_passed(self, name: str) -> bool:
        return self.results.get(name) in ("passed", "partial")

    def doubt(self, stage: Stage) -> str | None:
        """Returns why a stage may test something else than the product code of the working tree."""
        names = [other.name for other in self.table]
        build = stage.prerequisite.name if stage.prerequisite else DEBUG_BUILD
        if product.fingerprint() != self.product:
            return "the product code changed during the run"
        if self.binary_commit and product.fingerprint(self.binary_commit) != self.product:
            return f"the binary's commit {self.binary_commit} has other product code or is not in this clone"
        is_supplied = self.binary_commit and build in (DEBUG_BUILD, RELEASE_BUILD)
        needs_build = stage.name != RELEASE_BUILD and build in names[: names.index(stage.name)]
        if needs_build and not is_supplied and not self.has_passed(build):
            return f"the stage {build} did not build it in the same run"
        return None

    def record(self, stage: Stage, result: str, *details: str) -> None:
        self.results[stage.name] = result
        doubt = self.doubt(stage)
        settings = {"binary": self.binary_commit} | {name: os.environ.get(name) for name in history.RECORDED_VARIABLES}
        # The product comes last, so that an incomplete line proves nothing.
        settings |= {"because": doubt, "product": product.UNKNOWN if doubt else self.product}
        conditions = [*details, *(f"{name}={value}" for name, value in settings.items() if value)]
        history.append(self.options.history, stage.name, self.commit, result, conditions)

    def warn(self, text: str) -> None:
        self.report.warnings.append(text)
        print(f"=== WARNING: {text}", flush=True)

    def end_turn(self, stage: Stage) -> None:
        """Moves a stage and its dependents to the end of the rotation, which they would otherwise block for ever."""
        self.warn(f"{stage.name} needs more time than the rotation got, so run it by name")
        for other in self.table:
            if other.tier == "rotating" and stage.name in [step.name for step in other.steps(())]:
                history.append(self.options.history, other.name, self.commit, "stopped", [])

    def run(self, stages: list[Stage], provided: set[str], background: contextlib.ExitStack) -> None:
        first = plan.first_in_rotation(stages)
        for stage in stages:
            if not (steps := stage.steps({*self.results, *provided})):
                continue
            left = self.remaining_seconds(stage)
            if stage is first and left < ROTATION_SECONDS:
                self.warn(f"the rotation got {max(left, 0):.0f} s instead of {ROTATION_SECONDS} s")
            if self.report.failed and not self.options.keep_going:
                self.report.not_reached.append(stage.name)
            elif stage.tier == "background" and stage.reason != "named":
                command = ["nice", "-n", "19", *self.shell(stage)]
                background.enter_context(process_group(command, self.logs / f"{stage.name}.log"))
            elif stage.is_optional and left <= (0 if stage is first else self.scaled(plan.seconds(steps))):
                self.report.out_of_time.append(stage.name)
            else:
                for step in steps:
                    self.run_step(step, provided)
                    if stage is first and self.results.get(step.name) == "stopped":
                        self.end_turn(step)

    def run_step(self, stage: Stage, provided: set[str]) -> None:
        if (required := stage.prerequisite) and required.name not in provided and not self.has_passed(required.name):
            self.report.not_reached.append(f"{stage.name} (lacks its prerequisite)")
            return
        print(f"=== {stage.name} [{stage.reason}, at {self.elapsed():.0f} s]: {stage.command}", flush=True)
        try:
            if stage.tier == "full" and (doubt := self.doubt(stage)):
                print(f"=== {stage.name} will not count for a release, because {doubt}", flush=True)
            print(f"=== {stage.name}: {self.run_stage(stage)}", flush=True)
        except KeyboardInterrupt:
            self.report.failed.append(f"{stage.name} (interrupted)")
            self.options.keep_going = False


def print_plan(stages: list[Stage], provided: set[str], budget: float) -> None:
    total, done, first = 0, set(provided), plan.first_in_rotation(stages)
    for stage in stages:
        steps = stage.steps(done)
        if fits := not stage.is_optional or total + (0 if stage is first else plan.seconds(steps)) < budget:
            total += plan.seconds(steps)
            done.update(step.name for step in steps)
        for step in steps if fits else steps[-1:]:
            print(f"{step.name:<26} {step.reason:<8} {step.seconds:>6} s  {step.command if fits else '(does not fit)'}")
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
    parser.add_argument("--history", type=Path, default=os.devnull, metavar="FILE", help="this machine's records")
    parser.add_argument("--release-check", action="store_true", help="fail unless all stages have passed on this code")
    parser.add_argument("--allow-skip", action="append", default=[], metavar="PART", help="for --release-check")
    parser.add_argument("--slack", type=float, default=300, metavar="SECONDS", help="added to each stage's time limit")
    # .ci/run sets these.
    parser.add_argument("--table", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--prelude", help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    if options.release_check and (options.names or options.binary or "" in options.allow_skip):
        parser.error("--release-check covers every stage on the working tree, and --allow-skip must name a part")
    return options


def select_stages(options: argparse.Namespace, table: list[Stage]) -> list[Stage]:
    if options.names:
        return plan.select_named(table, options.names)
    if os.environ.get("FULL") == "1":
        return plan.select_all(table)
    if not options.history.exists():
        print(f"ci: this machine has no record of earlier runs; the rotation continues from {history.COMMITTED}")
    return plan.select_by_tier(table, history.load(options.history, history.TURNS))


def claim_artefacts() -> Path:
    """Locks the directory for logs until this process exits, and removes what an earlier run has left there."""
    artefacts = Path(os.environ.get("ALMADIA_ARTEFACTS", "artefacts")).resolve()
    os.environ["ALMADIA_ARTEFACTS"] = str(artefacts)
    artefacts.mkdir(parents=True, exist_ok=True)
    try:
        fcntl.flock(os.open(artefacts, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"ci: another run is using {artefacts}: wait for it, or set ALMADIA_ARTEFACTS to another directory")
    for directory in ("logs", "console", "robustness"):
        shutil.rmtree(artefacts / directory, ignore_errors=True)
    (artefacts / "logs").mkdir()
    return artefacts


def main() -> int:
    options = parse_options()
    table = plan.parse_table(options.table.read_text())
    names = [stage.name for stage in table if stage.tier != "background"]
    if options.release_check:
        return 0 if history.check_release(options.history, names, product.fingerprint(), options.allow_skip) else 1
    if options.save_history:
        history.save(options.history, names)
        print(f"ci: updated {history.COMMITTED}; commit that file")
        return 0
    commit = product.head()
    seed = os.environ.setdefault("CI_SEED", str(int.from_bytes(hashlib.sha256(commit.encode()).digest()[:4])))
    print(f"ci: commit {commit}, CI_SEED={seed}")
    stages = select_stages(options, table)
    if options.binary:
        if RELEASE_BUILD in options.names:
            sys.exit(f"ci: --binary replaces the stage {RELEASE_BUILD}")
        os.environ["ALMADIA"] = str(options.binary.resolve())
        stages = [stage for stage in stages if stage.name != RELEASE_BUILD]
    # The prerequisites that this run takes as given.
    provided = {RELEASE_BUILD} if options.binary else set()
    if options.no_prerequisites:
        provided = set(names) - {stage.name for stage in stages}
    if options.plan:
        print_plan(stages, provided, options.budget)
        return 0

    artefacts = claim_artefacts()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)

    runner = Runner(options, artefacts / "logs", commit, table)
    with contextlib.ExitStack() as background:
        runner.run(stages, provided, background)
    print(f"ci: logs and screenshots are in {artefacts}")
    print(*runner.report.failure_lines, runner.report.last_line(runner.elapsed()), sep="\n")
    return 1 if runner.report.failed else 0


if __name__ == "__main__":
    sys.exit(main())
