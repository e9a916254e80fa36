#!/usr/bin/env python3
"""Plants mistakes in copies of the manual, and checks that scripts/procedures/run.sh fails for the right reason."""

import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "scripts"))
from lib.outcome import FAILED, RETRYABLE, SKIPPED, fail, retryable, skip

FORCE, POINT = "disaster-recovery/force-new-cluster", "continuous-backup/to-a-point"
MEMBERS = "--initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380"
NEW_BLOCK = "   ```sh\n   almadia status\n   ```\n"


class Mistake(NamedTuple):
    description: str
    # The argument of run.sh, which begins with the name of the page.
    selection: str
    # The first `correct` after this step's marker is replaced.
    step: str
    correct: str
    wrong: str
    error: str


MISTAKES = [
    Mistake("separate clusters", POINT, "restore-to-time", MEMBERS, "", "number of clusters: expected 1, found 3"),
    Mistake(
        "a valid flag that restores the wrong point",
        "disaster-recovery/from-continuous-backup",
        "restore-to-revision",
        "--to-revision 91764",
        "--retry-for 91764s",
        "data of a: expected",
    ),
    Mistake("other output than shown", "tutorial", "change", "--rev 2", "--rev 4", "did not print `red`"),
    Mistake("an unused step", "undo", "plan", "```\n", f"```\n<!-- step: new -->\n{NEW_BLOCK}", "runs undo:new"),
    Mistake("an unknown flag", FORCE, "force", "--force-new-cluster", "--force-cluster", "on b exited with code 2"),
    Mistake("an unmarked block", FORCE, "force", "```\n", f"```\n{NEW_BLOCK}", "unmarked code block"),
    Mistake("an empty reason", FORCE, "force", "```\n", f"```\n<!-- exempt: -->\n{NEW_BLOCK}", "unmarked code block"),
    Mistake("a missing script", FORCE, "force", "production.sh", "missing.sh", "which does not exist"),
]


def run_with(mistake: Mistake) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as docs:
        shutil.copytree(ROOT / "docs", docs, dirs_exist_ok=True)
        name = mistake.selection.partition("/")[0] + ".md"
        page = next(path for path in (Path(docs, "operating", name), Path(docs, name)) if path.exists())
        before, marker, after = page.read_text().partition(f"<!-- step: {mistake.step} -->")
        if mistake.correct not in after:
            fail(f"{page.name} has no `{mistake.correct}` after the step {mistake.step}")
        page.write_text(before + marker + after.replace(mistake.correct, mistake.wrong, 1))
        command = [str(ROOT / "scripts/procedures/run.sh"), "--docs", docs, mistake.selection]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


def main() -> None:
    # Installs missing programs before the parallel runs need them.
    if code := subprocess.call([ROOT / "scripts/procedures/run.sh", "--help"], stdout=subprocess.DEVNULL):
        sys.exit(code)
    with ThreadPoolExecutor(4) as pool:
        for mistake, done in zip(MISTAKES, pool.map(run_with, MISTAKES), strict=True):
            if done.returncode != FAILED or mistake.error not in done.stdout:
                print(done.stdout)
                end = {SKIPPED: skip, RETRYABLE: retryable}.get(done.returncode, fail)
                end(f"{mistake.description}: expected code 1 and `{mistake.error}`, found code {done.returncode}")
            print(f"caught: {mistake.description}")


if __name__ == "__main__":
    main()
