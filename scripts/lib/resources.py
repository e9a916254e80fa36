"""Limits and measures the memory and the volumes of members, and shifts their clocks. Mounts need a namespace."""

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .outcome import retryable

MIB = 1 << 20


def memory_goal_mib(budget_mib: int) -> int:
    return budget_mib * 5 // 4 + 64


def mount_tmpfs(directory: Path, size_mib: int) -> Path:
    directory.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", directory], check=True)
    return directory


@contextlib.contextmanager
def memory_limit(parent: Path, limit_bytes: int) -> Iterator[list[str]]:
    """Yields a wrapper that runs a command in a child of this control group. It must exit before the block ends."""
    group = Path(tempfile.mkdtemp(prefix="almadia-failures-", dir=parent))
    try:
        # The names in cgroup v2 and v1.
        limits = [group / name for name in ("memory.max", "memory.limit_in_bytes") if (group / name).exists()]
        if not limits:
            retryable(f"{parent} is not a control group whose children have the memory controller")
        limits[0].write_text(str(limit_bytes))
        yield ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        group.rmdir()


def fill_directory(directory: Path) -> Path:
    """Takes all free space of a volume, and returns the file that holds it."""
    filler = directory / "filler"
    with contextlib.suppress(OSError), filler.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(MIB))
    return filler


def shifted_clock(offset: str) -> dict[str, str]:
    """Returns the environment that shifts a process's wall clock."""
    # libfaketime names its shared memory by process ID, which is the same in many scenarios.
    mount_tmpfs(Path("/dev/shm"), 1)
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def reset_peak_memory(pid: int | None) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_memory_mib(pid: int | None) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024
