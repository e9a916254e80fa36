"""Replays what k3s sends to `--datastore-endpoint=https://...` with a client certificate. k3s itself is not run.

For such an endpoint, kine starts no server. k3s keeps its certificates in one key through etcd's Go client, and passes
the endpoints and the three TLS files to kube-apiserver. It sends no health check and takes no lease of its own.
The replay uses etcdctl, which is built on the same client, and a real kube-apiserver. Its sources:

https://github.com/k3s-io/k3s
    pkg/cluster/storage.go           the order of the calls, the lock, and the rotation of the token
    pkg/cluster/encrypt.go           the key's name and the value's form
    pkg/cluster/managed.go           only the embedded etcd is probed
    pkg/etcd/store/store.go          the requests, at commit 248268ca
    pkg/daemons/control/server.go    the flags of kube-apiserver
https://github.com/k3s-io/kine
    pkg/client/client.go             the same requests, at commit 074e33a3
    pkg/endpoint/endpoint.go         the endpoints are passed through, at commit fcf4e5a4
"""

import base64
import hashlib
import json
import secrets
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from lib.client import decode
from lib.cluster import Certificates, Cluster
from lib.control_plane import ControlPlane
from lib.outcome import retryable
from lib.process import run
from tests.fixtures.cluster import StartCluster

pytestmark = pytest.mark.retry_timeouts

RACES = 10


def key_of(token: str) -> str:
    return "/bootstrap/" + hashlib.sha256(token.encode()).hexdigest()[:12]


def bootstrap_data() -> str:
    """Returns a salt and a ciphertext, of about the size that several CAs and their keys have."""
    return f"{secrets.token_hex(8)}:{base64.b64encode(secrets.token_bytes(15_000)).decode()}"


KEY = key_of("token")


class Stored(NamedTuple):
    value: str
    revision: int


class Datastore:
    """The connection of one k3s server."""

    def __init__(self, etcdctl: Path, endpoints: str, ca: Path, cert: Path, key: Path) -> None:
        self.endpoints, self.ca, self.cert, self.key = endpoints, ca, cert, key
        self._etcdctl = etcdctl

    def at(self, endpoints: str) -> Datastore:
        return Datastore(self._etcdctl, endpoints, self.ca, self.cert, self.key)

    def list(self) -> dict[str, Stored]:
        return self._pairs(self._call("get", "--prefix", "/bootstrap"))

    def create(self, key: str, value: str) -> bool:
        return self._transact(key, 0, f'put {key} "{value}"', reads_back=False)

    def update(self, key: str, revision: int, value: str) -> bool:
        return self._transact(key, revision, f'put {key} "{value}"', reads_back=True)

    def delete(self, key: str, revision: int) -> bool:
        return self._transact(key, revision, f"del {key}", reads_back=True)

    def _transact(self, key: str, revision: int, operation: str, reads_back: bool) -> bool:
        otherwise = f"get {key}\n" if reads_back else ""
        response = self._call("txn", input=f'mod("{key}") = "{revision}"\n\n{operation}\n\n{otherwise}\n')
        return bool(response.get("succeeded"))

    def _call(self, *words: str, **options: Any) -> Any:
        flags = [f"--endpoints={self.endpoints}", f"--cacert={self.ca}", f"--cert={self.cert}", f"--key={self.key}"]
        done = run(self._etcdctl, *flags, "--command-timeout=30s", "-w=json", *words, code=None, **options)
        if any(text in done.stderr for text in ("etcdserver: request timed out", "etcdserver: leader changed")):
            retryable(done.stderr)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    @staticmethod
    def _pairs(response: Any) -> dict[str, Stored]:
        pairs = response.get("kvs", [])
        return {decode(one["key"]): Stored(decode(one.get("value", "")), one["mod_revision"]) for one in pairs}

    def values(self) -> dict[str, str]:
        return {key: stored.value for key, stored in self.list().items()}

    def save(self, value: str) -> None:
        """Fills the lock, or replaces the data. k3s first tries to create the key, whatever it has listed."""
        assert self.list() == self.list() != {}
        assert not self.create(KEY, value)
        assert self.update(KEY, self.list()[KEY].revision, value)

    def bootstrap(self) -> str:
        """Starts the first server, and returns the data that it has saved."""
        assert self.list() == {}
        assert self.create(KEY, "")
        assert self.values() == {KEY: ""}
        self.save(data := bootstrap_data())
        return data


@pytest.fixture
def etcdctl(etcdutl: Path) -> Path:
    return etcdutl.with_name("etcdctl")


@pytest.fixture
def cluster(start_cluster: StartCluster, server: str) -> Cluster:
    return start_cluster(3, tls="mutual", binary=server)


