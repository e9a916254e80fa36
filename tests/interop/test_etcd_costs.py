"""Runs the table of what commands cost an etcd at small sizes, with the Python packages of the tests."""

import os
import sys

from lib.outcome import RETRYABLE
from lib.process import run
from lib.tools import SCRIPTS


def test_table(almadia, etcd):
    command = [sys.executable, SCRIPTS / "bench.py", "beside-etcd", "--short", "history", "conditions"]
    run(*command, env=os.environ | {"ALMADIA": almadia}, retryable_codes=[RETRYABLE], timeout=1800)
