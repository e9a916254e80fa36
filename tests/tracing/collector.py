"""Builds and runs the OpenTelemetry Collector of scripts/tracing/collector, and reads the spans that it receives."""

import dataclasses
import json
import socket
from pathlib import Path
from typing import Any

from lib.cluster import Certificates
from lib.member import LOOPBACK, free_port
from lib.process import Process
from lib.tools import SCRIPTS, go_program


@dataclasses.dataclass(frozen=True)
class Span:
    id: str
    parent_id: str
    name: str
    start_ns: int
    end_ns: int
    # Those of the span and of its resource.
    attributes: dict[str, Any]


def attributes(owner: dict[str, Any]) -> dict[str, Any]:
    return {pair["key"]: next(iter(pair["value"].values()), None) for pair in owner.get("attributes", [])}


class Collector(Process):
    """Receives OTLP/gRPC on `address`, `tls_address` and `socket`, into a file."""

    def __init__(self, directory: Path) -> None:
        binary, self._port = go_program("otelcol", SCRIPTS / "tracing/collector"), free_port()
        self.address, self.socket = f"{LOOPBACK}:{self._port}", directory / "otlp.sock"
        self.tls_address, self.certificates = f"{LOOPBACK}:{free_port()}", Certificates(directory, set())
        self._output = directory / "spans.json"
        files = self.certificates
        tls = {"cert_file": str(files.member_cert), "key_file": str(files.member_key), "client_ca_file": str(files.ca)}
        receivers = {
            "otlp/tls": {"protocols": {"grpc": {"endpoint": self.tls_address, "tls": tls}}},
            "otlp": {"protocols": {"grpc": {"endpoint": self.address}}},
            "otlp/unix": {"protocols": {"grpc": {"endpoint": str(self.socket), "transport": "unix"}}},
        }
        settings = {
            "receivers": receivers,
            "exporters": {"file": {"path": str(self._output), "append": True, "flush_interval": "100ms"}},
            "service": {"pipelines": {"traces": {"receivers": list(receivers), "exporters": ["file"]}}},
        }
        (directory / "collector.yaml").write_text(json.dumps(settings))
        super().__init__([binary, "--config=file:collector.yaml"], directory)

    def wait_until_ready(self) -> None:
        self.wait_for("the collector's port", lambda: socket.create_connection((LOOPBACK, self._port), 10)).close()
        self.wait_for("the collector's socket", self.socket.exists)

    def kill(self) -> None:
        """Also deletes the received spans, because their last line may be incomplete."""
        super().kill()
        self._output.unlink(missing_ok=True)
        self.socket.unlink(missing_ok=True)

    def text(self) -> str:
        """Returns everything that was received, as JSON lines."""
        written = self._output.read_bytes()
        return written[: written.rfind(b"\n") + 1].decode()

    def trace(self, trace_id: str) -> list[Span]:
        """Returns the spans of one trace that have arrived."""
        return [
            Span(
                span["spanId"],
                span.get("parentSpanId", ""),
                span["name"],
                int(span["startTimeUnixNano"]),
                int(span["endTimeUnixNano"]),
                attributes(source["resource"]) | attributes(span),
            )
            for line in self.text().splitlines()
            if trace_id in line
            for source in json.loads(line)["resourceSpans"]
            for scope in source["scopeSpans"]
            for span in scope["spans"]
            if span["traceId"] == trace_id
        ]
