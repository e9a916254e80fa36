"""Defines the data that scenarios work on, and clients that read it."""

import contextlib
import threading
import time
from collections.abc import Iterator

from lib.client import prefix_range
from lib.grpc_client import Connection, message
from lib.member import Member

BUDGET_MIB = 64
DATA = prefix_range("data/")


def data_keys(number: int) -> Iterator[bytes]:
    return (b"data/%06d" % index for index in range(number))


def watch_request(*options: tuple[int, int]) -> bytes:
    return message((1, message((1, b"data/"), (2, b"data0"), *options)))


@contextlib.contextmanager
def background_reader(member: Member, calls: list[tuple[str, bytes]], pause: float) -> Iterator[None]:
    """Starts gRPC calls, and reads their responses with a pause after each read."""

    def read() -> None:
        with contextlib.suppress(OSError):
            while True:
                connection.receive()
                time.sleep(pause)

    with Connection(member.url) as connection:
        for method, request in calls:
            connection.send(method, request)
        threading.Thread(target=read, daemon=True).start()
        yield
        assert connection.received_bytes, "the reader received nothing, so the scenario tested nothing"
