"""Tests which stages the CI runner runs, retries and stops."""

import re
import sys
from pathlib import Path

import pytest

from .conftest import RUNNER

CRASH = "echo thread main panicked at x.rs; echo SKIPPED"
FAILURES = ["exit 1", "exit 3", "exit 4", "exit 101", "exit 124", "kill -9 $$", "false; true", "false | true"]


def has_ended(pid_file):
    status = Path(f"/proc/{Path(pid_file).read_text().strip()}/status")
    return not status.exists() or "zombie" in status.read_text()


@pytest.mark.parametrize("command", [*FAILURES, f"{CRASH}; exit 75", f"{CRASH}; exit 3"], ids=range(10))
def test_a_failure_or_a_crash_ends_the_run_at_once(ci, command):
    ci.stage("a b", command)
    assert ci.run() == (1, "a")
    assert re.match(r"ci: FAILED .*failed: a .*retried: none.*not reached: b", ci.last_line)


def test_75_is_retried_until_a_wrong_result(ci):
    ci.stage("a", "exit 75")
    ci.stage("b", "[ -e once ] && exit 1; touch once; exit 75")
    ci.stage("c")
    assert ci.run("--keep-going") == (1, "a a a b b c")
    assert "failed: a (exit code 75, attempt 3), b (exit code 1, attempt 2);" in ci.last_line


def test_the_last_line_lists_retries_and_skips(ci):
    ci.stage("a", "[ -e once ] || { touch once; exit 75; }")
    ci.stage("b", "echo SKIPPED: no program; exit 3")
    ci.stage("c", "echo SKIPPED: one part; echo RETRIED: one case")
    assert ci.run() == (0, "a a b c")
    assert "retried: a (attempt 1), c (one case); skipped: b, c (one part);" in ci.last_line


def test_the_last_lines_name_the_failed_test_and_its_error(ci, pytestconfig):
    # pytest's own summary has no room for the message after a long name.
    name = "test_" + "long" * 20
    Path("test_a.py").write_text(f"def {name}(): raise ValueError('first\\nsecond')")
    ci.stage("a", f"{sys.executable} -B -m pytest -c {pytestconfig.inipath} -p tests.conftest test_a.py")
    ci.stage("b", "echo FAILED as expected; seq 100")
    assert ci.run("--keep-going") == (1, "a b")
    assert re.fullmatch(f"ci: a: FAILED .*::{name} - ValueError: first second", ci.output.splitlines()[-2])


def test_a_second_run_refuses_to_share_the_logs(ci):
    Path("other").write_text("b | always | 1 | echo b >>ran")
    ci.stage("a", f"{sys.executable} -B {RUNNER} --table=other --history=local || echo refused >>ran")
    assert ci.run() == (0, "a refused")
    assert "another run is using" in Path("artefacts/logs/a.1.log").read_text()


def test_a_hung_stage_fails_and_its_processes_end(ci):
    ci.stage("a", "sleep 1000 & echo $! >pid; wait", seconds=0)
    assert ci.run("--slack=3") == (1, "a")
    assert has_ended("pid")
    assert " failed " in Path("local").read_text()


def test_the_deadline_fails_the_run_but_not_the_stage(ci):
    ci.stage("a b", "sleep 1000")
    assert ci.run("--deadline=3") == (1, "a")
    assert not Path("local").exists()


def test_failures_go_first_and_then_the_longest_wait_even_on_a_new_machine(ci):
    ci.stage("a b c new", tier="rotating")
    ci.stage("bad", "false", tier="rotating")
    ci.stage("first")
    ci.stage("never", tier="full")
    for name in ("c", "a", "bad", "b"):
        ci.run(name)
    assert ci.run("--save-history") == (0, "")
    Path("local").unlink()
    assert ci.run("--keep-going") == (1, "first bad new c a b")
    assert "WARNING" not in ci.last_line


def test_a_stage_that_does_not_fit_runs_when_it_is_the_oldest(ci):
    ci.stage("fixed", seconds=900)
    ci.stage("a long b", tier="rotating")
    ci.stage("long", tier="rotating", seconds=900)
    assert ci.run("--budget=500") == (0, "fixed a b")
    assert "did not fit: long;" in ci.last_line
    assert ci.run("--budget=500") == (0, "fixed long a b")
    assert ci.run("--budget=0") == (0, "fixed")
    assert "WARNING: the rotation got 0 s instead of 1200 s;" in ci.last_line


def test_a_slow_machine_admits_less(ci):
    ci.stage("a", "sleep 2", tier="rotating", seconds=1)
    ci.stage("b", tier="rotating", seconds=300)
    assert ci.run("--budget=500") == (0, "a")


def test_a_stopped_stage_keeps_its_result_and_does_not_block_the_rotation(ci):
    ci.stage("a", "sleep ${PAUSE:-0}", tier="rotating", seconds=1)
    ci.stage("dependent", tier="rotating+a")
    ci.stage("b", tier="rotating")
    ci.run()
    assert ci.run("--budget=3", PAUSE="1000") == (0, "a")
    assert re.search(r"a needs more time .*did not fit: a \(stopped", ci.last_line)
    assert ci.run("--release-check") == (0, "")
    assert ci.run() == (0, "b a dependent")


def test_a_stop_does_not_hide_a_test_that_has_failed(ci):
    ci.stage("a", "echo 'test_a.py::test_a FAILED   [ 50%]'; sleep 1000", tier="rotating")
    assert ci.run("--budget=3") == (1, "a")


def test_a_full_run_has_every_stage_and_no_long_form_twice(ci):
    ci.stage("a", "[ $FULL = 0 ]")
    ci.stage("b", tier="rotating")
    ci.stage("c", "[ $FULL = 1 ]", tier="full")
    assert ci.run("--budget=0", "--deadline=0", FULL="1") == (0, "a b c")


def test_a_background_command_runs_beside_later_stages_and_ends_with_the_run(ci):
    ci.stage("a", "echo $$ >pid; sleep 1000", tier="background")
    ci.stage("b", "until [ -s pid ]; do sleep 0.1; done; kill -0 $(cat pid)")
    assert ci.run() in [(0, "a b"), (0, "b a")]
    assert has_ended("pid")


def test_a_stage_runs_only_after_its_prerequisite(ci):
    ci.stage("oldest a", tier="rotating", seconds=900)
    ci.stage("b c", tier="rotating+a")
    assert ci.run("b", "c") == (0, "a b c")
    assert ci.run("--no-prerequisites", "b") == (0, "b")
    assert ci.run("--budget=500") == (0, "oldest")
    ci.stage("a", "false")
    assert ci.run("--keep-going") == (1, "a oldest")
    del ci.stages["a"]
    assert ci.run() == (1, "")


def test_named_stages_and_the_plan(ci):
    ci.stage("a")
    ci.stage("b", tier="full")
    assert ci.run("b") == (0, "b")
    assert ci.run("typo") == (1, "")
    assert ci.run("--plan") == (0, "")
    ci.stage("a", tier="sometimes")
    assert ci.run() == (1, "")
