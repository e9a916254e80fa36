"""Runs kube-apiserver, which keeps ConfigMaps in the cluster and fills its watch cache from it."""

from lib.control_plane import ControlPlane

from .program import REQUEST_TIMEOUT_SECONDS, Program

CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"


class KubeApiserver(ControlPlane, Program):
    def write(self, key: str, value: str) -> None:
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": key}, "data": {"value": value}}
        self.request("POST", CONFIG_MAPS, config_map, REQUEST_TIMEOUT_SECONDS)

    def read(self, key: str) -> str | None:
        config_map = self.get(f"{CONFIG_MAPS}/{key}")
        return config_map and config_map["data"]["value"]

    def watched(self, key: str) -> str | None:
        # This resource version selects the watch cache.
        return self.read(f"{key}?resourceVersion=0")


class OldKubeApiserver(KubeApiserver):
    package = "kubernetes-server=1.17.5"

    def start(self, *more_flags: str) -> None:
        super().start("--insecure-port=0", *more_flags)
