"""Runs conda-forge's kube-apiserver, and optionally kube-controller-manager, on a cluster from `lib.cluster`.

Everything listens on loopback. There are no nodes and no scheduler, so pods stay pending.
"""

import contextlib
import http.client
import json
import os
import re
import secrets
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

from lib.cluster import Cluster
from lib.member import LOOPBACK, free_port
from lib.outcome import fail, retryable, skip, wait_for

VERSION = "1.34.3"
HELM_VERSION = "3.19.0"
START_TIMEOUT_SECONDS = 180
# An exit whose log matches is a failed set-up or a missed deadline.
RETRYABLE_EXIT = r'address already in use|PostStartHook "[^"]+" failed: .*(timed out|deadline exceeded)'

T = TypeVar("T")


def conda_program(name: str, package: str) -> str:
    """Returns the path of a program from conda-forge; `package` is NAME=VERSION."""
    tools = Path(__file__).with_name("tools.sh")
    command = ["bash", "-c", 'source "$1" && conda_program "$2" "$3"', "install", str(tools), name, package]
    installed = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    return skip(f"{package} is unavailable") if installed.returncode else installed.stdout.strip()


class ControlPlane:
    """`start` runs the programs, and leaving the `with` block kills them. `flags` are for the API server.

    The API server connects to `endpoints`, by default to all members.
    """

    def __init__(
        self, cluster: Cluster, *, controllers: bool = True, flags: Sequence[str] = (), endpoints: str | None = None
    ) -> None:
        self.cluster, self.directory = cluster, cluster.root / "kubernetes"
        self.port, self.token = free_port(), secrets.token_hex()
        self.url = f"https://{LOOPBACK}:{self.port}"
        self._controllers, self._flags, self._endpoints = controllers, flags, endpoints
        self._stack = contextlib.ExitStack()
        self._thread = threading.local()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._certificate, self._kubeconfig = self.directory / "certs/apiserver.crt", self.directory / "kubeconfig"
        # The programs inherit no credentials, proxies or settings.
        self._environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "TMPDIR": str(self.directory)}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def start(self) -> None:
        """Returns when the API server is ready and the controllers have acted."""
        self._write_settings()
        self._start_api_server()
        if self._controllers:
            self.start_controllers()

    def restart_api_server(self, flags: Sequence[str] = ()) -> None:
        """Kills the API server, adds these flags, and returns when it is ready again."""
        self._processes["kube-apiserver"].kill()
        self._processes["kube-apiserver"].wait()
        self._flags = [*self._flags, *flags]
        self._start_api_server()

    def _start_api_server(self) -> None:
        flags = [f"--etcd-servers={self._endpoints or self.cluster.endpoints}"]
        flags += ["--cert-dir=certs", "--token-auth-file=tokens.csv"]
        flags += [f"--secure-port={self.port}", f"--bind-address={LOOPBACK}", f"--advertise-address={LOOPBACK}"]
        flags += ["--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key"]
        flags += [f"--service-account-issuer={self.url}", "--service-cluster-ip-range=10.0.0.0/22"]
        # The reconciler rejects a loopback address.
        self._spawn("kube-apiserver", [*flags, "--endpoint-reconciler-type=none", *self._flags])
        self.wait_for("kube-apiserver", self._is_ready)

    def start_controllers(self, *more_flags: str) -> None:
        """Starts the controller manager, also on a control plane that was started without it."""
        flags = [f"--kubeconfig={self._kubeconfig}", "--secure-port=0", "--leader-elect=false"]
        flags += ["--service-account-private-key-file=accounts.key", "--flex-volume-plugin-dir=flex"]
        self._spawn("kube-controller-manager", [*flags, *more_flags])
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        self.wait_for("kube-controller-manager", lambda: self.get(account))

    def stop_controllers(self) -> None:
        """Kills the controller manager."""
        process = self._processes.pop("kube-controller-manager")
        process.kill()
        process.wait()

    def _write_settings(self) -> None:
        self.directory.mkdir()
        (self.directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        key = ["openssl", "genrsa", "-out", "accounts.key", "2048"]
        if subprocess.run(key, cwd=self.directory, capture_output=True, check=False).returncode:
            skip("openssl cannot create a key")
        server = {"server": self.url, "certificate-authority": str(self._certificate)}
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self._kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **kubeconfig}))

    def _spawn(self, name: str, flags: Sequence[str]) -> None:
        command = [conda_program(name, f"kubernetes-server={VERSION}"), *flags]
        with (self.directory / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory, env=self._environment
            )
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        self._processes[name] = process

    def _is_ready(self) -> bool:
        self.tls = ssl.create_default_context(cafile=self._certificate)
        self.open("GET", "/readyz").close()
        return True

    def check_running(self) -> None:
        """Ends the script if a member or a program of the control plane has exited."""
        self.cluster.check_running()
        for name, process in list(self._processes.items()):
            if process.poll() is not None:
                log = (self.directory / f"{name}.log").read_text(errors="replace")
                end = retryable if re.search(RETRYABLE_EXIT, log, re.IGNORECASE) else fail
                end(f"{name} exited with code {process.returncode}:\n{log[-3000:]}")

    def wait_for(self, what: str, probe: Callable[[], T | None], timeout: float = START_TIMEOUT_SECONDS) -> T:
        """Like `outcome.wait_for`, but ends at once if a process has exited."""

        def checked_probe() -> T | None:
            self.check_running()
            return probe()

        return wait_for(what, checked_probe, timeout)

    @contextlib.contextmanager
    def one_connection(self) -> Iterator[None]:
        """Lets this thread's requests share a connection, because a TLS handshake costs more than a small request."""
        self._thread.connection = http.client.HTTPSConnection(LOOPBACK, self.port, context=self.tls, timeout=60)
        try:
            yield
        finally:
            self._thread.connection.close()
            del self._thread.connection

    def open(self, method: str, path: str, body: object = None, timeout: float = 60) -> http.client.HTTPResponse:
        """Sends a request as an administrator. Raises HTTPError unless it succeeds."""
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = None if body is None else json.dumps(body).encode()
        response: http.client.HTTPResponse
        if connection := getattr(self._thread, "connection", None):
            connection.request(method, path, data, headers)
            response = connection.getresponse()
            if response.status >= 400:
                raise urllib.error.HTTPError(path, response.status, response.read().decode(), response.headers, None)
            return response
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        response = urllib.request.build_opener(*handlers).open(request, timeout=timeout)
        return response

    def request(self, method: str, path: str, body: object = None, timeout: float = 60) -> Any:
        """Returns the JSON of the response."""
        with self.open(method, path, body, timeout) as response:
            return json.load(response)

    def get(self, path: str) -> Any:
        """Returns an object or a list, or None if it does not exist."""
        try:
            return self.request("GET", path)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise

    def kubectl(self, *words: str, timeout: float = 180) -> str:
        """Returns the output of a kubectl command, which must succeed."""
        return self._run("kubectl", f"kubernetes-client={VERSION}", words, timeout)

    def helm(self, *words: str, timeout: float = 180) -> str:
        """Returns the output of a helm command, which must succeed."""
        return self._run("helm", f"kubernetes-helm={HELM_VERSION}", words, timeout)

    def _run(self, name: str, package: str, words: Sequence[str], timeout: float) -> str:
        command = [conda_program(name, package), f"--kubeconfig={self._kubeconfig}", *words]
        done = subprocess.run(
            command, env=self._environment, capture_output=True, text=True, timeout=timeout, check=False
        )
        return fail(f"{name} {' '.join(words)}: {done.stderr}") if done.returncode else done.stdout
