#!/usr/bin/env python3
"""Tests both kinds of witness against real stores, with TLS and with users that are limited to their prefix.

Usage: witness-stores.py [etcd] [seaweedfs] [unconditional] [own-cluster]
Needs ALMADIA_ETCD_BIN and ALMADIA_ETCDCTL_BIN, and installs SeaweedFS from conda-forge.
"""

import contextlib
import dataclasses
import hashlib
import http.server
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import ClassVar

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Certificates, Cluster, MemberSpec
from lib.control_plane import conda_program
from lib.member import ALMADIA, LOOPBACK, Member, free_port
from lib.outcome import fail, make_timeouts_retryable, retryable, skip, wait_for

# Every password contains it, and no output may.
SECRET = "hunter2"
TIMEOUTS = ("no response within", "timed out", "no leader", "leader changed")


@dataclasses.dataclass(frozen=True)
class Witness:
    url: str
    env: Mapping[str, str]

    def with_env(self, **changes: str) -> "Witness":
        """An empty value removes the variable."""
        return Witness(self.url, {name: value for name, value in {**self.env, **changes}.items() if value})

    def with_url(self, old: str, new: str) -> "Witness":
        return Witness(self.url.replace(old, new), self.env)

    def check(self, what: str, code: int, expected: str) -> None:
        done = run(ALMADIA, "witness", "check", self.url, env=self.env)
        output = done.stdout + done.stderr
        if done.returncode != code or expected not in output or SECRET in output:
            end = retryable if any(text in output for text in TIMEOUTS) else fail
            end(f"{what}: expected code {code} and {expected!r}, got {done.returncode}: {output}")
        print(f"ok: {what}: {output.strip()}")

    @contextlib.contextmanager
    def pair(self) -> Iterator[Cluster]:
        with Cluster([MemberSpec(flags=[f"--witness={self.url}"], env=self.env)] * 2) as pair:
            pair.start()
            yield pair
            check_secrecy(pair)


def run(*command: str, env: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    variables = {**os.environ, **(env or {})}
    return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)


def check_secrecy(pair: Cluster) -> None:
    path = pair.root / "bundle.json"
    run(ALMADIA, "doctor", f"--bundle={path}", "--endpoints", pair.endpoints, "--timeout=30s")
    content = path.read_bytes()
    if b"witness=" not in content:
        retryable("no member has reported its settings in time")
    content += b"".join(member.log.read_bytes() for member in pair)
    if SECRET.encode() in content or b"PRIVATE KEY" in content:
        fail("the support bundle or a log contains a secret")


def description(member: Member) -> str:
    member.report_exit()
    report = json.loads(run(ALMADIA, "status", "-o", "json", "--endpoints", member.url).stdout or "{}")
    return str(report.get("members", [{}])[0].get("witness", {}).get("description", ""))


def wait_for_state(pair: Cluster, text: str) -> None:
    """Waits for any member: one reports `protected` only if its peer can take over too."""
    wait_for(f"the state {text!r}", lambda: any(text in description(member) for member in pair.responsive()))
    print(f"ok: status reports {text!r}")


def take_over(pair: Cluster) -> None:
    leader = pair.leader()
    leader.call("kv/put", key="YQ==", value="Yg==")
    leader.kill()
    killed_at = time.monotonic()
    (survivor,) = pair.responsive()
    wait_for("a write on the survivor", lambda: survivor.call("kv/put", timeout=10, key="Yg=="))
    print(f"ok: writes resumed after {time.monotonic() - killed_at:.2f} s")
    if [found["value"] for found in survivor.call("kv/range", key="YQ==").get("kvs", [])] != ["Yg=="]:
        fail("the takeover lost a write")
    wait_for_state(pair, f"degraded: only {survivor.name}")


def etcdctl(store: Cluster, line: str) -> None:
    tls = store.certificates or fail("the store has no certificates")
    flags = [f"--cacert={tls.ca}", f"--cert={tls.client_cert}", f"--key={tls.client_key}", "--user=root:root"]
    done = run(os.environ["ALMADIA_ETCDCTL_BIN"], f"--endpoints={store.endpoints}", *flags, *line.split())
    if done.returncode:
        retryable(f"etcdctl {line}: {done.stderr}")


def etcd(root: Path) -> None:
    binary = os.environ.get("ALMADIA_ETCD_BIN") or skip("set ALMADIA_ETCD_BIN and ALMADIA_ETCDCTL_BIN")
    with Cluster([MemberSpec(binary, ["--bcrypt-cost=4"])] * 3, tls="mutual") as store:
        store.start()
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
        tls, password = store.certificates or fail("the store has no certificates"), root / "password"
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
        witness.with_env(ALMADIA_WITNESS_CACERT=str(Certificates(root, set()).ca)).check("wrong CA", 1, "certificate")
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


