"""Runs Traefik, which watches the cluster for its routes."""

import random

from lib.member import LOOPBACK, free_port
from lib.tools import conda_program

from .program import REQUEST_TIMEOUT_SECONDS, Program, fetch

PACKAGE = "traefik=3.7.1"


class Traefik(Program):
    """Each write is a route from /KEY/VALUE to the ping service."""

    def start(self) -> None:
        address = f"{LOOPBACK}:{free_port()}"
        self.url = f"http://{address}"
        self.wait_for("the first route to be stored", self._store_first_route)
        flags = [f"--entryPoints.web.address={address}", "--ping.manualRouting=true", "--ping.entryPoint=web"]
        flags += [f"--providers.etcd.endpoints={self.addresses}"]
        flags += ["--providers.providersThrottleDuration=100ms"]
        flags += ["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
        self.spawn("traefik", [conda_program("traefik", PACKAGE), *flags])
        self.wait_for("Traefik", lambda: self.watched("first"))

    def _store_first_route(self) -> bool:
        self.write("first", "route")
        return True

    def write(self, key: str, value: str) -> None:
        router = f"traefik/http/routers/{key}"
        self.store_put({f"{router}/rule": f"Path(`/{key}/{value}`)", f"{router}/service": "ping@internal"})

    def read(self, key: str) -> str | None:
        member = random.choice(self.cluster.members)
        rule = member.get(f"traefik/http/routers/{key}/rule", timeout=REQUEST_TIMEOUT_SECONDS)
        return rule and rule.removeprefix(f"Path(`/{key}/").removesuffix("`)")

    def watched(self, key: str) -> str | None:
        value = self.read(key)
        return value if fetch(f"{self.url}/{key}/{value}") else None
