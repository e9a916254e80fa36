"""Checks that released commands, flags and metrics exist. The lists of a release have only those that it added."""

import re
from concurrent.futures import ThreadPoolExecutor
from itertools import compress

from lib.process import run

from .stored import STORED


def test_commands_and_flags(almadia):
    def is_rejected(line):
        """--help ends the program before it does anything, and an unknown flag is rejected before that."""
        done = run(almadia, *line.replace(" VALUE", "=1").split(), "--help", code=None)
        return done.returncode and re.search("unexpected argument|unrecognized subcommand|unknown", done.stderr)

    # A reworded error would otherwise turn this check off.
    assert all(map(is_rejected, ["never-released", "get --never-released", "server --never-released VALUE"]))
    lines = {line for file in STORED.glob("*/surface.txt") for line in file.read_text().splitlines()}
    with ThreadPoolExecutor(2) as pool:
        assert lines and not sorted(compress(lines, pool.map(is_rejected, lines)))


def test_metrics(pytestconfig):
    def names(file):
        """A line is a name, with or without a type before it and labels after it."""
        return set(re.findall(r"^(?:\w+ )?(\w+)", file.read_text(), re.MULTILINE))

    # A test of the server keeps this list equal to what members export.
    exported = names(pytestconfig.rootpath / "docs/operating/metric-names.txt")
    assert set.union(*map(names, STORED.glob("*/metric-names.txt"))) <= exported
