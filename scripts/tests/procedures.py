#!/usr/bin/env python3
"""Plants mistakes in copies of the manual, which must fail scripts/procedures/run.sh."""

import os
import sys

launcher = f"{os.path.dirname(__file__)}/../test.sh"
os.execv(launcher, [launcher, "--suite", "tests/harness/test_planted_mistakes.py", "--jobs=4", *sys.argv[1:]])
