"""Runs each scenario in namespaces of its own, and fails if a step of the manual did not run. Called by run.sh."""

import argparse
import importlib
import os
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import SCENARIOS, Lab
from pages import ROOT, read_steps

from lib.binary import require_binary
from lib.member import ALMADIA
from lib.outcome import RETRYABLE, fail, make_timeouts_retryable, retryable

# The network has no route to the outside, and all its processes end with the scenario or with this script.
UNSHARE = ["setpriv", "--pdeathsig=KILL", "unshare", "--map-root-user", "--net", "--pid", "--kill-child"]
# Scenarios mostly wait for elections and shutdowns, so this can exceed the number of cores. Further ones are queued.
PARALLEL_SCENARIOS_MAX = 4


def main() -> None:
    for module in sorted(Path(__file__).parent.glob("page_*.py")):
        importlib.import_module(module.stem)
    parser = argparse.ArgumentParser(prog="run.sh", epilog=f"scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("names", nargs="*", metavar="PAGE[/SCENARIO]", help="default: all")
    parser.add_argument("--old", default=ALMADIA, help="the binary to upgrade from (default: ALMADIA)")
    parser.add_argument("--docs", type=Path, default=ROOT / "docs", help="the directory of the manual")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of scenarios that pass")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.names) - {*SCENARIOS, *map(page_of, SCENARIOS)}:
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    if options.inside:
        run_inside(options)
    else:
        run_all(options)


def page_of(name: str) -> str:
    return re.split("[/:]", name)[0]


def run_all(options: argparse.Namespace) -> None:
    steps = read_steps(options.docs)
    names = [name for name in SCENARIOS if not options.names or {name, page_of(name)} & set(options.names)]
    with ThreadPoolExecutor(PARALLEL_SCENARIOS_MAX) as pool:
        results = list(pool.map(lambda name: launch(name, options), names))
    if failed := {name: done.returncode for name, done in zip(names, results, strict=True) if done.returncode}:
        # A report that keeps only the end of the output must still have the causes.
        for name, done in zip(names, results, strict=True):
            for cause in re.findall(r"^(?:main\.py|[\w.]+Error): .*", done.stdout, re.MULTILINE):
                print(f"{name}: {cause}", flush=True)
        (retryable if set(failed.values()) == {RETRYABLE} else fail)(", ".join(failed))

    executed = {name for done in results for name in re.findall(r"^# step (\S+)", done.stdout, re.MULTILINE)}
    required = {name for name in steps if not options.names or page_of(name) in options.names}
    if missed := sorted(required - executed):
        fail("no scenario runs " + ", ".join(f"{name} ({steps[name].location})" for name in missed))
    print(f"procedures: ok: {len(executed)} steps in {len(names)} scenarios")


def launch(name: str, options: argparse.Namespace) -> subprocess.CompletedProcess[str]:
    started_at = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        command = [*UNSHARE, "--mount-proc", sys.executable, "-u", __file__, name]
        command += [f"--inside={directory}", f"--old={options.old}", f"--docs={options.docs}"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    transcript = done.stdout if done.returncode or options.verbose else ""
    verdict = "FAILED" if done.returncode else "ok"
    print(f"{transcript}{verdict}: {name} ({time.monotonic() - started_at:.0f} s)", flush=True)
    return done


def run_inside(options: argparse.Namespace) -> None:
    assert os.getpid() == 1, "a scenario changes mounts and the network, so it needs its own namespaces"
    make_timeouts_retryable()
    steps, new_binary, old_binary = read_steps(options.docs), require_binary(ALMADIA), require_binary(options.old)
    # In memory, because a member reports itself as unhealthy while other programs stall its disk.
    subprocess.run(["mount", "-n", "-t", "tmpfs", "tmpfs", options.inside], check=True)
    os.chdir(options.inside)
    lab = Lab(steps, new_binary, old_binary)
    try:
        SCENARIOS[options.names[0]](lab)
    except BaseException:
        for machine in lab.machines:
            if machine.log.exists():
                print(f"--- end of the log on {machine.name}", *machine.log.read_text().splitlines()[-15:], sep="\n")
        raise


if __name__ == "__main__":
    main()
