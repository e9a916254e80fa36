"""Builds and runs the OpenTelemetry Collector of collector/, and reads the spans that it has received."""

import dataclasses
import json
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path
from typing import Any, Self

from lib.cluster import Certificates
from lib.member import LOOPBACK, free_port
from lib.outcome import retryable, skip, wait_for

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "almadia-tools"


@dataclasses.dataclass(frozen=True)
class Span:
    id: str
    parent_id: str
    name: str
    start_ns: int
    end_ns: int
    # Those of the span and of its resource.
    attributes: dict[str, Any]


def build() -> Path:
    """Returns the collector's binary. The first build takes minutes; later ones find it up to date."""
    if not shutil.which("go"):
        skip("the collector needs Go to be built, and there is none")
    source, binary = Path(__file__).with_name("collector"), CACHE / "otelcol"
    if subprocess.run(["go", "mod", "download"], cwd=source, check=False).returncode:
        skip("the collector's Go modules are unavailable")
    subprocess.run(["go", "build", "-trimpath", "-ldflags", "-s -w", "-o", binary, "."], cwd=source, check=True)
    return binary


def attributes(owner: dict[str, Any]) -> dict[str, Any]:
    return {pair["key"]: next(iter(pair["value"].values()), None) for pair in owner.get("attributes", [])}


class Collector:
    """Receives OTLP/gRPC on `address`, `tls_address` and `socket`, into a file. Leaving the `with` block kills it."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self._binary, self._directory, self._port = binary, directory, free_port()
        self.address, self.socket = f"{LOOPBACK}:{self._port}", directory / "otlp.sock"
        self.tls_address, self.certificates = f"{LOOPBACK}:{free_port()}", Certificates(directory, set())
        self._output = directory / "spans.json"
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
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
        config = self._directory / "collector.yaml"
        config.write_text(json.dumps(settings))
        self.socket.unlink(missing_ok=True)
        process = self._process = subprocess.Popen([self._binary, f"--config=file:{config}"], env={})

        def listens() -> bool:
            if process.poll() is not None:
                retryable(f"the collector exited with code {process.returncode}")
            socket.create_connection((LOOPBACK, self._port), timeout=10).close()
            return self.socket.exists()

        wait_for("the collector", listens)

    def pause(self) -> None:
        assert self._process
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self._process
        self._process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        """Also deletes the received spans, because their last line may be incomplete."""
        if self._process:
            self._process.kill()
            self._process.wait()
        self._output.unlink(missing_ok=True)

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
