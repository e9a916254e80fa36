"""Runs a real MinIO with one bucket."""

import secrets
import urllib.request
from pathlib import Path

from .member import LOOPBACK, free_port
from .process import Process
from .tools import install


class Bucket(Process):
    """Serves s3://backups to the user `backups`, from the subdirectory `s3` of a directory that the caller removes."""

    location = "s3://backups/cluster"

    def __init__(self, directory: Path, address: str | None = None, secret: str | None = None) -> None:
        self.address, self.secret = address or f"{LOOPBACK}:{free_port()}", secret or secrets.token_hex()
        # What a command needs to reach the bucket.
        self.env = {
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_ACCESS_KEY_ID": "backups",
            "AWS_SECRET_ACCESS_KEY": self.secret,
        }
        # With one drive, MinIO takes each directory for a bucket.
        self._objects = directory / "s3/backups"
        self._objects.mkdir(parents=True)
        settings = {"MINIO_ROOT_USER": "backups", "MINIO_ROOT_PASSWORD": self.secret}
        settings |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        command = [install("find_minio"), "server", "--quiet", "--address", self.address, "s3"]
        super().__init__(command, directory, settings)

    def wait_until_ready(self) -> None:
        http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        self.wait_for("MinIO", lambda: http.open(f"http://{self.address}/minio/health/cluster", timeout=5), 120)

    def stored_mib(self) -> float:
        return sum(path.stat().st_size for path in self._objects.rglob("*") if path.is_file()) / 2**20
