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


def artifacts(*arguments: str) -> set[Path]:
    """Returns the files that a command uses, compiled now or earlier. Their names depend on features and profile."""
    messages = cargo(*arguments, "--message-format=json")
    return {Path(name) for message in messages for name in message.get("filenames", [])}


def documents_in(artifact: Path) -> list[str]:
    """Returns the Markdown files that the compiler read for an artifact."""
    inputs = artifact.with_name(artifact.stem.removeprefix("lib") + ".d")
    return [word for word in inputs.read_text().split() if word.endswith(".md")] if inputs.exists() else []


def main() -> None:
    shared = artifacts("test", "--workspace", "--no-run")
    own = [path for path in shared if "almadia" in path.name or not path.suffix]
    if documents := {name for path in own for name in documents_in(path) if (ROOT / name).is_relative_to(ROOT)}:
        sys.exit(f"FAILED: an edit of {', '.join(sorted(documents))} causes a rebuild; read it at run time")
    packages = cargo("metadata", "--no-deps", "--format-version=1")[0]["packages"]
    tested = [package["name"] for package in packages if any(target["test"] for target in package["targets"])]
    for command in [["build"], *(["test", "--no-run", "-p", name] for name in tested)]:
        if extra := artifacts(*command) - shared:
            names = " ".join(sorted(path.name for path in extra))
            sys.exit(f"FAILED: `cargo {' '.join(command)}` compiles again (see CONTRIBUTING.md, Dependencies): {names}")
    print(f"shared-build.py: ok: the binary and the tests of {len(tested)} crates share one build")


if __name__ == "__main__":
    main()
