"""Tests what the CI runner records, and which records are enough for a release."""

from pathlib import Path

import pytest

SAVED = Path(".ci/history.txt")


def objections(ci, *options):
    assert ci.run("--release-check", *options) == (1, "")
    return " ".join(ci.output.split())


def is_releasable(ci, *options):
    return ci.run("--release-check", *options) == (0, "")


@pytest.mark.parametrize("result", ["failed", "skipped", "partial"])
def test_a_result_replaces_a_saved_pass_from_a_clock_that_is_ahead(ci, result):
    SAVED.write_text("a 2999-01-01T00:00:00.000+00:00 0123abcd passed\nincomplete 'line")
    ci.stage("a", "echo SKIPPED: a case; exit " + {"failed": "1", "skipped": "3", "partial": "0"}[result])
    assert "a ran on unidentified product code" in objections(ci)
    ci.run()
    ci.run("--save-history")
    assert SAVED.read_text().split()[3] == result
    Path("local").write_text("a 2020-01-01T00:00:00.000+00:00 0123abcd passed\n")
    assert f"a {result.replace('partial', 'skipped a part: a case')} (" in objections(ci)


def test_a_release_needs_every_tier_and_every_part_that_is_not_named(ci):
    ci.stage("a", "echo SKIPPED: advisories, offline; echo SKIPPED: IPv6")
    ci.stage("b", tier="full")
    ci.run()
    assert "b has no result" in objections(ci)
    ci.run("b", ROWS="one")
    assert "b ran with ROWS" in objections(ci)
    ci.run("b")
    assert "a skipped a part: IPv6 (" in objections(ci, "--allow-skip=advisories")
    assert is_releasable(ci, "--allow-skip=advisories", "--allow-skip=IPv6")


def test_a_pass_outlasts_commits_and_a_shallow_clone_but_no_change_of_the_product(ci, monkeypatch):
    ci.stage("a")
    ci.sh("echo uncommitted >crates/new.rs")
    ci.run()
    ci.run("--save-history")
    ci.sh("cd crates; mkdir -p a/tests almadia-sim; touch README.md a/tests/a.rs almadia-sim/a.rs")
    ci.sh("mkdir -p crates/a/src/b/tests; cd crates/a/src; touch tests.rs b/c_tests.rs b/tests/d.rs")
    ci.commit()
    ci.sh("git clone -q --depth=1 file://$PWD clone")
    monkeypatch.chdir("clone")
    for change in ("echo >>crates/lib.rs", "touch crates/a/src/self_test.rs", "rm crates/lib.rs"):
        assert is_releasable(ci)
        ci.sh(change)
        assert "a ran on other product code" in objections(ci)
        ci.sh("git checkout -q crates; git clean -qf crates")
    ci.stage("a", "echo >>crates/lib.rs")
    ci.run()
    assert "changed during the run" in objections(ci)


def test_only_a_build_of_the_present_product_counts(ci):
    ci.stage("demo a release")
    ci.stage("b", '[ "${ALMADIA:-}" = "${WANTED:-}" ]', tier="full+release")
    ci.run(FULL="1")
    assert is_releasable(ci)
    ci.run("--no-prerequisites", "a", "b")
    assert "stage demo did not build" in objections(ci) and "stage release did not build" in ci.output

    binary = Path("almadia").absolute()
    binary.write_text(f"#!/bin/sh\necho 'almadia 1.0.0 (commit {(commit := ci.commit())})'")
    binary.chmod(0o755)
    assert ci.run("--binary=missing", "b") == (1, "")
    assert ci.run("--binary=almadia", FULL="1", SEARCH_PERCENT="100", WANTED=str(binary)) == (0, "demo a b")
    assert f"passed binary={commit} SEARCH_PERCENT=100 product=" in Path("local").read_text()
    assert is_releasable(ci)
    ci.sh("echo >>crates/lib.rs")
    ci.run("a", ALMADIA=str(binary))
    assert f"a ran on unidentified product code, because the binary's commit {commit}" in objections(ci)


def test_a_shortened_search_is_partial(ci, pytestconfig):
    ci.stage("a", "[ $(scaled 200) = 20 ]")
    assert ci.run(f"--prelude={pytestconfig.rootpath}/.ci/steps.sh", SEARCH_PERCENT="10", HOME=".") == (0, "a")
    assert "a skipped a part: 90 % of the search" in objections(ci)
