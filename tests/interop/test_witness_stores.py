"""Tests both kinds of witness against real stores, with TLS and with users that are limited to their prefix.

Usage: scripts/interop/witness-stores.py [etcd] [seaweedfs] [unconditional] [own-cluster]
Needs ALMADIA_ETCD_BIN and ALMADIA_ETCDCTL_BIN, and installs SeaweedFS from conda-forge.
"""

import contextlib
import dataclasses
import hashlib
import http.server
import json
import os
import threading
import urllib.request
from collections.abc import Mapping
from typing import ClassVar

import pytest

from lib.cluster import Certificates, Cluster, MemberSpec
from lib.member import ALMADIA, LOOPBACK, free_port
from lib.outcome import fail, retryable, wait_for
from lib.process import Process, run
from tests.programs.seaweedfs import weed_command

pytestmark = pytest.mark.retry_timeouts

# Every password contains it, and no output may.
SECRET = "hunter2"
TIMEOUTS = ("no response within", "timed out", "no leader", "leader changed")


@dataclasses.dataclass(frozen=True)
class Witness:
    url: str
    env: Mapping[str, str]

    def with_env(self, **changes):
        """An empty value removes the variable."""
        return Witness(self.url, {name: value for name, value in {**self.env, **changes}.items() if value})

    def with_url(self, old, new):
        return Witness(self.url.replace(old, new), self.env)

    def check(self, what, code, expected):
        done = run(ALMADIA, "witness", "check", self.url, env=self.env, code=None, timeout=60)
        output = done.stdout + done.stderr
        assert SECRET not in output
        if done.returncode != code or expected not in output:
            end = retryable if any(text in output for text in TIMEOUTS) else fail
            end(f"{what}: expected code {code} and {expected!r}, got {done.returncode}: {output}")

    @contextlib.contextmanager
    def pair(self):
        with Cluster([MemberSpec(flags=[f"--witness={self.url}"], env=self.env)] * 2) as pair:
            pair.start()
            yield pair
            check_secrecy(pair)


@pytest.fixture(autouse=True)
def no_real_store(monkeypatch):
    """Members inherit the caller's variables, which could select a real store."""
    for name in list(os.environ):
        if name.upper().startswith(("AWS_", "ALMADIA_WITNESS", "ETCDCTL_")):
            monkeypatch.delenv(name)


def check_secrecy(pair):
    path = pair.root / "bundle.json"
    run(ALMADIA, "doctor", f"--bundle={path}", "--endpoints", pair.endpoints, "--timeout=30s", code=None)
    content = path.read_bytes()
    if b"witness=" not in content:
        retryable("no member has reported its settings in time")
    content += b"".join(member.log.read_bytes() for member in pair)
    assert SECRET.encode() not in content and b"PRIVATE KEY" not in content


def description(member):
    member.report_exit()
    report = json.loads(run(ALMADIA, "status", "-o", "json", "--endpoints", member.url, code=None).stdout or "{}")
    return str(report.get("members", [{}])[0].get("witness", {}).get("description", ""))


def wait_for_state(pair, text):
    """Waits for any member: one reports `protected` only if its peer can take over too."""
    wait_for(f"the state {text!r}", lambda: any(text in description(member) for member in pair.responsive()))


def take_over(pair):
    leader = pair.leader()
    leader.put("a", "b")
    leader.kill()
    (survivor,) = pair.responsive()
    wait_for("a write on the survivor", lambda: survivor.put("b", timeout=10))
    assert survivor.get("a") == "b"
    wait_for_state(pair, f"degraded: only {survivor.name}")


def etcdctl(store, line):
    flags = [*store.client_flags, "--user=root:root"]
    done = run(os.environ["ALMADIA_ETCDCTL_BIN"], f"--endpoints={store.endpoints}", *flags, *line.split(), code=None)
    if done.returncode:
        retryable(f"etcdctl {line}: {done.stderr}")


