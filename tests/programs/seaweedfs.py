"""Runs SeaweedFS, with a filer that keeps its directory entries in the cluster."""

from pathlib import Path

from lib.member import LOOPBACK, free_port
from lib.tools import conda_program

from .program import Program, fetch, send

PACKAGE = "seaweedfs=4.18"


def weed_command(directory: Path, **ports: int) -> list[str]:
    """Runs a master, a volume server and a filer on loopback."""
    flags = [f"-dir={directory}", f"-ip={LOOPBACK}", f"-ip.bind={LOOPBACK}", "-filer", "-filer.localSocket=filer.sock"]
    flags += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=16", "-volume.minFreeSpace=0"]
    for part, port in {"master": free_port(), "volume": free_port(), **ports}.items():
        flags += [f"-{part}.port={port}", f"-{part}.port.grpc={free_port()}"]
    return [conda_program("weed", PACKAGE), "-logtostderr", "server", *flags]


class SeaweedFs(Program):
    def start(self) -> None:
        # The filer reads this file from its working directory.
        (self.directory / "filer.toml").write_text(f'[etcd]\nenabled = true\nservers = "{self.addresses}"\n')
        port = free_port()
        self.spawn("weed", weed_command(self.directory, filer=port))
        self.url = f"http://{LOOPBACK}:{port}/files"
        self.wait_for("the filer", lambda: self.read("absent") is None)

    def write(self, key: str, value: str) -> None:
        send("PUT", f"{self.url}/{key}", value, {"Content-Type": "text/plain"})

    def read(self, key: str) -> str | None:
        return fetch(f"{self.url}/{key}")

    def after_failover(self) -> None:
        # Without filer.toml, the filer would use a store of its own and pass without touching the cluster.
        assert "configured filer store to etcd" in self.processes["weed"].output()
