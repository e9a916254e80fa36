"""Plants mistakes in copies of the manual, and checks that scripts/procedures/run.sh fails for the right reason."""

import shutil
import subprocess
from typing import NamedTuple

import pytest

from lib.manual import ROOT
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
    Mistake("separate clusters", POINT, "restore-to-time", MEMBERS, "", "the members form 3 clusters"),
    Mistake(
        "a valid flag that restores the wrong point",
        "disaster-recovery/from-continuous-backup",
        "restore-to-revision",
        "--to-revision 91764",
        "--retry-for 91764s",
        "wrong data on a",
    ),
    Mistake("other output than shown", "tutorial", "change", "--rev 2", "--rev 4", "did not print `red`"),
    Mistake("an unused step", "undo", "plan", "```\n", f"```\n<!-- step: new -->\n{NEW_BLOCK}", "runs undo:new"),
    Mistake("an unknown flag", FORCE, "force", "--force-new-cluster", "--force-cluster", "on b exited with code 2"),
    Mistake("an unmarked block", FORCE, "force", "```\n", f"```\n{NEW_BLOCK}", "unmarked code block"),
    Mistake("an empty reason", FORCE, "force", "```\n", f"```\n<!-- exempt: -->\n{NEW_BLOCK}", "unmarked code block"),
    Mistake("a missing script", FORCE, "force", "production.sh", "missing.sh", "which does not exist"),
]


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.description.replace(" ", "-"))
def test_caught(mistake, tmp_path):
    docs = shutil.copytree(ROOT / "docs", tmp_path / "docs")
    name = mistake.selection.partition("/")[0] + ".md"
    page = next(path for path in (docs / "operating" / name, docs / name) if path.exists())
    before, marker, after = page.read_text().partition(f"<!-- step: {mistake.step} -->")
    assert mistake.correct in after
    page.write_text(before + marker + after.replace(mistake.correct, mistake.wrong, 1))
    # Without source lines, which contain the messages too.
    command = [ROOT / "scripts/procedures/run.sh", "--tb=line", "--docs", docs, mistake.selection]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != FAILED or mistake.error not in done.stdout:
        print(done.stdout)
        end = {SKIPPED: skip, RETRYABLE: retryable}.get(done.returncode, fail)
        end(f"expected code 1 and `{mistake.error}`, found code {done.returncode}")
