"""Injects faults into Almadia and etcd, and prints what their clients saw as a Markdown table."""

import argparse
import concurrent.futures
import fnmatch
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.binary import default_to_release

default_to_release()
from report import Comparison, Result, table
from scenario import Measurement, Scenario
from worker import SCENARIOS

from lib.member import ALMADIA
from lib.outcome import FAILED, RETRYABLE, fail, retryable, skip

HERE = Path(__file__).resolve().parent
# One scenario for each mechanism that only real processes show, with goals that a busy machine still meets.
SHORT = [
    "slow-sync-kill-1000ms",
    "slow-sync-all-1500ms",
    "round-trip-300ms",
    "leader-disk-full",
    "leader-isolated",
    "leader-disk-hangs",
    "sync-fails",
    "cloned-member",
    "rolling-replacement",
    "clean-stops",
    "slow-reader",
    "watched-delete",
]
RUN_SECONDS_MAX = 400
# The end of a worker ends its members and removes its mounts and devices.
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
UNSHARE += ["--map-root-user"] if os.geteuid() else []


def parse_options() -> argparse.Namespace:
    listing = "\n".join(f"  {name:30}{scenario.situation}" for name, scenario in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        prog="run.sh",
        description=__doc__,
        epilog=f"scenarios:\n{listing}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "patterns", nargs="*", metavar="SCENARIO", help="globs; default: all but lasting-*, doctor-* and pair-*"
    )
    parser.add_argument("--short", action="store_true", help="the selection for CI, on Almadia only")
    parser.add_argument("--untimed", action="store_true", help="drops the goals that a busy machine can miss")
    parser.add_argument("--system", choices=["almadia", "etcd", "both"], help="default: both")
    parser.add_argument("--jobs", type=int, default=6, help="scenarios that mostly wait run this many at a time")
    parser.add_argument("--scale", type=float, default=1, help="multiplies data sizes; goals are meant for 1")
    parser.add_argument(
        "--memory-cgroup",
        type=Path,
        metavar="DIR",
        help="a writable control group, below which memory goals become real limits; default: peak RSS only",
    )
    parser.add_argument(
        "--logs",
        type=Path,
        default=os.environ.get("ALMADIA_ARTEFACTS"),
        metavar="DIR",
        help="keeps the members' logs there; default: ALMADIA_ARTEFACTS, if it is set",
    )
    parser.add_argument("--etcd-cache", type=Path, required=True, help=argparse.SUPPRESS)
    options = parser.parse_args()
    default = [name for name in SCENARIOS if not name.startswith(("lasting-", "doctor-", "pair-"))]
    options.patterns = options.patterns or (SHORT if options.short else default)
    options.system = options.system or ("almadia" if options.short else "both")
    for pattern in options.patterns:
        if not fnmatch.filter(SCENARIOS, pattern):
            parser.error(f"no scenario matches {pattern!r}; --help lists them")
    if options.jobs < 1 or options.scale <= 0:
        parser.error("--jobs and --scale must be positive")
    return options


def find_etcd(cache: Path) -> str:
    if given := os.environ.get("ALMADIA_ETCD_BIN"):
        return given
    built = cache / "bin/etcd"
    if not built.exists() and subprocess.run([HERE.parent / "build-etcd.sh", cache], stdout=sys.stderr).returncode:
        skip("etcd cannot be built; set ALMADIA_ETCD_BIN, or pass --system almadia")
    return str(built)


def run(scenario: Scenario, system: str, binary: str, options: argparse.Namespace) -> Result:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp")) as directory:
        command = ["timeout", "--foreground", "--signal=KILL", str(RUN_SECONDS_MAX), *UNSHARE]
        command += [sys.executable, "-B", str(HERE / "worker.py"), scenario.name, system, binary, directory]
        command += [str(options.scale), *([str(options.memory_cgroup)] if options.memory_cgroup else [])]
        worker = subprocess.run(command, capture_output=True, text=True)
        if options.logs:
            options.logs.mkdir(parents=True, exist_ok=True)
            for log in Path(directory).glob("*.log"):
                shutil.copy(log, options.logs / f"{scenario.name}-{system}-{log.name}")
    took = time.monotonic() - began
    result = Result(exit_code=RETRYABLE if took >= RUN_SECONDS_MAX else worker.returncode)
    for record in map(json.loads, worker.stdout.splitlines()):
        if "measurement" in record:
            if options.untimed and record["measurement"]["depends_on_timing"]:
                record["measurement"]["goal"] = None
            result.measurements.append(Measurement(**record["measurement"]))
        else:
            result.lost_count, result.acknowledged_count = record["writes"]
    print(f"{scenario.name} on {system}: {took:.0f} s\n{worker.stderr}", end="", file=sys.stderr, flush=True)
    return result


def main() -> None:
    options = parse_options()
    if subprocess.run([*UNSHARE, "test", "-w", "/dev/net/tun"]).returncode:
        skip("namespaces or /dev/net/tun are unavailable")
    binaries = {} if options.system == "etcd" else {"almadia": ALMADIA}
    binaries |= {} if options.system == "almadia" else {"etcd": find_etcd(options.etcd_cache)}
    comparisons = [
        Comparison(scenario)
        for name, scenario in SCENARIOS.items()
        if any(fnmatch.fnmatch(name, pattern) for pattern in options.patterns)
    ]
    for runs_alone, jobs in (False, options.jobs), (True, 1):
        pool = concurrent.futures.ThreadPoolExecutor(jobs)
        runs = {
            pool.submit(run, comparison.scenario, system, binary, options): (comparison, system)
            for comparison in comparisons
            for system, binary in binaries.items()
            if comparison.scenario.runs_alone == runs_alone and (system != "etcd" or comparison.scenario.runs_on_etcd)
        }
        try:
            for future, (comparison, system) in runs.items():
                setattr(comparison, system, future.result())
        finally:
            pool.shutdown(cancel_futures=True)

    print(table(comparisons), flush=True)
    if options.scale != 1:
        print(f"Data sizes were multiplied by {options.scale:g}.", flush=True)
    failures = [(code, f"{one.scenario.name}: {reason}") for one in comparisons for code, reason in one.failures()]
    if failures:
        end = fail if any(code == FAILED for code, _ in failures) else retryable
        end("".join(f"\n  {reason}" for _, reason in failures))


if __name__ == "__main__":
    main()
