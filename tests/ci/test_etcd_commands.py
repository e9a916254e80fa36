"""Keeps a new command from skipping the table of what commands cost an etcd."""

import re

from lib.etcd_commands import EXEMPT, MEASURED
from lib.manual import ROOT


def test_every_command_is_measured_or_exempt():
    # A Rust test keeps this page equal to the binary's commands.
    names = re.findall(r"(?m)^#+ `?almadia ([a-z -]+)`?$", (ROOT / "docs/reference/commands.md").read_text())
    leaves = {name for name in names if not any(other.startswith(f"{name} ") for other in names)}
    measured = {name for name in leaves if any(f"{command.line} ".startswith(f"{name} ") for command in MEASURED)}
    assert leaves - measured == {name.strip() for listed in EXEMPT.values() for name in listed.split(",")}
