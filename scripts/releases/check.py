#!/usr/bin/env python3
"""Runs tests/releases: the commands, flags, metrics and data of earlier releases, or with --old an upgrade."""

import argparse
import os
from pathlib import Path

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("program", nargs="?", default=os.environ.get("ALMADIA", ""))
parser.add_argument("--old", help="a binary of an earlier release; build.sh makes one")
parser.add_argument("--release", metavar="COMMIT", help="only this release's data")
given = parser.parse_args()
if given.old:
    selection = ["tests/releases/test_upgrade.py", given.release or "060cd3b", f"--old={given.old}"]
elif given.release:
    selection = ["tests/releases/test_data.py", given.release]
else:
    selection = ["tests/releases", "surface", "data"]
os.environ["ALMADIA"] = given.program
os.execl(Path(__file__).resolve().parents[1] / "test.sh", "test.sh", "--suite", *selection)
