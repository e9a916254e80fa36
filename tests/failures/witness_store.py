"""Runs the store of a witness behind a TCP proxy that delays or loses its traffic."""

import contextlib
import socket
import threading
import time
import urllib.parse

from lib.member import LOOPBACK, Member, server_command
from lib.resources import mount_tmpfs
from tests.fixtures.testbed import Testbed


class WitnessStore:
    """One more member, as a cluster of its own. The proxy listens on all addresses of the scenario's namespace."""

    def __init__(self, bed: Testbed) -> None:
        self.delay_seconds = 0.0
        # The traffic of these hosts is held, as TCP would retransmit it.
        self.cut_off: set[str] = set()
        # A request with these bytes takes effect, but its connection is closed without a response.
        self.loses_response_to: bytes | None = None
        self.lost_count = 0
        self.member = bed.enter_context(Member(*server_command(bed.binary), "--bcrypt-cost=4", name="witness"))
        volume = mount_tmpfs(bed.directory / "witness", 1024)
        self.member.data_dir, self.member.log = volume / "data", bed.directory / "witness.log"
        self.member.start()
        self._listener = socket.create_server(("", 0))
        threading.Thread(target=self._accept, daemon=True).start()

    def flag(self, host: str) -> str:
        return f"--witness=etcd://{host}:{self._listener.getsockname()[1]}/site"

    def cut(self, member: Member) -> None:
        self.cut_off.add(str(urllib.parse.urlsplit(member.url).hostname))

    def heal(self) -> None:
        self.delay_seconds, self.cut_off, self.loses_response_to = 0, set(), None
        if not self.member.pid:
            self.member.start()

    def _accept(self) -> None:
        while True:
            client, (host, _) = self._listener.accept()
            threading.Thread(target=self._serve, args=(client, host), daemon=True).start()

    def _serve(self, client: socket.socket, host: str) -> None:
        address = LOOPBACK, urllib.parse.urlsplit(self.member.url).port or 0
        with contextlib.suppress(OSError), client, socket.create_connection(address) as store:
            is_muted = threading.Event()
            for connection in client, store:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._respond, args=(store, client, is_muted), daemon=True).start()
            while not is_muted.is_set() and (request := client.recv(1 << 16)):
                while host in self.cut_off:
                    time.sleep(0.05)
                if (lost := self.loses_response_to) is not None and lost in request:
                    is_muted.set()
                    self.lost_count += 1
                store.sendall(request)
            # The store would cancel a request whose connection is closed at once.
            time.sleep(0.3)
            store.shutdown(socket.SHUT_RDWR)

    def _respond(self, store: socket.socket, client: socket.socket, is_muted: threading.Event) -> None:
        with contextlib.suppress(OSError):
            while response := store.recv(1 << 16):
                time.sleep(self.delay_seconds)
                if not is_muted.is_set():
                    client.sendall(response)
        with contextlib.suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)
