#!/usr/bin/env python3
"""Selects the binary that a script runs: the one in ALMADIA, or else the one that Cargo has built.

Shell scripts run `binary.py [--release]`, which prints its absolute path.
"""

import os
import shutil
import sys
from pathlib import Path

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[2] / "target").absolute()
DEBUG, RELEASE = str(TARGET / "debug/almadia"), str(TARGET / "release/almadia")


def selected_binary(default: str = DEBUG) -> str:
    return os.environ.get("ALMADIA") or default


def default_to_release() -> None:
    """For scripts that measure. Call it before importing lib.member, which reads the selection once."""
    os.environ["ALMADIA"] = selected_binary(RELEASE)


def require_binary(binary: str) -> str:
    """Returns the absolute path, or fails the script if the binary is missing."""
    if found := shutil.which(binary) or shutil.which(os.path.abspath(binary)):
        return os.path.abspath(found)
    build = {DEBUG: "cargo build", RELEASE: "cargo build --release"}.get(binary)
    sys.exit(f"FAILED: {binary} is not an executable file" + (f": run `{build}`, or set ALMADIA" if build else ""))


if __name__ == "__main__":
    print(require_binary(selected_binary(RELEASE if "--release" in sys.argv else DEBUG)))
