"""Parses the command line of bench.py scale."""

import argparse
import dataclasses
import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

from lib.member import ALMADIA

SIZES = {
    "nodes": "Kubernetes nodes; every 100 cause 13 writes a second (default: 100000; backup: 25000)",
    "objects": "stored objects (default: 10000000; backup: 3000000; write-cost: 200000)",
    "object_bytes": "size of a filler object (default: 2048; soak: 400)",
    "seconds": "duration of the load (default: 3600; backup: 420; large-member: 660; write-cost: 40)",
    "compaction_seconds": "time between compactions (default: 300)",
    "budget_mib": "memory budget of each member, except in write-cost (default: 4096)",
}
# The defaults, in the order of SIZES.
FULL = {
    "soak": (100_000, 10_000_000, 400, 3600, 300, 4096),
    "backup": (25_000, 3_000_000, 2048, 420, 300, 4096),
    "large-member": (100_000, 10_000_000, 2048, 660, 300, 4096),
    "write-cost": (100_000, 200_000, 2048, 40, 300, 4096),
}
# Only the first compaction is due, which cannot overtake a watcher on a slow machine.
SHORT = {
    "soak": (500, 5000, 400, 30, 16, 256),
    "backup": (500, 5000, 2048, 5, 10, 256),
    "large-member": (500, 5000, 2048, 3, 10, 256),
    "write-cost": (500, 1000, 2048, 2, 10, 256),
}


@dataclasses.dataclass(frozen=True)
class ScaleOptions:
    name: str
    out: Path
    nodes: int
    objects: int
    object_bytes: int
    seconds: int
    compaction_seconds: int
    budget_mib: int
    binary: str
    generator: str
    etcd: str | None
    member_flags: list[str]
    backup_rate: str | None
    compressible: bool
    short: bool
    report_only: bool

    @property
    def writes_per_second(self) -> float:
        return self.nodes * 13 / 100


def positive_number(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"expected a positive number, not {text!r}")
    return int(text)


def parse_options(description: str | None) -> list[ScaleOptions]:
    """Returns the options of each selected benchmark, and creates its directory for results."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("names", nargs="+", metavar="BENCHMARK", choices=list(FULL))
    for size, text in SIZES.items():
        add("--" + size.replace("_", "-"), type=positive_number, metavar="N", help=text)
    add("--binary", default=ALMADIA, metavar="BIN", help="the members' binary (default: $ALMADIA or the release build)")
    add("--generator", metavar="BIN", help="the binary that generates the load (default: the members' binary)")
    add("--etcd", default=os.environ.get("ALMADIA_ETCD_BIN"), metavar="BIN", help="for write-cost: measure etcd too")
    add("--member-flag", dest="member_flags", action="append", default=[], metavar="FLAG", help="may be repeated")
    add("--backup-rate", metavar="SIZE", help="--max-rate of the backup (default: none)")
    add("--compressible", action="store_true", help="objects compress almost 2:1 instead of not at all")
    add("--short", action="store_true", help="small sizes; checks results, but no time or memory")
    add("--out", type=Path, metavar="DIR", help="for tables, samples and logs (default: a new temporary directory)")
    add("--report-only", action="store_true", help="print the tables of a running or finished benchmark in --out")
    given = vars(parser.parse_args())
    given["generator"] = given["generator"] or given["binary"]
    for binary in filter(None, (given["binary"], given["generator"], given["etcd"])):
        if not given["report_only"] and not shutil.which(binary):
            parser.error(f"{binary} is not an executable file")
    out = given.pop("out") or Path(tempfile.mkdtemp(prefix="bench-scale-"))
    selected = []
    for name in dict.fromkeys(given.pop("names")):
        has_samples = (out / name / "samples.jsonl").exists()
        if has_samples != given["report_only"]:
            parser.error(f"{out / name} has {'the samples of another run' if has_samples else 'no samples'}; see --out")
        try:
            (out / name).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            parser.error(f"cannot create {out / name}: {error.strerror}")
        defaults = zip(SIZES, (SHORT if given["short"] else FULL)[name], strict=True)
        sizes: dict[str, Any] = {size: given[size] or default for size, default in defaults}
        selected.append(ScaleOptions(name, out / name, **given | sizes))
    return selected
