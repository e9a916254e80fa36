#!/usr/bin/env python3
"""Measures continuous backup, restore to a point, history and undo against a real MinIO, and prints a Markdown table.

ALMADIA names the binary, and DATA_DIR a directory on a real disk with 10 GiB free. A wrong result exits with 1, and a
missed goal with 75.
"""

import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent / "benchmarks"))
from costs import author_cost, follower_cost
from harness import main
from kube_deleted import kube_deleted
from large_archive import large_archive
from lost_disks import lost_disks
from restore_points import restore_points

BENCHMARKS = {
    "lost-disks": lost_disks,
    "restore-points": restore_points,
    "large-archive": large_archive,
    "kube-deleted": kube_deleted,
    "author-cost": author_cost,
    "follower-cost": follower_cost,
}

if __name__ == "__main__":
    main(__doc__, BENCHMARKS)