def s3_witness(endpoint: str) -> Witness:
    env = {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "site", "AWS_SECRET_ACCESS_KEY": SECRET}
    return Witness("s3://witnesses/site", env)


@contextlib.contextmanager
def running_seaweedfs(root: Path, s3_port: int, tls: Certificates) -> Iterator[None]:
    weed = conda_program("weed", "seaweedfs=4.18")
    actions = ["Read:witnesses/site/*", "Write:witnesses/site/*"]
    user = {"name": "site", "credentials": [{"accessKey": "site", "secretKey": SECRET}], "actions": actions}
    (root / "users.json").write_text(json.dumps({"identities": [user]}))
    ports = {"master": free_port(), "volume": free_port(), "filer": free_port(), "s3": s3_port}
    flags = [f"-dir={root}", f"-ip={LOOPBACK}", f"-ip.bind={LOOPBACK}", "-master.telemetry=false", "-master.peers=none"]
    flags += ["-master.volumeSizeLimitMB=16", "-volume.max=100", "-volume.minFreeSpace=0"]
    flags += ["-s3", "-s3.config=users.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]
    flags += ["-filer.localSocket=filer.sock", f"-s3.cert.file={tls.member_cert}", f"-s3.key.file={tls.member_key}"]
    for part, port in ports.items():
        flags += [f"-{part}.port={port}", f"-{part}.port.grpc={free_port()}"]
    command = [weed, "-logtostderr", "server", *flags]
    with (root / "log").open("w") as log, subprocess.Popen(command, cwd=root, stdout=log, stderr=log) as server:
        try:
            # A bucket is a directory of the filer.
            create = urllib.request.Request(f"http://{LOOPBACK}:{ports['filer']}/buckets/witnesses/", method="POST")
            wait_for("SeaweedFS", lambda: urllib.request.urlopen(create, timeout=30).status)
            yield
        finally:
            server.kill()


def seaweedfs(root: Path) -> None:
    port, tls = free_port(), Certificates(root, set())
    witness = s3_witness(f"https://{LOOPBACK}:{port}").with_env(SSL_CERT_FILE=str(tls.ca))
    with witness.pair() as pair:
        # The pair has started although its witness is down.
        wait_for_state(pair, "Connection refused")
        with running_seaweedfs(root, port, tls):
            wait_for_state(pair, "protected")
            witness.check("self-test", 0, "passed")
            witness.with_env(AWS_SECRET_ACCESS_KEY=f"{SECRET}-wrong").check("wrong key", 1, "SignatureDoesNotMatch")
            witness.with_env(SSL_CERT_FILE="").check("unknown CA", 1, "certificate")
            witness.with_url("/site", "/other").check("another prefix", 1, "AccessDenied")
            take_over(pair)


class UnconditionalStore(http.server.BaseHTTPRequestHandler):
    """Serves objects like a store that predates conditional writes, and ignores their headers."""

    objects: ClassVar[dict[str, bytes]] = {}

    def do_PUT(self) -> None:
        self.objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(200, b"")

    def do_GET(self) -> None:
        if self.path.startswith("/witnesses/"):
            self.respond(200, self.objects[self.path])
        else:
            self.respond(404, b"<Error><Code>NoSuchBucket</Code></Error>")

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("ETag", f'"{hashlib.sha256(self.objects[self.path]).hexdigest()}"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def unconditional(_: Path) -> None:
    server = http.server.ThreadingHTTPServer((LOOPBACK, 0), UnconditionalStore)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    witness = s3_witness(f"http://{LOOPBACK}:{server.server_port}")
    witness.check("ignored conditions", 1, "no atomic conditional writes")
    witness.with_url("witnesses", "deleted").check("bucket deleted before a read", 1, "NoSuchBucket")
    with witness.pair() as pair:
        wait_for_state(pair, "no atomic conditional writes")
    if any("/self-test/" not in path for path in UnconditionalStore.objects):
        fail("the pair has created a record in a store that ignores conditions")


def own_cluster(_: Path) -> None:
    with Cluster(2) as pair:
        for member in pair:
            member.command.append(f"--witness={pair[0].url.replace(f'http://{LOOPBACK}', 'etcd://localhost')}/site")
        pair.start()
        wait_for_state(pair, "this cluster itself")


def main() -> None:
    make_timeouts_retryable()
    # The caller's variables could select a real store.
    for name in list(os.environ):
        if name.upper().startswith(("AWS_", "ALMADIA_WITNESS", "ETCDCTL_")):
            del os.environ[name]
    parts = {"etcd": etcd, "seaweedfs": seaweedfs, "unconditional": unconditional, "own-cluster": own_cluster}
    for name in sys.argv[1:] or parts:
        print(f"== {name}", flush=True)
        with tempfile.TemporaryDirectory() as root:
            (parts.get(name) or fail(f"there is no part {name}"))(Path(root))


if __name__ == "__main__":
    main()
