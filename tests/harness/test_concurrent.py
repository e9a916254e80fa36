"""Checks that the selected cases of a `concurrent` test overlap, and that each has its own result."""

import sys

from lib.process import run

SUITE = """
import threading, pytest
BOTH = threading.Barrier(2, timeout=60)

@pytest.mark.concurrent(2)
@pytest.mark.parametrize("name", ["good", "omitted", "wrong"])
def test_case(name):
    BOTH.wait()
    assert name == "good"
"""


def test_concurrent_cases(tmp_path, pytestconfig):
    (tmp_path / "test_suite.py").write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-c", pytestconfig.inipath, "-p", "tests.conftest", tmp_path]
    run(*command, "-k", "not omitted", code=1, says=["assert 'wrong' == 'good'", "1 failed, 1 passed"])
