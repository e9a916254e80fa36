"""Prints the given number of free ports, for shell scripts."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.member import free_port

print(*(free_port() for _ in range(int(sys.argv[1]))))
