"""Calls the JSON gateway over persistent connections, fast enough for thousands of requests a second."""

import asyncio
import json
import math
import time
import urllib.parse
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Self

REQUEST_TIMEOUT_SECONDS = 30


class Rejected(OSError):
    """The server responded with an error."""


def percentile(values: Sequence[float], fraction: float) -> float:
    return sorted(values)[math.ceil(len(values) * fraction) - 1] if values else math.inf


class Connection:
    """One HTTP/1.1 connection, which carries one request at a time and is opened again after an error."""

    def __init__(self, url: str, token: str | None = None) -> None:
        self._address = urllib.parse.urlsplit(url)
        self._headers = f"Host: {self._address.netloc}\r\n" + (f"Authorization: {token}\r\n" if token else "")
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._streams:
            self._streams[1].close()
        self._streams = None

    async def call(self, path: str, **request: Any) -> Any:
        """Raises OSError, as `Member.call` does."""
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                status, response = await self._exchange(path, json.dumps(request).encode())
        except (OSError, EOFError) as error:
            self.close()
            raise ConnectionError(repr(error)) from error
        if status != 200:
            raise Rejected(response.decode(errors="replace"))
        return json.loads(response)

    async def _exchange(self, path: str, body: bytes) -> tuple[int, bytes]:
        self._streams = self._streams or await asyncio.open_connection(self._address.hostname, self._address.port)
        reader, writer = self._streams
        writer.write(f"POST /v3/{path} HTTP/1.1\r\n{self._headers}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        status = int(head.split()[1])
        if length := head.partition(b"\r\ncontent-length:")[2].split():
            return status, await reader.readexactly(int(length[0]))
        response = b""
        while size := int(await reader.readline(), 16):
            response += (await reader.readexactly(size + 2))[:-2]
        while await reader.readline() not in (b"\r\n", b""):
            pass
        return status, response


async def at_rate(per_second: float, first_at: float, until: float, send: Callable[[float], Awaitable[None]]) -> None:
    """Calls `send` with the time at which each request is due, so that a slow response delays no measurement."""
    due = first_at
    while due < until:
        await asyncio.sleep(due - time.monotonic())
        await send(due)
        due += 1 / per_second
