"""Runs small suites, and checks the exit code and the lines that the CI runner reads."""

import subprocess
import sys

import pytest

SUITE = """
import os, pytest
from lib.outcome import fail, retryable, skip
from tests.fixtures.measurements import Measurement

@pytest.fixture
def loses_write():
    yield
    fail("lost")

@pytest.mark.parametrize("seed", [1, 2, 3])
def test_good(seed): pass
def test_wrong(): assert 1 == 2
def test_late(): retryable("late")
def test_absent(): skip("no etcd")
def test_partial(): print("SKIPPED: a part")
def test_late_then_wrong(loses_write): retryable("late")
def test_wrong_then_late():
    try: fail("lost")
    finally: retryable("late")
def test_dies(): os._exit(0)
@pytest.mark.parametrize("value", [2, 1], ids=[pytest.HIDDEN_PARAM, "on-etcd"])
def test_worse(value, record_property): record_property("memory", Measurement(value, "MiB", 3, tolerance=0))
@pytest.mark.parametrize("value", [2, 1], ids=[pytest.HIDDEN_PARAM, "on-etcd"])
def test_slower(value, record_property): record_property("gap", Measurement(value, "s", 3, 0, depends_on_timing=True))
def test_timeout(): raise TimeoutError
@pytest.mark.retry_timeouts
def test_allowed_timeout(): raise TimeoutError
"""
CASES = {
    "2-3 absent partial --jobs=2": (0, "SKIPPED: a part\nSKIPPED: no etcd"),
    "absent": (3, "SKIPPED: no etcd"),
    "good late allowed-* --jobs=2": (75, "2 failed, 3 passed"),
    "late wrong": (1, "2 failed"),
    "late-then-wrong": (1, "1 error"),
    "wrong-then-late": (1, "1 failed"),
    "timeout": (1, "1 failed"),
    "dies --jobs=2": (1, "1 failed"),
    "worse": (1, "1 failed, 1 passed"),
    "slower": (75, "1 failed, 1 passed"),
    "slower --jobs=2": (75, "1 failed, 1 passed"),
    "3-4": (1, "no case matches '4'"),
    "-k seed9": (1, "deselected"),
}


@pytest.mark.parametrize("cases", CASES)
def test_exit_code(cases, tmp_path_factory, pytestconfig):
    tmp_path, (code, last_words) = tmp_path_factory.mktemp("suite"), CASES[cases]
    (tmp_path / "test_suite.py").write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-c", pytestconfig.inipath, "-p", "tests.conftest", tmp_path, "--suite"]
    done = subprocess.run([*command, *cases.split()], capture_output=True, text=True)
    assert done.returncode == code, done.stdout + done.stderr
    assert last_words in "\n".join(done.stdout.splitlines()[-3:]) + done.stderr
