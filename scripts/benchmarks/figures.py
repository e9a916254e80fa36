"""Measures one build beside etcd, and writes the tables and plots of docs/benchmarks.md.

    scripts/build-etcd.sh DIR
    ALMADIA_ETCD_BIN=DIR/bin/etcd ALMADIA_ETCDCTL_BIN=DIR/bin/etcdctl scripts/bench.py figures --rounds 3

It takes about 20 minutes, in which nothing else may run. ALMADIA names the binary, and DATA_DIR a directory on a real
disk. A baseline is printed, but not written to the manual. With --short, no file changes.
"""

import os
import subprocess
import sys
from collections.abc import Iterator

import latency
import small_device
from deletion import deletion
from harness import Options, Row, TableRow, machine, run
from manual import ROOT, rewritten_pages
from put_cost import put_cost
from recovery import failover, footprint
from tenants import tenants

from lib.outcome import fail


def conditions(options: Options) -> Iterator[Row]:
    """The machine and the versions."""
    found = {"Machine": machine(), "Rounds": str(options.rounds)}
    for name, binary in options.systems().items():
        first_line = subprocess.check_output([binary, "--version"], text=True).splitlines()[0]
        found[name] = next(word for word in first_line.split() if word[0].isdigit())
    for label, value in found.items():
        yield Row(label, "", value, published=TableRow("conditions", label, {"Value": value}))


def idle(options: Options) -> Iterator[Row]:
    """Idle CPU time, idle memory and daily writes, with one member and with three."""
    yield from small_device.one_member(options)
    yield from small_device.three_members(options)


BENCHMARKS = {
    "conditions": conditions,
    "closed-loop": latency.closed_loop,
    "put-cost": put_cost,
    "three-members": latency.three_members,
    "one-member": latency.one_member,
    "background": latency.background,
    "deletion": deletion,
    "tenants": tenants,
    "failover": failover,
    "footprint": footprint,
    "small-device": idle,
}


def main() -> None:
    if not {"--short", "--help", "-h"} & set(sys.argv):
        if not all(map(os.environ.get, ["ALMADIA_ETCD_BIN", "ALMADIA_ETCDCTL_BIN"])):
            fail("the manual compares with etcd: set ALMADIA_ETCD_BIN and ALMADIA_ETCDCTL_BIN")
        os.environ["PLOT_DIR"] = str(ROOT / "docs")
    options, rows = run(__doc__, BENCHMARKS)
    pages = rewritten_pages(row.published for row in rows if row.published)
    if not options.short:
        for page, text in pages.items():
            page.write_text(text)
