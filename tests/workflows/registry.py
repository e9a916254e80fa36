"""Runs Debian's docker-registry on loopback, with TLS."""

import json
import ssl
import tempfile
from pathlib import Path

from lib.client import Client
from lib.cluster import Certificates
from lib.member import LOOPBACK, free_port
from lib.process import Process, run
from lib.tools import install

from .machine import Machine
from .runner import ACTOR


class Registry(Process):
    """With a password, only the workflow's actor may push and pull."""

    def __init__(self, parent: Path, password: str | None = None) -> None:
        install("need_packages docker-registry=docker-registry htpasswd=apache2-utils")
        directory = Path(tempfile.mkdtemp(dir=parent))
        self.host, self.password = f"{LOOPBACK}:{free_port()}", password
        self.certificates = tls = Certificates(directory, set())
        settings = {
            "version": "0.1",
            "log": {"level": "error", "accesslog": {"disabled": True}},
            "storage": {"filesystem": {"rootdirectory": str(directory / "storage")}},
            "http": {"addr": self.host, "tls": {"certificate": str(tls.member_cert), "key": str(tls.member_key)}},
        }
        if password:
            run("htpasswd", "-Bbc", directory / "users", ACTOR, password)
            settings["auth"] = {"htpasswd": {"realm": "test", "path": str(directory / "users")}}
        (directory / "settings.yaml").write_text(json.dumps(settings))
        super().__init__(["docker-registry", "serve", "settings.yaml"], directory)

    def wait_until_ready(self) -> None:
        client = Client(f"https://{self.host}", ssl.create_default_context(cafile=self.certificates.ca))
        self.wait_for("the registry", lambda: client.page("/") == "")

    def trust_on(self, machine: Machine) -> None:
        machine.write(f".config/containers/certs.d/{self.host}/ca.crt", self.certificates.ca.read_text())

    def repositories(self) -> set[str]:
        """Includes those whose first push was not completed."""
        root = self.directory / "storage/docker/registry/v2/repositories"
        return {str(path.parent.relative_to(root)) for path in root.rglob("_*")}
