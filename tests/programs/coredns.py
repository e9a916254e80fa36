"""Runs CoreDNS, which serves TXT records from the cluster."""

import json
import socket
import struct

from lib.member import LOOPBACK, free_port
from lib.tools import conda_program

from .program import REQUEST_TIMEOUT_SECONDS, Program

PACKAGE = "coredns=1.8.4"
# RFC 1035, sections 3.2.2, 3.2.4 and 4.1.1.
TYPE_TXT, CLASS_IN, NO_ERROR, NAME_ERROR = 16, 1, 0, 3


class CoreDns(Program):
    def start(self) -> None:
        self.port = free_port()
        endpoints = " ".join(member.url for member in self.cluster)
        plugins = f"bind {LOOPBACK}\nerrors\netcd {{\npath /skydns\nendpoint {endpoints}\n}}"
        (self.directory / "Corefile").write_text(f"test:{self.port} {{\n{plugins}\n}}\n")
        self.spawn("coredns", [conda_program("coredns", PACKAGE), "-conf", "Corefile"])
        self.wait_for("CoreDNS", lambda: self.read("absent") is None)

    def write(self, key: str, value: str) -> None:
        self.store_put({f"/skydns/test/{key}": json.dumps({"text": value})})
        # Keeps CoreDNS's own connections busy during the failover. Its failure does not undo the acknowledgement.
        try:
            self.read(key)
        except OSError as error:
            print(f"coredns: a query for {key} failed: {error}")

    def read(self, key: str) -> str | None:
        header = struct.pack("!6H", 1, 0, 1, 0, 0, 0)
        name = b"".join(bytes([len(label)]) + label.encode() for label in (key, "test", ""))
        with socket.socket(type=socket.SOCK_DGRAM) as connection:
            connection.settimeout(REQUEST_TIMEOUT_SECONDS)
            connection.connect((LOOPBACK, self.port))
            connection.send(header + name + struct.pack("!2H", TYPE_TXT, CLASS_IN))
            response = connection.recv(512)
        _, flags, _, answer_count = struct.unpack_from("!4H", response)
        if flags & 0xF not in (NO_ERROR, NAME_ERROR):
            raise OSError(f"DNS response code {flags & 0xF}")
        # The response ends with the text of its only record, after two lengths whose first byte is zero.
        return response[response.rindex(b"\0") + 3 :].decode() if answer_count else None
