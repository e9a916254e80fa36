"""Provides a temporary repository in which the CI runner runs stand-in stages."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

RUNNER = Path(__file__).parents[2] / ".ci/runner.py"
# Without the settings of the run that these tests are a part of.
ENVIRONMENT = {"PATH": os.environ["PATH"]}


class Repository:
    """Is the working directory."""

    def __init__(self) -> None:
        self.stages: dict[str, str] = {}
        for directory in (".ci", "crates"):
            Path(directory).mkdir()
        self.sh("git init; echo local >.gitignore; touch crates/lib.rs")
        self.commit()

    def sh(self, command: str) -> str:
        return subprocess.check_output(["sh", "-ec", command], env=ENVIRONMENT, text=True).strip()

    def commit(self) -> str:
        return self.sh("git add -A; git -c user.name=a -c user.email=a@example.org commit -qm a; git rev-parse HEAD")

    def stage(self, names: str, command: str = "true", tier: str = "always", seconds: int = 100) -> None:
        for name in names.split():
            self.stages[name] = f"{name} | {tier} | {seconds} | echo {name} >>ran; {command}"

    def run(self, *options: str, **env: str) -> tuple[int, str]:
        """Returns the exit code and the stages in the order of their attempts; sets `output` and `last_line`."""
        Path("table").write_text("\n".join(self.stages.values()))
        Path("ran").write_text("")
        command = [sys.executable, "-B", str(RUNNER), "--table=table", "--history=local", *options]
        done = subprocess.run(command, env=ENVIRONMENT | env, capture_output=True, text=True)
        self.output = done.stdout + done.stderr
        assert "Traceback" not in self.output
        self.last_line = self.output.splitlines()[-1]
        return done.returncode, " ".join(Path("ran").read_text().split())


@pytest.fixture
def ci(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    monkeypatch.chdir(tmp_path)
    return Repository()
