"""Runs the release workflow with nothing left out: it installs Rust, tests, and compiles both architectures."""

from collections.abc import Callable

import pytest

from tests.workflows.runner import Result
from tests.workflows.toolchains import Rustup


@pytest.mark.timeout(6 * 3600)
def test_tag_publishes_a_release_that_installs(release_and_install: Callable[..., Result]) -> None:
    assert "test result: ok." in release_and_install(Rustup()).output
