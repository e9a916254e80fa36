"""Relays TCP connections, and acts once at a chosen point of the traffic, so that a test needs no lucky timing."""

import contextlib
import socket
import threading
from collections.abc import Callable
from typing import Literal

from lib.member import LOOPBACK


class Relay:
    """Calls `action` before it forwards the first chunk for which `is_due(chunk, bytes so far)` holds."""

    def __init__(
        self,
        stack: contextlib.ExitStack,
        url: str,
        direction: Literal["requests", "responses"],
        is_due: Callable[[bytes, int], bool],
        action: Callable[[], object],
    ) -> None:
        self._port, self._direction, self._is_due, self._action = int(url.rsplit(":", 1)[1]), direction, is_due, action
        self._listener = stack.enter_context(socket.create_server((LOOPBACK, 0)))
        self._bytes = 0
        self.has_acted = False
        self.url = f"{url.rsplit(':', 1)[0]}:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                server = socket.create_connection((LOOPBACK, self._port))
                for arguments in ((client, server, "requests"), (server, client, "responses")):
                    threading.Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, source: socket.socket, sink: socket.socket, direction: str) -> None:
        with contextlib.suppress(OSError):
            while chunk := source.recv(1 << 16):
                if direction == self._direction and not self.has_acted:
                    self._bytes += len(chunk)
                    if self._is_due(chunk, self._bytes):
                        self.has_acted = True
                        self._action()
                sink.sendall(chunk)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)
