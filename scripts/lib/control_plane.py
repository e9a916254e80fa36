"""Runs conda-forge's kube-apiserver, and optionally kube-controller-manager, on a cluster from `lib.cluster`.

Everything listens on loopback. There are no nodes and no scheduler, so pods stay pending.
"""

import http.client
import json
import secrets
import select
import ssl
import threading
import urllib.error
from collections.abc import Sequence
from typing import Any

from .application import Application
from .cluster import Cluster
from .member import LOOPBACK, free_port
from .process import run
from .tools import conda_program, install

VERSION = "1.34.3"


def find_kubectl() -> str:
    return conda_program("kubectl", f"kubernetes-client={VERSION}")


def find_helm() -> str:
    return install('need_helm >&2 && echo "$helm"')


class ControlPlane(Application):
    """`flags` are for the API server. It connects to `endpoints`, by default to all members."""

    package = f"kubernetes-server={VERSION}"

    def __init__(self, cluster: Cluster, *flags: str, endpoints: str | None = None) -> None:
        super().__init__(cluster)
        self.port, self.token = free_port(), secrets.token_hex()
        self.url = f"https://{LOOPBACK}:{self.port}"
        self._flags, self._endpoints = flags, endpoints
        self._thread = threading.local()
        self._certificate, self.kubeconfig = self.directory / "certs/apiserver.crt", self.directory / "kubeconfig"
        self._write_settings()

    def start(self, *more_flags: str) -> None:
        """Starts or restarts the API server, and returns when it is ready. The flags stay for later restarts."""
        self._flags += more_flags
        flags = [f"--etcd-servers={self._endpoints or self.cluster.endpoints}"]
        flags += ["--cert-dir=certs", "--token-auth-file=tokens.csv"]
        flags += [f"--secure-port={self.port}", f"--bind-address={LOOPBACK}", f"--advertise-address={LOOPBACK}"]
        flags += ["--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key"]
        flags += [f"--service-account-issuer={self.url}", "--service-cluster-ip-range=10.0.0.0/22"]
        # The reconciler rejects a loopback address.
        self._restart("kube-apiserver", [*flags, "--endpoint-reconciler-type=none", *self._flags])
        self.wait_for("kube-apiserver", self._is_ready)

    def start_controllers(self, *more_flags: str) -> None:
        """Starts or restarts the controller manager, and returns when it has acted at least once."""
        flags = [f"--kubeconfig={self.kubeconfig}", "--secure-port=0", "--leader-elect=false"]
        flags += ["--service-account-private-key-file=accounts.key", "--flex-volume-plugin-dir=flex"]
        self._restart("kube-controller-manager", [*flags, *more_flags])
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        self.wait_for("kube-controller-manager", lambda: self.get(account))

    def _write_settings(self) -> None:
        (self.directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", self.directory / "accounts.key", 2048)
        server = {"server": self.url, "certificate-authority": str(self._certificate)}
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **kubeconfig}))

    def _restart(self, name: str, flags: Sequence[str]) -> None:
        if name in self.processes:
            self.processes.pop(name).kill()
        self.spawn(name, [conda_program(name, self.package), *flags])

    def _is_ready(self) -> bool:
        self.tls = ssl.create_default_context(cafile=self._certificate)
        # Kubernetes 1.17 generates a certificate without an authority key identifier.
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.open("GET", "/readyz").close()
        return all(self.get(f"/api/v1/namespaces/{name}") for name in ("default", "kube-system"))

    def _connect(self, timeout: float) -> http.client.HTTPSConnection:
        """Reuses the thread's idle connection, because a TLS handshake costs more than a small request."""
        idle = vars(self._thread).pop("idle", None)
        # An idle connection is readable only if the server has closed it.
        if idle and idle.sock and idle.timeout == timeout and not select.select([idle.sock], [], [], 0)[0]:
            return idle
        return http.client.HTTPSConnection(LOOPBACK, self.port, context=self.tls, timeout=timeout)

    def open(
        self, method: str, path: str, body: object = None, timeout: float = 60, **headers: str
    ) -> http.client.HTTPResponse:
        """Sends a request as an administrator. Raises HTTPError, with the server's message, unless it succeeds."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers |= {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        connection = self._thread.last = self._connect(timeout)
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        if response.status >= 300:
            message, self._thread.idle = response.read().decode(), connection
            raise urllib.error.HTTPError(path, response.status, message, response.headers, None)
        return response

    def request(self, method: str, path: str, body: object = None, timeout: float = 60) -> Any:
        """Returns the JSON of the response."""
        content = json.load(self.open(method, path, body, timeout))
        self._thread.idle = self._thread.last
        return content

    def get(self, path: str) -> Any:
        """Returns an object or a list, or None if it does not exist."""
        try:
            return self.request("GET", path)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise

    def kubectl(self, *words: object) -> str:
        return self._run(find_kubectl(), *words)

    def helm(self, *words: object) -> str:
        return self._run(find_helm(), *words)

    def _run(self, program: str, *words: object) -> str:
        return run(program, f"--kubeconfig={self.kubeconfig}", *words, env={"HOME": self.directory}, timeout=180).stdout
