"""Moves this process into new namespaces, in which it may mount and configure the network as root."""

import ctypes
import os
import signal
import subprocess
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
# From linux/sched.h and linux/prctl.h.
NEW_MOUNTS, NEW_USERS, NEW_PIDS, NEW_NETWORK, PR_SET_PDEATHSIG = 1 << 17, 1 << 28, 1 << 29, 1 << 30, 1


def enter_namespaces(own_processes: bool = True) -> None:
    """Returns in a network without a route. The end of its last process removes all mounts and devices.

    With `own_processes`, it returns in a child, as process 1, whose exit ends all others.
    """
    user, group = os.geteuid(), os.getegid()
    if LIBC.unshare(NEW_MOUNTS | NEW_NETWORK | (NEW_PIDS if own_processes else 0) | (NEW_USERS if user else 0)):
        raise OSError(os.strerror(ctypes.get_errno()))
    if user:
        for name, text in {"setgroups": "deny", "uid_map": f"0 {user} 1", "gid_map": f"0 {group} 1"}.items():
            Path("/proc/self", name).write_text(text)
    if own_processes:
        if child := os.fork():
            try:
                os.waitpid(child, 0)
            finally:
                os._exit(0)
        LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    os.environ["PATH"] += ":/usr/sbin"
    commands = ["mount --make-rprivate /", *["mount -nt proc proc /proc"] * own_processes, "ip link set lo up"]
    subprocess.run(["sh", "-ec", "; ".join(commands)], check=True)
