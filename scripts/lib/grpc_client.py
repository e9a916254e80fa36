"""Calls etcd's gRPC API with control over when responses are read, which gRPC libraries do not offer."""

import contextlib
import socket
import struct
import urllib.parse
from collections.abc import Iterator

from .outcome import skip

# Tests are collected without it.
with contextlib.suppress(ImportError):
    import h2.connection
    import h2.errors
    import h2.events
    import h2.exceptions
    import h2.settings

WINDOW_BYTES_MAX = 2**31 - 1


def message(*fields: tuple[int, int | bytes]) -> bytes:
    """Encodes a protobuf message from field numbers and values."""
    return b"".join(
        _varint(number << 3) + _varint(value)
        if isinstance(value, int)
        else _varint(number << 3 | 2) + _varint(len(value)) + value
        for number, value in fields
    )


def _varint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _varint(value >> 7)


class Connection(contextlib.AbstractContextManager["Connection"]):
    """One HTTP/2 connection. Its windows are as large as possible, so only reading the socket paces the server."""

    def __init__(self, url: str, timeout: float = 60) -> None:
        if "h2" not in globals():
            skip("the package h2 is missing; scripts/test.sh installs it")
        address = urllib.parse.urlsplit(url)
        self._authority = address.netloc
        self._socket = socket.create_connection((str(address.hostname), address.port or 80), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._h2 = h2.connection.H2Connection()
        self._h2.initiate_connection()
        self._h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES_MAX})
        self._h2.increment_flow_control_window(WINDOW_BYTES_MAX - 65535)
        self._results: dict[int, dict[bytes, bytes]] = {}
        self.received_bytes = 0
        self._flush()
        # The server's settings: its limits apply to the first request already.
        self.receive()

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def send(self, method: str, request: bytes, *, end_stream: bool = True, cancel: bool = False) -> int:
        """Starts a call, such as "KV/Put", and returns its stream without waiting for the response."""
        stream = self._h2.get_next_available_stream_id()
        headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}"}
        headers |= {":authority": self._authority, "content-type": "application/grpc", "te": "trailers"}
        self._h2.send_headers(stream, list(headers.items()))
        for chunk in self._chunks(stream, struct.pack(">BI", 0, len(request)) + request):
            self._h2.send_data(stream, chunk)
        if cancel:
            self._h2.reset_stream(stream, h2.errors.ErrorCodes.CANCEL)
        elif end_stream and stream not in self._results:
            self._h2.end_stream(stream)
        self._flush()
        return stream

    def has_free_stream(self) -> bool:
        return bool(self._h2.open_outbound_streams < self._h2.remote_settings.max_concurrent_streams)

    def call(self, method: str, request: bytes) -> bool:
        """Waits for the end of a call. Raises OSError unless it succeeded."""
        stream = self.send(method, request)
        while stream not in self._results:
            self.receive()
        result = self._results.pop(stream)
        if result.get(b"grpc-status") != b"0":
            raise OSError(f"{method} failed: {urllib.parse.unquote(result.get(b'grpc-message', b'stream reset'))}")
        return True

    def receive(self, size: int = 1 << 16) -> None:
        """Reads from the socket once, and discards response bodies."""
        if not (data := self._socket.recv(size)):
            raise ConnectionError("the server closed the connection")
        try:
            events = self._h2.receive_data(data)
        except h2.exceptions.ProtocolError as error:
            # The library rejects every frame after a GOAWAY.
            raise ConnectionError(str(error)) from error
        for event in events:
            if isinstance(event, h2.events.DataReceived):
                self.received_bytes += len(event.data)
            elif isinstance(event, h2.events.StreamReset):
                self._results.setdefault(event.stream_id, {})
            elif isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived) and event.stream_ended:
                self._results[event.stream_id] = {name: value for name, value in event.headers}
        self._flush()

    def _chunks(self, stream: int, body: bytes) -> Iterator[bytes]:
        """Splits a body as flow control allows, until it is sent or the server has ended the call."""
        offset = 0
        while offset < len(body) and stream not in self._results:
            size = min(self._h2.local_flow_control_window(stream), self._h2.max_outbound_frame_size)
            if size > 0:
                yield body[offset : offset + size]
                offset += size
            else:
                self._flush()
                self.receive()

    def _flush(self) -> None:
        self._socket.sendall(self._h2.data_to_send())
