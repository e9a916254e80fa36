#!/usr/bin/env python3
"""Kills the leader after a rolling restart, while DNS is down or the peer certificate has expired.

Usage: failover-without-dns.py [--earlier BINARY] [OUTAGE...]

Prints the gap in writes for each outage: none, servfail, nxdomain, silent or expired. The peers use mutual TLS with
only DNS names in the certificate, so both ends of a connection need DNS. With --earlier, one member runs that release,
and the peers use no TLS. Needs openssl, and root for a private /etc/resolv.conf and port 53 on a loopback address.
"""

import argparse
import contextlib
import os
import secrets
import socketserver
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.member import LOOPBACK, Member, bootstrap
from lib.outcome import fail, make_timeouts_retryable, retryable, skip, wait_for

OUTAGES = ("none", "servfail", "nxdomain", "silent", "expired")
DOMAIN = "peers.test"
# The guaranteed failover time, and how much longer than without an outage a failover may take.
GAP_SECONDS_MAX, EXTRA_SECONDS_MAX = 2.0, 0.4
# A member reopens its spare connections within this time.
SETTLE_SECONDS = 2.5
# Long enough for the members to reload the certificate.
VALIDITY_SECONDS = 4


class NameServer(socketserver.UDPServer):
    """Resolves every name to 127.0.0.1, except during an outage."""

    def __init__(self) -> None:
        self.host, self.outage = f"127.{secrets.randbelow(200) + 10}.{secrets.randbelow(256)}.53", "none"
        super().__init__((self.host, 53), socketserver.BaseRequestHandler)

    def finish_request(self, request: Any, client_address: Any) -> None:
        if self.outage == "silent":
            return
        name, _, rest = request[0][12:].partition(b"\0")
        code = {"servfail": 2, "nxdomain": 3}.get(self.outage, 0)
        count = int(code == 0 and int.from_bytes(rest[:2]) == 1)
        header = struct.pack("!2s5H", request[0], 0x8180 | code, 1, count, 0, 0)
        answer = struct.pack("!3HIH4B", 0xC00C, 1, 1, 0, 4, 127, 0, 0, 1)
        self.socket.sendto(header + name + b"\0" + rest[:4] + answer * count, client_address)


@contextlib.contextmanager
def name_server() -> Iterator[NameServer]:
    with NameServer() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def issue_peer_certificate(directory: Path, validity_seconds: int) -> None:
    """Writes peer.crt for the cluster's member key. Only `openssl ca` takes an expiry in seconds in all versions."""
    (directory / "index").write_text("")
    (directory / "ca.cnf").write_text(
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nserial=serial\ndefault_md=sha256\n"
        "policy=policy\nx509_extensions=leaf\n[policy]\ncommonName=supplied\n"
        f"[leaf]\nsubjectAltName=DNS:*.{DOMAIN}\nextendedKeyUsage=serverAuth,clientAuth\n"
    )
    end = time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + validity_seconds))
    signer = "ca -batch -notext -rand_serial -config ca.cnf -cert ca.crt -keyfile ca.key"
    for command in ("req -new -key member.key -subj /CN=peer -out csr", f"{signer} -in csr -out new -enddate {end}"):
        subprocess.run(["openssl", *command.split()], cwd=directory, check=True, capture_output=True)
    (directory / "new").rename(directory / "peer.crt")


def use_names(cluster: Cluster, dns: NameServer) -> None:
    settings = cluster.root / "resolv.conf"
    settings.write_text(f"nameserver {dns.host}\n")
    for member in cluster:
        mount = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        member.wrapper = ["unshare", "--mount", "sh", "-c", mount, str(settings)]
        member.advertised_peer = member.peer.replace(LOOPBACK, f"{member.name}.{DOMAIN}")
        if cluster.certificates:
            member.command.append(f"--peer-cert-file={cluster.root / 'peer.crt'}")
    bootstrap(cluster.members)


def put(member: Member) -> bool:
    return bool(member.call("kv/put", timeout=10, key="YQ=="))


def check_diagnosis(member: Member, cause: str) -> None:
    """A member that has lost its connections must name the cause, and must not suggest a new cluster."""
    member.log.write_text("")
    member.spawn()
    wait_for("the report of the missing quorum", lambda: "has no quorum" in member.log.read_text(), 30)
    report = next(line for line in member.log.read_text().splitlines() if "has no quorum" in line)
    if cause not in report or "--force-new-cluster" in member.log.read_text():
        fail(f"the log does not blame the {cause}:\n{member.log_tail()}")


def measure(outage: str, earlier: str | None) -> float:
    """Returns the seconds from the kill until both survivors have written."""
    with name_server() as dns, Cluster(tls="none" if earlier else "server") as cluster:
        use_names(cluster, dns)
        if earlier:
            cluster.set_binary(cluster[-1], earlier)
        else:
            issue_peer_certificate(cluster.root, 3600)
        cluster.start(30)
        for member in cluster:
            member.stop()
            cluster.start(30)
        # The last restart causes no election, which would connect the followers to each other.
        follower = next(member for member in cluster if member is not cluster.leader())
        follower.stop()
        cluster.start(30)
        time.sleep(SETTLE_SECONDS)
        if outage == "expired":
            issue_peer_certificate(cluster.root, VALIDITY_SECONDS)
            time.sleep(VALIDITY_SECONDS + 1.5)
        dns.outage = outage
        leader = cluster.leader()
        leader.kill()
        killed_at = time.monotonic()
        wait_for(f"writes during the outage '{outage}'", lambda: all(map(put, cluster.responsive())), 15)
        gap = time.monotonic() - killed_at
        for member in cluster.responsive():
            member.revision(timeout=10)
        if not earlier and outage in ("nxdomain", "expired"):
            check_diagnosis(leader, "certificate" if outage == "expired" else "DNS lookup")
        return gap


def main() -> None:
    make_timeouts_retryable()
    parser = argparse.ArgumentParser()
    parser.add_argument("--earlier")
    parser.add_argument("outages", nargs="*", default=OUTAGES)
    options = parser.parse_args()
    if not set(options.outages) <= set(OUTAGES):
        parser.error(f"the outages are {', '.join(OUTAGES)}")
    if os.geteuid() or subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        skip("a private name server needs root and a mount namespace")
    limit = GAP_SECONDS_MAX
    for outage in options.outages:
        gap = measure(outage, options.earlier)
        print(f"outage {outage}: writes resumed {gap:.2f} s after the leader was killed", flush=True)
        if gap > limit:
            retryable(f"the gap exceeds {limit:.2f} s")
        if outage == "none":
            limit = min(limit, gap + EXTRA_SECONDS_MAX)


if __name__ == "__main__":
    main()
