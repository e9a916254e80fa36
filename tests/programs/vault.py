"""Runs two Vault servers, which keep their secrets and their HA lock in the cluster."""

import itertools
import json
from typing import Any

from lib.member import LOOPBACK, free_port
from lib.outcome import retryable
from lib.tools import conda_program

from .program import Program, fetch, send

PACKAGE = "vault=1.21.4"


class Vault(Program):
    def start(self) -> None:
        binary = conda_program("vault", PACKAGE)
        self.headers: dict[str, str] = {}
        self.servers = {name: self._start_server(binary, name) for name in ("vault-a", "vault-b")}
        self.wait_for("Vault", lambda: all(fetch(f"{url}/sys/seal-status") for url in self.servers.values()))
        try:
            self._initialize()
        except OSError as error:
            retryable(f"failed to initialize Vault: {error}")

    def _start_server(self, binary: str, name: str) -> str:
        address, cluster_address = f"{LOOPBACK}:{free_port()}", f"{LOOPBACK}:{free_port()}"
        config = {
            "storage": {"etcd": {"address": self.cluster.endpoints, "etcd_api": "v3", "ha_enabled": "true"}},
            "listener": {"tcp": {"address": address, "cluster_address": cluster_address, "tls_disable": True}},
            "api_addr": f"http://{address}",
            "cluster_addr": f"https://{cluster_address}",
            "disable_mlock": True,
            # Every read must reach the cluster.
            "disable_cache": True,
        }
        (self.directory / f"{name}.json").write_text(json.dumps(config))
        self.spawn(name, [binary, "server", f"-config={name}.json"])
        return f"http://{address}/v1"

    def _initialize(self) -> None:
        self.url = self.servers["vault-a"]
        keys = self._post(f"{self.url}/sys/init", secret_shares=1, secret_threshold=1)
        self.headers["X-Vault-Token"] = keys["root_token"]
        for url in self.servers.values():
            self._post(f"{url}/sys/unseal", key=keys["keys"][0])
        self._find_active()
        self._post(f"{self.url}/sys/mounts/secret", type="kv")

    def _post(self, url: str, **body: object) -> Any:
        return json.loads(send("POST", url, json.dumps(body), self.headers) or "{}")

    def _find_active(self) -> None:
        """Sends further requests to the active server. A standby responds to sys/health with an error."""
        candidates = itertools.cycle(self.servers.items())

        def next_is_active() -> str | None:
            self.active, self.url = next(candidates)
            return fetch(f"{self.url}/sys/health")

        self.wait_for("an active Vault server", next_is_active)

    def write(self, key: str, value: str) -> None:
        self._post(f"{self.url}/secret/{key}", value=value)

    def after_failover(self) -> None:
        """Stops the active server, so that the standby must acquire the lock and serve the reads."""
        self._find_active()
        self.processes.pop(self.active).process.terminate()
        del self.servers[self.active]
        self._find_active()

    def read(self, key: str) -> str | None:
        secret = fetch(f"{self.url}/secret/{key}", self.headers)
        return secret and json.loads(secret)["data"]["value"]
