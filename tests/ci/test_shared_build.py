"""Checks that the everyday commands share one build, and that no document is an input of it."""

import json
import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]


def cargo(*arguments: str) -> list[dict[str, Any]]:
    output = subprocess.check_output(["cargo", *arguments, "--locked", "--quiet"], cwd=ROOT, text=True)
    return [json.loads(line) for line in output.splitlines()]


def artifacts(*arguments: str) -> dict[int, Path]:
    """Returns the files that a command uses, compiled now or earlier, by inode: Cargo gives some a second name."""
    messages = cargo(*arguments, "--message-format=json")
    return {Path(name).stat().st_ino: Path(name) for message in messages for name in message.get("filenames", [])}


def documents_in(artifact: Path) -> list[str]:
    """Returns the repository's Markdown files that the compiler read for an artifact."""
    inputs = artifact.with_name(artifact.stem.removeprefix("lib") + ".d")
    names = inputs.read_text().split() if inputs.exists() else []
    return [name for name in names if name.endswith(".md") and (ROOT / name).is_relative_to(ROOT)]


def test_shared_build():
    shared = artifacts("test", "--workspace", "--no-run")
    documents = {name for path in shared.values() for name in documents_in(path)}
    assert not documents, "an edit of a document causes a rebuild; read it at run time"
    packages = cargo("metadata", "--no-deps", "--format-version=1")[0]["packages"]
    tested = [package["name"] for package in packages if any(target["test"] for target in package["targets"])]
    for command in [["build"], *(["test", "--no-run", "-p", name] for name in tested)]:
        names = [path.name for inode, path in artifacts(*command).items() if inode not in shared]
        assert not names, f"`cargo {' '.join(command)}` compiles again (see CONTRIBUTING.md, Dependencies)"
