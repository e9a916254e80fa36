"""Identifies the product code by its contents, so that an edit of a document, a test or the history changes nothing."""

import hashlib
import os
import re
import subprocess
import tempfile

# Git pathspecs of all that the binary, the packages, the images and the chart are made from.
PATHS = [
    *("crates", "proto", "Cargo.toml", "Cargo.lock", ".cargo", "rust-toolchain.toml"),
    *("deploy", "Dockerfile", ".dockerignore", "xtask/src/dist*", "scripts/dist*"),
    *("scripts/build-musl.sh", "scripts/build-push.sh", "scripts/lib/images.sh"),
    *(":(exclude)*.md", ":(exclude)crates/almadia-sim"),
    *(f":(exclude,glob)crates/**/{tests}" for tests in ("tests/**", "tests.rs", "*_tests.rs")),
]
UNKNOWN = "unknown"


def git(*arguments: str, stdin: bytes = b"", **env: str) -> bytes:
    return subprocess.check_output(["git", *arguments], input=stdin, env=os.environ | env, stderr=subprocess.DEVNULL)


def head() -> str:
    try:
        return git("rev-parse", "HEAD").decode().strip()
    except (OSError, subprocess.CalledProcessError):
        return UNKNOWN


def fingerprint(commit: str | None = None) -> str:
    """Hashes the product code of a commit, or else of the working tree, with its uncommitted and untracked files."""
    try:
        with tempfile.TemporaryDirectory() as directory:
            index = f"{directory}/index"
            if commit:
                git("read-tree", commit, GIT_INDEX_FILE=index)
            else:
                files = git("ls-files", "-z", "--cached", "--others", "--exclude-standard", *PATHS)
                update = ["update-index", "--add", "--remove", "--info-only", "-z", "--stdin"]
                git(*update, stdin=files, GIT_INDEX_FILE=index)
            return hashlib.sha256(git("ls-files", "-z", "--stage", *PATHS, GIT_INDEX_FILE=index)).hexdigest()[:12]
    except (OSError, subprocess.CalledProcessError):
        return UNKNOWN


def commit_of(binary: str) -> str:
    """Only a release build knows its commit."""
    found = re.search(r"\(commit (\w+)", subprocess.check_output([binary, "--version"], text=True))
    return found[1] if found else UNKNOWN
