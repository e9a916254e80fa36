#!/usr/bin/env python3
"""Tests the CI runner with stand-in stages in a temporary repository, and the table of .ci/run."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RUNNER_SETTINGS = "FULL$|CI_|GIT_|ALMADIA_ARTEFACTS|SEARCH_PERCENT|KUBERNETES_RELEASE"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not re.match(RUNNER_SETTINGS, name)}


def stage(name: str, command: str = "true", tier: str = "always", seconds: int = 100, paths: str = "") -> str:
    return f"{name} | {tier} | {seconds} | {paths} | echo {name} >>ran; {command}"


class RunnerTest(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / ".ci").mkdir()
        (self.root / ".gitignore").write_text("ran\ntable\nartefacts\ncache\n")
        self.git("init")
        self.commit()

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *arguments]
        return subprocess.check_output(command, cwd=self.root, env=ENVIRONMENT, text=True, stderr=subprocess.PIPE)

    def commit(self) -> str:
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message=change")
        return self.git("rev-parse", "HEAD")

    def run_ci(self, stages: list[str], *options: str, **env: str) -> tuple[int, list[str]]:
        """Returns the exit code and the stages in the order of their attempts; sets `output` and `last_line`."""
        (self.root / "table").write_text("\n".join(stages))
        (self.root / "ran").write_text("")
        command = [sys.executable, "-B", str(ROOT / ".ci/runner.py"), "--table=table", *options]
        env["XDG_CACHE_HOME"] = str(self.root / "cache")
        done = subprocess.run(command, cwd=self.root, env=ENVIRONMENT | env, capture_output=True, text=True)
        self.output = done.stdout + done.stderr
        self.last_line = self.output.splitlines()[-1]
        return done.returncode, (self.root / "ran").read_text().split()

    def test_only_75_is_retried(self) -> None:
        for command in [
            "exit 1",
            "exit 3",
            "exit 4",
            "exit 101",
            "exit 124",
            "kill -9 $$",
            "false; true",
            "false | true",
        ]:
            self.assertEqual(self.run_ci([stage("a", command), stage("b")]), (1, ["a"]), command)
            self.assertRegex(self.last_line, r"^ci: FAILED .*failed: a .*retried: none.*not reached: b")
        self.assertEqual(self.run_ci([stage("a", "exit 75")]), (1, ["a"] * 3))

    def test_a_wrong_result_ends_the_retries(self) -> None:
        self.assertEqual(self.run_ci([stage("a", "[ -e once ] && exit 1; touch once; exit 75")]), (1, ["a"] * 2))

    def test_a_timeout_or_skip_after_a_crash_is_a_failure(self) -> None:
        for code in (75, 3):
            crashed = stage("a", f"echo thread main panicked at x.rs; echo SKIPPED; exit {code}")
            self.assertEqual(self.run_ci([crashed]), (1, ["a"]))

    def test_the_last_line_lists_retries_and_skips(self) -> None:
        stages = [
            stage("a", "[ -e once ] || { touch once; exit 75; }"),
            stage("b", "echo SKIPPED: no program; exit 3"),
            stage("c", "echo SKIPPED: one part; echo RETRIED: one case"),
        ]
        self.assertEqual(self.run_ci(stages), (0, ["a", "a", "b", "c"]))
        self.assertIn("retried: a (attempt 1), c (one case); skipped: b, c (one part);", self.last_line)

    def test_keep_going_still_fails(self) -> None:
        self.assertEqual(self.run_ci([stage("a", "false"), stage("b")], "--keep-going"), (1, ["a", "b"]))

    def test_a_hung_stage_fails_and_its_processes_end(self) -> None:
        hung = stage("a", "sleep 1000 & echo $! >pid; wait", seconds=0)
        self.assertEqual(self.run_ci([hung], "--slack=3"), (1, ["a"]))
        status = Path(f"/proc/{(self.root / 'pid').read_text().strip()}/status")
        self.assertTrue(not status.exists() or "zombie" in status.read_text())

    def test_changed_paths_go_first_and_then_the_longest_wait(self) -> None:
        stages = [stage(name, tier="changed", paths=f"{name}.rs") for name in "abcd"]
        stages += [stage("first"), stage("never", tier="full")]
        for name in "cadb":
            self.run_ci(stages, name)
        (self.root / "d.rs").touch()
        self.commit()
        self.assertEqual(self.run_ci(stages), (0, ["first", *"dcab"]))
        self.assertNotIn("WARNING", self.last_line)
        self.run_ci(stages, "d")
        self.assertEqual(self.run_ci(stages), (0, ["first", *"cabd"]))

    def test_every_stage_gets_its_turn_although_other_paths_keep_changing(self) -> None:
        stages = [stage(name, tier="changed", paths="busy" if name < "e" else "quiet") for name in "abcdefghij"]
        self.run_ci(stages)
        (self.root / "busy").touch()
        turns = []
        for _ in range(7):
            self.run_ci(stages, "--plan", "--budget=300")
            turns.append(re.findall(r"echo (\w) >>ran", self.output))
            self.assertEqual(len(self.run_ci(stages, *turns[-1])[1]), 3)
            self.assertLess(turns[-1][0], "e")
        for first in range(3):
            self.assertEqual(set().union(*turns[first : first + 5]), set("abcdefghij"))

    def test_a_changed_stage_leaves_time_for_a_due_one(self) -> None:
        stages = [stage(name, tier="changed", paths=f"{name}.rs") for name in "ab"]
        self.run_ci(stages, "a", "b")
        (self.root / "b.rs").touch()
        self.assertEqual(self.run_ci(stages, "--budget=190"), (0, ["a"]))
        self.assertEqual(self.run_ci(stages, "--budget=0"), (0, []))
        self.assertIn("WARNING: the rotation got 0 s instead of 1200 s, b missed its turn;", self.last_line)

    def test_the_deadline_fails_a_fixed_stage(self) -> None:
        self.assertEqual(self.run_ci([stage("a", "sleep 1000"), stage("b")], "--deadline=3"), (1, ["a"]))

    def test_the_budget_limits_only_optional_stages(self) -> None:
        stages = [stage("a", seconds=900), stage("b", tier="changed", seconds=900), stage("c", tier="changed")]
        self.assertEqual(self.run_ci(stages, "--budget=500"), (0, ["a", "c"]))
        self.assertIn("did not fit: b;", self.last_line)

    def test_a_slow_machine_admits_less(self) -> None:
        stages = [stage("a", "sleep 2", seconds=1), stage("b", tier="changed", seconds=300)]
        self.assertEqual(self.run_ci(stages, "--budget=500"), (0, ["a"]))

    def test_the_budget_stops_an_admitted_stage(self) -> None:
        self.assertEqual(self.run_ci([stage("a", "sleep 1000", tier="changed", seconds=1)], "--budget=3"), (0, ["a"]))
        self.assertIn("did not fit: a (stopped", self.last_line)

    def test_a_full_run_has_every_stage(self) -> None:
        stages = [stage("a"), stage("b", tier="changed"), stage("c", tier="full")]
        self.assertEqual(self.run_ci(stages, "--budget=0", "--deadline=0", FULL="1"), (0, ["a", "b", "c"]))

    def test_a_new_machine_continues_from_the_saved_history_which_omits_failures(self) -> None:
        stages = [stage(name, tier="changed") for name in "abcd"] + [stage("e", "false", tier="changed")]
        self.run_ci(stages, FULL="1")
        self.assertEqual(self.run_ci(stages, "--save-history"), (0, []))
        shutil.rmtree(self.root / "cache")
        self.assertEqual(self.run_ci(stages, "--keep-going"), (1, [*"eabcd"]))

    def test_a_background_command_runs_beside_later_stages_and_ends_with_the_run(self) -> None:
        stages = [
            stage("a", "echo $$ >pid; sleep 1000", tier="background"),
            "b | always | 100 | | until [ -s pid ]; do sleep 0.1; done; kill -0 $(cat pid)",
        ]
        self.assertEqual(self.run_ci(stages), (0, ["a"]))
        self.assertFalse(Path(f"/proc/{(self.root / 'pid').read_text().strip()}").exists())

    def test_a_stage_runs_only_after_its_prerequisite(self) -> None:
        dependents = [stage(name, tier="changed+a") for name in "bc"]
        stages = [stage("a", tier="changed", seconds=900), *dependents]
        self.assertEqual(self.run_ci(stages, "b", "c"), (0, ["a", "b", "c"]))
        self.assertEqual(self.run_ci(stages, "--no-prerequisites", "b"), (0, ["b"]))
        self.assertEqual(self.run_ci(stages, "--budget=500"), (0, []))
        self.assertEqual(self.run_ci([stage("a", "false"), *dependents], "--keep-going"), (1, ["a"]))
        self.assertEqual(self.run_ci(dependents), (1, []))

    def test_a_supplied_binary_replaces_the_build_and_is_recorded(self) -> None:
        binary = self.root / "almadia"
        binary.write_text("#!/bin/sh\necho 'almadia 1.0.0 (commit 0123abcd)'")
        binary.chmod(0o755)
        stages = [stage("release", tier="changed"), stage("b", f"[ $ALMADIA = {binary} ]", tier="full+release")]
        self.assertEqual(self.run_ci(stages, "--binary=missing", "b"), (1, []))
        self.assertEqual(self.run_ci(stages, "--binary=almadia", FULL="1"), (0, ["b"]))
        self.assertEqual(self.run_ci(stages, "--binary=almadia", "b", SEARCH_PERCENT="10"), (0, ["b"]))
        self.run_ci(stages, "--save-history")
        saved = (self.root / ".ci/history.txt").read_text()
        self.assertRegex(saved, r"^b .* passed binary=0123abcd SEARCH_PERCENT=10\n$")

    def test_named_stages_and_the_plan(self) -> None:
        stages = [stage("a"), stage("b", tier="full")]
        self.assertEqual(self.run_ci(stages, "b"), (0, ["b"]))
        self.assertEqual(self.run_ci(stages, "typo"), (1, []))
        self.assertEqual(self.run_ci(stages, "--plan"), (0, []))
        self.assertEqual(self.run_ci([stage("a", tier="sometimes")]), (1, []))

    def test_the_real_table_names_existing_paths(self) -> None:
        subprocess.run([ROOT / ".ci/run", "--plan"], env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)
        for path in set(re.findall(r"\b(?:crates|deploy|docs|scripts)/[\w./-]+", (ROOT / ".ci/run").read_text())):
            self.assertTrue(any(ROOT.glob(f"{path}*")), f".ci/run names {path}")


if __name__ == "__main__":
    unittest.main()
