"""Provides what all tests in a virtual machine need."""

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lib.binary import RELEASE, require_binary, selected_binary


@pytest.fixture(scope="module")
def binary() -> Path:
    """Emulation is slow, so the default is the release build."""
    return Path(require_binary(selected_binary(RELEASE))).resolve()


@pytest.fixture(scope="module")
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp")) as directory:
        yield Path(directory).resolve()