@pytest.fixture
def datastore(cluster: Cluster, etcdctl: Path, tmp_path: Path) -> Datastore:
    """The certificate has the name and the usage that deploy/control-plane/generate gives it."""
    tls, cert, key = cluster.certificates, tmp_path / "k3s.crt", tmp_path / "k3s.key"
    assert tls
    request = ["-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kube-apiserver-etcd-client", "-keyout", key, "-out", cert]
    extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=clientAuth"]
    run("openssl", "req", "-x509", "-CA", tls.ca, "-CAkey", tls.ca_key, *request, *extensions)
    return Datastore(etcdctl, cluster.endpoints, tls.ca, cert, key)


def test_later_servers_read_what_the_first_has_saved(cluster: Cluster, datastore: Datastore) -> None:
    data = datastore.bootstrap()
    assert [datastore.at(member.url).values() for member in cluster] == [{KEY: data}] * 3
    # As after a rotation of the CAs.
    datastore.save(rotated := bootstrap_data())
    assert [datastore.at(member.url).values() for member in cluster] == [{KEY: rotated}] * 3


def test_one_of_three_servers_gets_the_lock(cluster: Cluster, datastore: Datastore) -> None:
    servers, all_have_listed = [datastore.at(member.url) for member in cluster], threading.Barrier(3, timeout=60)

    def start(server: Datastore) -> bool:
        listed = server.list()
        all_have_listed.wait()
        assert listed == {}
        return server.create(KEY, "")

    with ThreadPoolExecutor(3) as threads:
        for _ in range(RACES):
            assert sorted(threads.map(start, servers)) == [False, False, True]
            assert datastore.delete(KEY, datastore.list()[KEY].revision)


def test_abandoned_lock_is_taken_over_once(cluster: Cluster, datastore: Datastore) -> None:
    first, second, third = (datastore.at(member.url) for member in cluster)
    assert first.create(KEY, "")
    abandoned = second.list()[KEY]
    assert third.list() == {KEY: abandoned} and abandoned.value == ""
    assert second.delete(KEY, abandoned.revision)
    assert second.create(KEY, "")
    # The new lock has the same key and value, so only its revision protects it.
    assert not third.delete(KEY, abandoned.revision)
    assert not first.update(KEY, abandoned.revision, bootstrap_data())
    second.save(data := bootstrap_data())
    assert third.values() == {KEY: data}


def test_token_is_rotated(datastore: Datastore) -> None:
    old_data, new_key, new_data = datastore.bootstrap(), key_of("new token"), bootstrap_data()
    revision = datastore.list()[KEY].revision
    assert datastore.create(new_key, new_data)
    assert datastore.values() == {KEY: old_data, new_key: new_data}
    assert datastore.delete(KEY, revision)
    assert datastore.values() == {new_key: new_data}


def test_server_without_a_trusted_certificate_is_refused(
    cluster: Cluster, datastore: Datastore, etcdctl: Path, tmp_path: Path
) -> None:
    datastore.bootstrap()
    foreign = Certificates(tmp_path, set())
    command = [etcdctl, f"--endpoints={cluster.endpoints}", f"--cacert={datastore.ca}", "--command-timeout=1s"]
    for flags in ([], [f"--cert={foreign.client_cert}", f"--key={foreign.client_key}"]):
        refused = run(*command, *flags, "get", "--prefix", "/bootstrap", code=None)
        assert refused.returncode != 0 and KEY not in refused.stdout


def test_api_server_runs_beside_the_key_and_survives_the_leader(
    cluster: Cluster, datastore: Datastore, start_control_plane: Callable[..., ControlPlane]
) -> None:
    data = datastore.bootstrap()
    tls = [f"--etcd-cafile={datastore.ca}", f"--etcd-certfile={datastore.cert}", f"--etcd-keyfile={datastore.key}"]
    plane = start_control_plane(cluster, "--storage-backend=etcd3", *tls)
    # With an external datastore, the controllers of k3s elect their leader through such objects.
    leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
    lease = plane.request("POST", leases, {"metadata": {"name": "k3s"}, "spec": {"holderIdentity": "first"}})
    watch = plane.open("GET", f"{leases}?watch=1&fieldSelector=metadata.name=k3s")
    assert json.loads(watch.readline())["object"] == lease

    cluster.leader().kill()
    cluster.wait()
    plane.wait_for("the API server's health check of its store", lambda: plane.open("GET", "/readyz/etcd").read())
    renewed = plane.request("PUT", f"{leases}/k3s", lease | {"spec": {"holderIdentity": "second"}})
    assert json.loads(watch.readline())["object"] == renewed
    # A server that starts now still has the dead member among its endpoints.
    assert datastore.values() == {KEY: data}
