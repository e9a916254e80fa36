#!/usr/bin/env python3
import os
import sys

os.execl(f"{sys.path[0]}/../test.sh", "test.sh", "--suite", "tests/ci", "runner", "history", "table", *sys.argv[1:])