def test_etcd(etcd, start_cluster, tmp_path):
    store = start_cluster(tls="mutual", binary=etcd, flags=["--bcrypt-cost=4"])
    # Members ask this endpoint first. It must be a follower, so that freezing it causes no election.
    first, second, _ = sorted(store, key=lambda member: member.url)
    etcdctl(store, f"move-leader {int(second.call('maintenance/status')['header']['member_id']):x}")
    for line in (
        f"user add site:{SECRET}",
        "role add site",
        "role grant-permission site --prefix readwrite site/",
        "user grant-role site site",
        "user add root:root",
        "auth enable",
    ):
        etcdctl(store, line)
    tls, password = store.certificates, tmp_path / "password"
    witness = Witness(f"etcd://{store.endpoints.replace('https://', '')}/site", {}).with_env(
        ALMADIA_WITNESS_CACERT=str(tls.ca),
        ALMADIA_WITNESS_CERT=str(tls.client_cert),
        ALMADIA_WITNESS_KEY=str(tls.client_key),
        ALMADIA_WITNESS_USER="site",
        ALMADIA_WITNESS_PASSWORD_FILE=str(password),
        # It describes the member's own cluster, and must have no effect.
        ETCDCTL_INSECURE_SKIP_TLS_VERIFY="true",
    )
    password.write_text(f"{SECRET}-wrong")
    witness.check("wrong password", 1, "authentication failed")
    password.write_text(f"{SECRET}\r\n")
    witness.check("self-test", 0, "passed")
    witness.with_url("/site", "/other").check("another prefix", 1, "permission denied")
    witness.with_env(ALMADIA_WITNESS_CACERT=str(Certificates(tmp_path, set()).ca)).check("wrong CA", 1, "certificate")
    anonymous = witness.with_env(ALMADIA_WITNESS_USER="", ALMADIA_WITNESS_PASSWORD_FILE="")
    anonymous.check("no user", 1, "--witness-user")
    with witness.pair() as pair:
        wait_for_state(pair, "protected")
        # This invalidates the members' tokens too.
        etcdctl(store, "user delete site")
        etcdctl(store, f"user add site:{SECRET}-new")
        etcdctl(store, "user grant-role site site")
        wait_for_state(pair, "authentication failed")
        password.write_text(f"{SECRET}-new")
        wait_for_state(pair, "protected")
        first.pause()
        take_over(pair)


def s3_witness(endpoint):
    env = {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "site", "AWS_SECRET_ACCESS_KEY": SECRET}
    return Witness("s3://witnesses/site", env)


@contextlib.contextmanager
def running_seaweedfs(root, s3_port, tls):
    actions = ["Read:witnesses/site/*", "Write:witnesses/site/*"]
    user = {"name": "site", "credentials": [{"accessKey": "site", "secretKey": SECRET}], "actions": actions}
    (root / "users.json").write_text(json.dumps({"identities": [user]}))
    filer_port = free_port()
    flags = ["-volume.max=100", "-s3", "-s3.config=users.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]
    flags += [f"-s3.cert.file={tls.member_cert}", f"-s3.key.file={tls.member_key}"]
    with Process([*weed_command(root, filer=filer_port, s3=s3_port), *flags], root) as server:
        # A bucket is a directory of the filer.
        create = urllib.request.Request(f"http://{LOOPBACK}:{filer_port}/buckets/witnesses/", method="POST")
        server.wait_for("SeaweedFS", lambda: urllib.request.urlopen(create, timeout=30).status)
        yield


def test_seaweedfs(tmp_path):
    port, tls = free_port(), Certificates(tmp_path, set())
    witness = s3_witness(f"https://{LOOPBACK}:{port}").with_env(SSL_CERT_FILE=str(tls.ca))
    with witness.pair() as pair:
        # The pair has started although its witness is down.
        wait_for_state(pair, "Connection refused")
        with running_seaweedfs(tmp_path, port, tls):
            wait_for_state(pair, "protected")
            witness.check("self-test", 0, "passed")
            witness.with_env(AWS_SECRET_ACCESS_KEY=f"{SECRET}-wrong").check("wrong key", 1, "SignatureDoesNotMatch")
            witness.with_env(SSL_CERT_FILE="").check("unknown CA", 1, "certificate")
            witness.with_url("/site", "/other").check("another prefix", 1, "AccessDenied")
            take_over(pair)


class UnconditionalStore(http.server.BaseHTTPRequestHandler):
    """Serves objects like a store that predates conditional writes, and ignores their headers."""

    objects: ClassVar[dict[str, bytes]] = {}

    def do_PUT(self):
        self.objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(200, b"")

    def do_GET(self):
        if self.path.startswith("/witnesses/"):
            self.respond(200, self.objects[self.path])
        else:
            self.respond(404, b"<Error><Code>NoSuchBucket</Code></Error>")

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("ETag", f'"{hashlib.sha256(self.objects[self.path]).hexdigest()}"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def test_unconditional(stack):
    server = stack.enter_context(http.server.ThreadingHTTPServer((LOOPBACK, 0), UnconditionalStore))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    witness = s3_witness(f"http://{LOOPBACK}:{server.server_port}")
    witness.check("ignored conditions", 1, "no atomic conditional writes")
    witness.with_url("witnesses", "deleted").check("bucket deleted before a read", 1, "NoSuchBucket")
    with witness.pair() as pair:
        wait_for_state(pair, "no atomic conditional writes")
    assert all("/self-test/" in path for path in UnconditionalStore.objects), "the pair has created a record"


def test_own_cluster():
    with Cluster(2) as pair:
        for member in pair:
            member.command.append(f"--witness={pair[0].url.replace(f'http://{LOOPBACK}', 'etcd://localhost')}/site")
        pair.start()
        wait_for_state(pair, "this cluster itself")
