"""Checks the table of .ci/run against the files of the repository."""

import re
from pathlib import Path

import pytest

from lib.process import run

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def commands():
    steps = re.sub(r"(?m)^ *#.*", "", (ROOT / ".ci/steps.sh").read_text())
    return run(ROOT / ".ci/run", "--plan", env={"FULL": 1, "HOME": ROOT}).stdout + steps


def test_every_named_file_exists(commands):
    assert not [path for path in re.findall(r"\b(?:scripts|tests)/[\w./-]+", commands) if not (ROOT / path).exists()]


def test_every_test_file_belongs_to_a_stage(commands):
    """A stage names the file, or a directory from which it selects no cases."""
    covered = set()
    for arguments in re.findall(r"\bpytest ([^;&\n]*)", commands):
        for path in re.findall(r"\btests/[\w./]+", arguments):
            covered.add(ROOT / path)
            if not re.search(r"--suite|--ignore|--deselect|--short| -[km]", arguments):
                covered.update((ROOT / path).rglob("*.py"))
    assert not set(ROOT.glob("tests/**/test_*.py")) - covered
