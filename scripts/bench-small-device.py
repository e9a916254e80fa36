#!/usr/bin/env python3
"""Measures what a member costs on a small device: idle CPU, idle memory, and device writes per day at 3 puts/s.

    ALMADIA_ETCD_BIN=DIR/bin/etcd scripts/bench-small-device.py

The systems run with their default settings. Figures are the mean per member. ALMADIA names the binary, and DATA_DIR a
directory on a real disk. Writes are those of the whole block device, so nothing else may use it; a day is extrapolated
from 30 seconds.
"""

import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent / "benchmarks"))
from harness import main
from small_device import one_member, three_members

if __name__ == "__main__":
    main(__doc__, {"one-member": one_member, "three-members": three_members})
