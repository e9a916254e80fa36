#!/usr/bin/env python3
"""Measures the latency of puts at fixed rates and beside background work, and prints a Markdown table.

ALMADIA names the binary, ALMADIA_ETCD_BIN the etcd to compare with, ALMADIA_ETCDCTL_BIN the etcdctl that takes
snapshots, and DATA_DIR a directory on a real disk. A wrong result exits with 1, and a missed goal with 75.
With PLOT_DIR, gnuplot draws latency against rate into that directory.
"""

import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent / "benchmarks"))
from harness import main
from latency import background, closed_loop, one_member, three_members
from tenants import tenants

BENCHMARKS = {
    "three-members": three_members,
    "one-member": one_member,
    "closed-loop": closed_loop,
    "background": background,
    "tenants": tenants,
}

if __name__ == "__main__":
    main(__doc__, BENCHMARKS)
