#!/usr/bin/env python3
"""Checks that the everyday commands share one build, and that no document is an input of it."""

import json
import subprocess
import sys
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


def main() -> None:
    shared = artifacts("test", "--workspace", "--no-run")
    if documents := {name for path in shared.values() for name in documents_in(path)}:
        sys.exit(f"FAILED: an edit of {', '.join(sorted(documents))} causes a rebuild; read it at run time")
    packages = cargo("metadata", "--no-deps", "--format-version=1")[0]["packages"]
    tested = [package["name"] for package in packages if any(target["test"] for target in package["targets"])]
    for command in [["build"], *(["test", "--no-run", "-p", name] for name in tested)]:
        if names := " ".join(path.name for inode, path in artifacts(*command).items() if inode not in shared):
            sys.exit(f"FAILED: `cargo {' '.join(command)}` compiles again (see CONTRIBUTING.md, Dependencies): {names}")
    print(f"shared-build.py: ok: the binary and the tests of {len(tested)} crates share one build")


if __name__ == "__main__":
    main()
