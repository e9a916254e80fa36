"""Records workloads on real file systems, and checks the states that a power loss can leave."""

import argparse
import collections
import contextlib
import io
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))
from lib.binary import default_to_release

default_to_release()
import command_workloads as commands
import member_workloads as members
from disk import CrashState, crash_states, distinct
from machine import FILE_SYSTEMS, Machine, Tree, boot, empty_volume, write_tree
from workload import Workload

from lib.outcome import Outcome, fail, is_timeout, retryable

WORKLOADS: dict[str, type[Workload]] = {
    "first-start": members.FirstStart,
    "checkpoints": members.Checkpoints,
    "garbage-collection": members.GarbageCollection,
    "wal-recycling": members.WalRecycling,
    "snapshot-installation": members.SnapshotInstallation,
    "snapshot-restore": commands.SnapshotRestore,
    "backup-restore": commands.BackupRestore,
    "etcd-import": commands.EtcdImport,
    "archive": commands.Archive,
    "failed-sync": members.FailedSync,
    "failed-buffered-sync": members.FailedBufferedSync,
    "etcd-control": members.EtcdControl,
    "planted-wal": members.PlantedWalBug,
    "planted-segment": members.PlantedSegmentBug,
}
LOST_WRITE = "acknowledged writes are missing"
# What the report of a planted bug must contain.
SYMPTOMS = {"planted-wal": LOST_WRITE, "planted-segment": ".seg"}
SHORT_STATES = 4


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workloads", nargs="*", metavar="WORKLOAD", help=f"default: all of {', '.join(WORKLOADS)}")
    parser.add_argument("--file-system", action="append", choices=FILE_SYSTEMS, help="may be repeated; default: all")
    parser.add_argument("--states", type=int, help="check a sample of this size from each recording; default: all")
    parser.add_argument("--short", action="store_true", help=f"one file system and {SHORT_STATES} states per workload")
    parser.add_argument("--seed", type=int, default=1, help="selects values, lost writes and samples")
    arguments = parser.parse_args()
    if unknown := set(arguments.workloads) - set(WORKLOADS):
        parser.error(f"no workload is named {', '.join(sorted(unknown))}")
    if arguments.states is not None and arguments.states < 1:
        parser.error("--states must be at least 1")
    return arguments


def violations(
    workload: Workload, states: list[CrashState], counts: collections.Counter[str]
) -> Iterator[tuple[CrashState, Tree, str]]:
    # Many states recover to the same files, which are checked once.
    revisions: dict[int, int] = {}
    for state in states:
        counts.update(["states", state.name.partition("-")[0]])
        acknowledged = workload.history.acknowledged(state.position)
        files: Tree = frozenset()
        try:
            with contextlib.redirect_stderr(io.StringIO()):
                files = workload.machine.recover(workload.file_system, state.blocks)
                if (key := hash((files, acknowledged > 0))) not in revisions:
                    counts["starts"] += 1
                    revisions[key] = workload.check(files, acknowledged > 0)
            if revisions[key] < acknowledged:
                yield state, files, f"{LOST_WRITE}: recovered revision {revisions[key]} of {acknowledged}"
        except OSError as error:
            if is_timeout(error):
                retryable(f"a request to the restarted member timed out at {state.name}: {error}")
            yield state, files, f"{error}\n{workload.member.log_tail()}"
        except Outcome as outcome:
            # A start that hangs is a violation too. A retry would record other states, and hide it.
            problem = outcome.message.split(": ", 2)[2]
            if "address already in use" in problem.lower():
                retryable(problem)
            yield state, files, problem


def run(machine: Machine, name: str, file_system: str, seed: int, limit: int | None) -> collections.Counter[str]:
    rng, started_at = random.Random(f"{seed} {name} {file_system}"), time.monotonic()
    counts: collections.Counter[str] = collections.Counter()
    with contextlib.ExitStack() as stack:
        workload = WORKLOADS[name](machine, file_system, rng, stack)
        machine.disk.load(empty_volume(file_system))
        workload.record()
        epochs = machine.disk.take_epochs()
        states = distinct(crash_states(empty_volume(file_system), epochs, workload.start_position, rng))
        title = f"{name} on {file_system}"
        print(f"{title}: recorded {len(states)} states in {time.monotonic() - started_at:.0f} s", flush=True)
        if symptom := SYMPTOMS.get(name):
            for state, _, problem in violations(workload, states[::-1], counts):
                if symptom in problem:
                    line = next(line for line in problem.splitlines() if symptom in line)
                    print(f"{title}: found the bug at {state.name}: {line}", flush=True)
                    return counts
            fail(f"{title}: no state revealed the planted bug")
        if limit and limit < len(states):
            states = [states[index] for index in sorted(rng.sample(range(len(states)), limit))]
        for state, files, problem in violations(workload, states, counts):
            counts["violations"] += 1
            print(f"{title}: VIOLATION at {state.name}: {problem}", flush=True)
            if counts["violations"] == 1 and (artefacts := os.environ.get("ALMADIA_ARTEFACTS")):
                write_tree(files, Path(artefacts, f"power-loss-{name}-{file_system}-{state.name}"))
    print(f"{title}: {summary(counts)}; {time.monotonic() - started_at:.0f} s", flush=True)
    return counts


def summary(counts: collections.Counter[str]) -> str:
    text = "{states} states ({flush} at a flush, {dropped} dropped, {torn} torn), {starts} starts"
    return f"{text.format_map(counts)}, {counts['violations']} violations"


def main() -> None:
    arguments = parse_arguments()
    file_systems = arguments.file_system or list(FILE_SYSTEMS)
    limit = arguments.states or (SHORT_STATES if arguments.short else None)
    totals: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
    try:
        with (
            tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp")) as scratch,
            boot(Path(scratch), os.environ["ALMADIA_ETCD_BIN"]) as machine,
        ):
            for turn, name in enumerate(arguments.workloads or WORKLOADS, arguments.seed):
                for file_system in [file_systems[turn % len(file_systems)]] if arguments.short else file_systems:
                    counts = run(machine, name, file_system, arguments.seed, limit)
                    if name not in SYMPTOMS:
                        totals["etcd" if name == "etcd-control" else "Almadia"] += counts
    finally:
        for system, counts in totals.items():
            print(f"{system}: {summary(counts)}")
        # A later timeout must not make a run with a violation retryable.
        if any(counts["violations"] for counts in totals.values()):
            fail(f"some crash states violate the guarantees (seed {arguments.seed})")


if __name__ == "__main__":
    main()
