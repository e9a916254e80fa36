"""Selects and runs the benchmarks of a script, and prints their results as a Markdown table."""

import argparse
import contextlib
import dataclasses
import os
import platform
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from lib.binary import require_binary
from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA, server_command
from lib.outcome import make_timeouts_retryable, retryable

HEADER = ["Measurement", "Goal", "Result", "CPU time", "Peak memory", "Met"]
QUOTA_FLAG = f"--quota-backend-bytes={8 << 30}"


@dataclasses.dataclass(frozen=True)
class Options:
    short: bool
    baseline: str | None
    etcd: str | None
    rounds: int
    separate_cores: bool

    def size(self, full: int, short: int) -> int:
        return short if self.short else full

    def systems(self, baseline: bool = False) -> dict[str, str]:
        """Returns the binaries that are measured side by side, by name."""
        if not self.etcd and not self.short:
            note("SKIPPED: the comparison with etcd, because ALMADIA_ETCD_BIN is not set")
        found = {"Almadia": ALMADIA, "etcd": self.etcd, "baseline": self.baseline if baseline else None}
        return {name: binary for name, binary in found.items() if binary}


@dataclasses.dataclass(frozen=True)
class TableRow:
    """Cells of a table in the manual, by column. Those with the same table and label form one row."""

    table: str
    label: str
    cells: Mapping[str, str]


@dataclasses.dataclass(frozen=True)
class Row:
    """One measured figure. A wrong result is not a row: it fails the script."""

    measurement: str
    goal: str
    result: str
    cpu: str = ""
    memory: str = ""
    # None for a figure that is given only for comparison.
    is_met: bool | None = None
    published: TableRow | None = None

    def verdict(self, is_short: bool) -> str:
        return {True: "yes", False: "**no**", None: ""}[None if is_short else self.is_met]


Benchmark = Callable[[Options], Iterator[Row]]

# The cores for members with --separate-cores. The script and its clients then run on the others.
_member_cores: list[int] = []


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def markdown_row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def markdown(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "".join(markdown_row(row) + "\n" for row in [header, ["---"] * len(header), *rows])


def machine() -> str:
    processor = Path("/proc/cpuinfo").read_text().partition("model name")[2].partition(":")[2].partition("\n")[0]
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    return f"{len(os.sched_getaffinity(0))} cores of {processor.strip() or platform.machine()}, {memory_gib:.0f} GiB"


def member_spec(binary: str = ALMADIA, flags: Sequence[str] = ()) -> MemberSpec:
    wrapper = ["taskset", "--cpu-list", ",".join(map(str, _member_cores))] if _member_cores else []
    is_etcd = "server" not in server_command(binary)
    return MemberSpec(binary, [QUOTA_FLAG, *flags] if is_etcd else flags, wrapper=wrapper)


@contextlib.contextmanager
def running(size: int = 3, binary: str = ALMADIA, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    """Yields a cluster that serves requests."""
    # Otherwise its syncs would wait for what the last benchmark has left in the page cache.
    os.sync()
    with Cluster([member_spec(binary, flags)] * size) as cluster:
        cluster.start()
        if b"this build is not optimized" in cluster.members[0].log.read_bytes():
            note(f"WARNING: {binary} is not optimized, which distorts the results; use `cargo build --release`")
        yield cluster


def main(description: str | None, benchmarks: Mapping[str, Benchmark]) -> None:
    """Runs the selected benchmarks. A missed goal ends the script with the code for a missed deadline."""
    require_goals(*run(description, benchmarks))


def require_goals(options: Options, rows: Iterable[Row]) -> None:
    if not options.short and (missed := [row.measurement for row in rows if row.is_met is False]):
        retryable("missed the goal of: " + "; ".join(missed))


def run(description: str | None, benchmarks: Mapping[str, Benchmark], rounds: int = 7) -> tuple[Options, list[Row]]:
    """Runs the benchmarks that the command line selects, and prints each row."""
    names, options = _parse(description, benchmarks, rounds)
    require_binary(ALMADIA)
    make_timeouts_retryable()
    if options.separate_cores:
        cores = sorted(os.sched_getaffinity(0))
        _member_cores.extend(cores[: (len(cores) + 1) // 2])
        os.sched_setaffinity(0, cores[len(_member_cores) :])
    print(markdown(HEADER, []), end="", flush=True)
    rows = []
    for name in names:
        began = time.monotonic()
        for row in benchmarks[name](options):
            cells = [row.measurement, row.goal, row.result, row.cpu, row.memory, row.verdict(options.short)]
            print(markdown_row(cells), flush=True)
            rows.append(row)
        note(f"{name}: {time.monotonic() - began:.0f} s")
    return options, rows


def _parse(description: str | None, benchmarks: Mapping[str, Benchmark], rounds: int) -> tuple[list[str], Options]:
    width = max(map(len, benchmarks))
    listing = [f"  {name:{width}}  {(run.__doc__ or '').splitlines()[0]}" for name, run in benchmarks.items()]
    parser = argparse.ArgumentParser(
        description=description,
        epilog="\n".join(["benchmarks:", *listing]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="BENCHMARK", help="default: all")
    parser.add_argument("--short", action="store_true", help="small sizes; checks results, but no time or memory")
    parser.add_argument("--baseline", metavar="BIN", help="the earlier release that costs are compared with")
    parser.add_argument("--rounds", type=int, default=rounds, help=f"alternating rounds; default: {rounds}")
    parser.add_argument("--separate-cores", action="store_true", help="members and clients get half of the cores each")
    given = parser.parse_args()
    if unknown := [name for name in given.names if name not in benchmarks]:
        parser.error(f"there is no benchmark {unknown[0]!r}; --help lists them")
    if given.rounds < 1:
        parser.error("--rounds must be at least 1")
    if given.separate_cores and len(os.sched_getaffinity(0)) < 2:
        parser.error("--separate-cores needs at least two cores")
    etcd = os.environ.get("ALMADIA_ETCD_BIN")
    rounds = 1 if given.short else given.rounds
    return given.names or list(benchmarks), Options(given.short, given.baseline, etcd, rounds, given.separate_cores)
