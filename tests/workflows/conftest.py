"""Provides a stand-in for the project on GitHub, and the check of a complete release."""

import contextlib
from collections.abc import Callable
from pathlib import Path

import pytest

from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from tests.workflows.installation import Installation
from tests.workflows.project import Project
from tests.workflows.runner import Result
from tests.workflows.toolchains import Prebuilt, Rustup


@pytest.fixture
def project(tmp_path: Path, stack: contextlib.ExitStack) -> Project:
    return stack.enter_context(Project(tmp_path))


@pytest.fixture
def release_and_install(
    almadia: str,
    project: Project,
    start_cluster: Callable[..., Cluster],
    start_control_plane: Callable[..., ControlPlane],
) -> Callable[[Prebuilt | Rustup], Result]:
    """ALMADIA is the store of the API server on which the chart is installed."""

    def release(toolchain: Prebuilt | Rustup) -> Result:
        project.push_base_image()
        project.record_passes(deny="'skipped=advisories, whose database'", fuzz="'skipped=90 % of the search'")
        result = project.push_tag(toolchain)
        assert not result.failed, result.output[-3000:]
        with Installation(project, toolchain) as installation:
            installation.check(start_control_plane(start_cluster(1, binary=almadia)))
        return result

    return release
