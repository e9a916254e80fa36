#!/usr/bin/env python3
"""As a link named scripts/DIR/NAME.py, runs tests/DIR/test_NAME.py. A link named run.py runs all of tests/DIR."""

import os
import sys
from pathlib import Path

link = Path(sys.argv[0])
module = "" if link.stem == "run" else f"test_{link.stem.replace('-', '_')}.py"
launcher = str(link.resolve().parents[1] / "test.sh")
os.execv(launcher, [launcher, "--suite", f"tests/{link.parent.resolve().name}/{module}", "-s", *sys.argv[1:]])
