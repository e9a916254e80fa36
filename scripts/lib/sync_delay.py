"""Delays or blocks the fsync and fdatasync calls of a child process, with seccomp user notification.

Unlike LD_PRELOAD this reaches Go programs, and unlike ptrace it costs nothing for other system calls. Run as a program,
this file installs the filter on itself, passes the notification descriptor to a `SyncDelay`, and executes the member:

    sync_delay.py SOCKET COMMAND...
"""

import contextlib
import ctypes
import errno
import fcntl
import math
import os
import platform
import select
import signal
import socket
import struct
import sys
import threading
import time
from pathlib import Path

HANG = math.inf

# The numbers of seccomp, fsync and fdatasync.
SYSCALLS = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}
# From linux/seccomp.h, linux/bpf_common.h and linux/prctl.h.
PR_SET_NO_NEW_PRIVS, SET_MODE_FILTER = 38, 1
FLAG_NEW_LISTENER, FLAG_WAIT_KILLABLE_RECV = 1 << 3, 1 << 5
RET_USER_NOTIF, RET_ALLOW = 0x7FC00000, 0x7FFF0000
IOCTL_NOTIF_RECV, IOCTL_NOTIF_SEND, NOTIF_BYTES, RESPONSE_CONTINUE = 0xC0502100, 0xC0182101, 80, 1
BPF_LOAD_WORD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06


class SyncDelay:
    """Holds each sync of one member for `seconds`. A change of `seconds` also applies to the syncs being held."""

    def __init__(self, address: Path) -> None:
        self.seconds = 0.0
        self.delayed_count = 0
        # Syncs return EIO after their delay.
        self.fails = False
        # If set, syncs outside this directory are unaffected.
        self.directory: Path | None = None
        self.wrapper = [sys.executable, "-B", __file__, str(address)]
        self._server = socket.create_server(str(address), family=socket.AF_UNIX)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            with self._server.accept()[0] as connection:
                descriptors = socket.recv_fds(connection, 1, 1)[1]
            for listener in descriptors:
                self._supervise(listener)
                os.close(listener)

    def _supervise(self, listener: int) -> None:
        """Returns when the process has exited."""
        poller = select.poll()
        poller.register(listener, select.POLLIN)
        held: list[tuple[float, bytes]] = []
        while True:
            for _, events in self._poll(poller, held[0][0] if held else None):
                if events & select.POLLHUP:
                    return
                # The calling thread may have been killed since.
                with contextlib.suppress(FileNotFoundError):
                    notification = bytearray(NOTIF_BYTES)
                    fcntl.ioctl(listener, IOCTL_NOTIF_RECV, notification)
                    if not self._affects(notification):
                        respond(listener, bytes(notification[:8]), fails=False)
                        continue
                    held.append((time.monotonic(), bytes(notification[:8])))
                    self.delayed_count += self.seconds > 0 or self.fails
            while held and held[0][0] + self.seconds <= time.monotonic():
                respond(listener, held.pop(0)[1], self.fails)

    def _poll(self, poller: select.poll, held_since: float | None) -> list[tuple[int, int]]:
        """Returns when the oldest sync is due, and otherwise soon enough to notice a change of `seconds`."""
        if held_since is None:
            return poller.poll()
        remaining = max(0, held_since + self.seconds - time.monotonic())
        if remaining < 0.001:
            # poll rounds up to whole milliseconds.
            time.sleep(remaining)
        return poller.poll(int(min(5, remaining * 1000)))

    def _affects(self, notification: bytearray) -> bool:
        if not (directory := self.directory):
            return True
        # The fields pid and data.args[0] of struct seccomp_notif.
        thread, descriptor = struct.unpack_from("8xI20xQ", notification)
        with contextlib.suppress(OSError):
            return Path(f"/proc/{thread}/fd/{descriptor}").readlink().is_relative_to(directory)
        return False


def respond(listener: int, notification_id: bytes, fails: bool) -> None:
    error, flags = (-errno.EIO, 0) if fails else (0, RESPONSE_CONTINUE)
    with contextlib.suppress(FileNotFoundError):
        fcntl.ioctl(listener, IOCTL_NOTIF_SEND, bytearray(notification_id + struct.pack("qiI", 0, error, flags)))


def install_filter() -> int:
    """Returns the descriptor on which this process's syncs are announced from now on."""
    seccomp, fsync, fdatasync = SYSCALLS[platform.machine()]
    instructions = [
        (BPF_LOAD_WORD, 0, 0, 0),
        (BPF_JUMP_IF_EQUAL, 2, 0, fsync),
        (BPF_JUMP_IF_EQUAL, 1, 0, fdatasync),
        (BPF_RETURN, 0, 0, RET_ALLOW),
        (BPF_RETURN, 0, 0, RET_USER_NOTIF),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    # Without WAIT_KILLABLE_RECV each signal of Go's runtime would restart the sync, and with it the delay.
    listener: int = libc.syscall(seccomp, SET_MODE_FILTER, FLAG_NEW_LISTENER | FLAG_WAIT_KILLABLE_RECV, program)
    if listener < 0:
        sys.exit(f"cannot install a seccomp filter (needs Linux 5.19 or later): {os.strerror(ctypes.get_errno())}")
    return listener


if __name__ == "__main__":
    with socket.socket(socket.AF_UNIX) as supervisor:
        supervisor.connect(sys.argv[1])
        socket.send_fds(supervisor, [b"."], [install_filter()])
    # Python ignores this signal, and the member would inherit that.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execvp(sys.argv[2], sys.argv[2:])
