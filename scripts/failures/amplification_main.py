"""Runs generated histories of amplifying writes, and checks memory, restarts, durability and recovery."""

import argparse
import dataclasses
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.binary import default_to_release

default_to_release()
from amplification_plan import draw_fill, draw_history
from amplification_run import HistoryRun

from lib.outcome import RETRYABLE, fail, make_timeouts_retryable, retryable, skip

# The end of a worker ends its members and removes its mounts.
UNSHARE = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
UNSHARE += ["--map-root-user"] if os.geteuid() else []


def seed_range(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1) or fail(f"the range {text} contains no seed")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="amplification.sh", description=__doc__)
    parser.add_argument("seeds", type=seed_range, nargs="*", default=[range(1, 53)], help="N or N-M (default: 1-52)")
    parser.add_argument("--fills", action="store_true", help="only fill one member's volume, then delete and compact")
    parser.add_argument("--budget", type=int, metavar="MIB", help="use this memory budget in every history")
    parser.add_argument("--plan", action="store_true", help="print the histories without running them")
    parser.add_argument("--verbose", action="store_true", help="print the steps of histories that pass, too")
    parser.add_argument("--worker", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def require_mounts() -> None:
    with tempfile.TemporaryDirectory() as directory:
        done = subprocess.run([*UNSHARE, "mount", "-t", "tmpfs", "tmpfs", directory], capture_output=True, text=True)
    if done.returncode:
        skip(f"NO HISTORY WAS RUN: mounting a tmpfs needs root or user namespaces: {done.stderr.strip()}")


def run_worker(seed: int, options: argparse.Namespace) -> int:
    """Runs one history in namespaces of its own, and returns the exit code. Keeps the logs of a failure."""
    with tempfile.TemporaryDirectory() as directory:
        command = [*UNSHARE, sys.executable, "-B", __file__, str(seed), f"--worker={directory}"]
        command += ["--fills"] if options.fills else []
        command += [f"--budget={options.budget}"] if options.budget else []
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        lines = done.stdout.splitlines()
        for line in lines if done.returncode or options.verbose else lines[-1:]:
            print(f"  {line}")
        if done.returncode:
            kept = Path(os.environ.get("ALMADIA_ARTEFACTS") or tempfile.mkdtemp()) / f"amplification-{seed}"
            kept.mkdir(parents=True, exist_ok=True)
            for log in Path(directory).glob("*.log"):
                shutil.copy(log, kept)
            print(f"  the members' logs are in {kept}")
    return done.returncode


def main() -> None:
    options = parse_options()
    plans = [(draw_fill if options.fills else draw_history)(seed) for seeds in options.seeds for seed in seeds]
    plans = [dataclasses.replace(plan, budget_mib=options.budget or plan.budget_mib) for plan in plans]
    if options.plan:
        print(*(f"{plan}\n  {' '.join(plan.steps)}" for plan in plans), sep="\n")
        return
    if options.worker:
        make_timeouts_retryable()
        with HistoryRun(plans[0], options.worker.resolve()) as history:
            history.run()
        return
    require_mounts()
    codes = {}
    for plan in plans:
        print(plan, flush=True)
        codes[plan.seed] = run_worker(plan.seed, options)
    if failed := [seed for seed, code in codes.items() if code not in (0, RETRYABLE)]:
        fail(f"{len(failed)} of {len(codes)} histories: seeds {failed}")
    if late := [seed for seed, code in codes.items() if code]:
        retryable(f"seeds {late} missed a deadline")
    print(f"{len(codes)} histories passed")


if __name__ == "__main__":
    main()
