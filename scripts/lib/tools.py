"""Installs or builds the real programs that tests need. One that is unavailable skips the test."""

import fcntl
import functools
import os
import shutil
import subprocess
from pathlib import Path

from .outcome import skip

SCRIPTS = Path(__file__).resolve().parents[1]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "almadia-tools"


@functools.cache
def install(commands: str) -> str:
    """Runs functions of tools.sh, such as `need_packages age=age`, and returns their output."""
    # Concurrent tests must not install the same package twice, or use it half-installed.
    with (SCRIPTS / "lib/tools.sh").open() as tools:
        fcntl.flock(tools, fcntl.LOCK_EX)
        done = subprocess.run(["bash", "-c", f'source "$0" && {commands}', tools.name], capture_output=True, text=True)
    return skip(f"{commands}: {done.stderr}") if done.returncode else done.stdout.strip()


def conda_program(name: str, package: str) -> str:
    """Returns the path of a program from conda-forge; `package` is NAME=VERSION."""
    return install(f"conda_program {name} {package}")


def find_etcd() -> str:
    """Returns ALMADIA_ETCD_BIN, or else builds etcd 3.7. etcdctl is in the same directory."""
    if not (binary := os.environ.get("ALMADIA_ETCD_BIN")):
        install(f"'{SCRIPTS}/build-etcd.sh' '{CACHE}/etcd-3.7'")
    return binary or f"{CACHE}/etcd-3.7/bin/etcd"


@functools.cache
def go_program(name: str, source: Path, *flags: str, **env: str) -> Path:
    """Builds the package in `source`. The first build can take minutes; later ones find the program up to date."""
    if not shutil.which("go"):
        skip(f"{name} needs Go to be built, and there is none")
    go = functools.partial(subprocess.run, cwd=source, env=os.environ | env, stdout=subprocess.DEVNULL)
    with (source / "main.go").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if go(["go", "list", "-deps", *flags]).returncode:
            skip(f"the Go modules of {name} cannot be downloaded")
        go(["go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", *flags, "-o", CACHE / name], check=True)
    return CACHE / name


def libraries(program: str | Path) -> dict[str, Path]:
    """Returns the loader and the libraries of a program, by their paths in an image or a guest."""
    lines = subprocess.check_output([SCRIPTS / "lib/libraries.sh", program], text=True).splitlines()
    return {place: Path(file) for file, place in map(str.split, lines)}
