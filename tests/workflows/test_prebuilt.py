"""Runs the workflows with ALMADIA in place of the compiler. test_compiled.py has the run that compiles."""

import re
from collections.abc import Callable

import pytest

from tests.workflows.project import ROOT, Project
from tests.workflows.runner import Result
from tests.workflows.toolchains import Prebuilt

RELEASE = ".github/workflows/release.yaml"
RELEASE_CHECK = "Check that every stage has passed"


@pytest.fixture
def prebuilt(almadia: str) -> Prebuilt:
    return Prebuilt(almadia)


def check_stand_ins_are_named(result: Result, workflow: str) -> None:
    header = (ROOT / workflow).read_text().partition("\nname:")[0]
    assert not [name for name in result.stand_ins if name not in header]


def check_nothing_is_published(project: Project, result: Result, failed_step: str, says: str) -> None:
    assert result.failed == [failed_step]
    assert says in result.output
    assert not project.registry.repositories()
    assert not project.uploads.exists()


def test_tag_publishes_a_release_that_installs(
    release_and_install: Callable[..., Result], prebuilt: Prebuilt, capsys: pytest.CaptureFixture[str]
) -> None:
    result = release_and_install(prebuilt)
    check_stand_ins_are_named(result, RELEASE)
    with capsys.disabled():
        print(f"\n*** NO CODE WAS COMPILED OR TESTED: the packages only launch {prebuilt.binary} ***")
        print(*dict.fromkeys(re.findall("NOT RUN: .*", result.output)), sep="\n")


def test_failed_test_publishes_nothing(project: Project, almadia: str) -> None:
    project.record_passes()
    result = project.push_tag(Prebuilt(almadia, test_exit_code=101))
    check_nothing_is_published(project, result, "Test", "cargo test --workspace")


def test_change_after_the_stages_publishes_nothing(project: Project, prebuilt: Prebuilt) -> None:
    project.record_passes()
    (project.origin / "crates/almadia/src/untested.rs").touch()
    check_nothing_is_published(project, project.push_tag(prebuilt), RELEASE_CHECK, "ran on other product code")


def test_search_below_a_tenth_publishes_nothing(project: Project, prebuilt: Prebuilt) -> None:
    project.record_passes(fuzz="'skipped=99 % of the search'")
    check_nothing_is_published(project, project.push_tag(prebuilt), RELEASE_CHECK, "skipped a part: 99 %")


def test_tag_of_another_version_publishes_nothing(project: Project, prebuilt: Prebuilt) -> None:
    project.record_passes()
    result = project.push_tag(prebuilt, "v0.0.1")
    check_nothing_is_published(project, result, "Compare the tag with the version", "does not name the version")


@pytest.mark.parametrize("line", ["continue-on-error: true", "if: always()"])
def test_runner_rejects_syntax_that_could_bypass_a_failure(project: Project, prebuilt: Prebuilt, line: str) -> None:
    project.replace(RELEASE, "- name: Test\n", f"- name: Test\n        {line}\n")
    with pytest.raises(pytest.fail.Exception, match="does not implement"):
        project.push_tag(prebuilt)


@pytest.mark.parametrize("code", [0, 1])
def test_pull_request_runs_the_stages_as_root_and_keeps_the_logs_of_a_failure(
    project: Project, prebuilt: Prebuilt, code: int
) -> None:
    table = re.findall(r"(?s)<<'TABLE'\n(.*)\nTABLE", (ROOT / ".ci/run").read_text())[0]
    command = f"type cargo go micromamba; chmod 700 artefacts/logs; echo ran as $(id -un); exit {code}"
    project.replace(".ci/run", table, f"only | always | 1 | {command}")
    result = project.open_pull_request(prebuilt)
    assert "ran as root" in result.output
    assert result.failed == ["Run the stages"] * code
    assert (project.uploads / "logs/logs/only.1.log").exists() == bool(code)
    check_stand_ins_are_named(result, ".github/workflows/pull-request.yaml")
