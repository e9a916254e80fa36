"""Chooses the scenarios that scripts/failures/run.sh runs if none is named."""

from pathlib import Path

import pytest

# One scenario for each mechanism that only real processes show, with goals that a busy machine still meets.
SHORT = """
    slow-sync-kill-1000ms slow-sync-all-1500ms round-trip-300ms leader-disk-full leader-isolated leader-disk-hangs
    sync-fails cloned-member rolling-replacement clean-stops slow-reader watched-delete
"""
DEFAULT = "disks load network members"


def pytest_sessionstart(session: pytest.Session) -> None:
    options = session.config.option
    if options.suite and not options.cases and Path(session.config.args[0]).is_dir():
        options.cases = (SHORT if options.short else DEFAULT).split()
