"""Kills the leader after a rolling restart, while DNS is down or the peer certificate has expired.

The peers use mutual TLS with only DNS names in the certificate, so both ends of a connection need DNS. With --earlier,
one member runs that release, and the peers use no TLS.
"""

import socketserver
import struct
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from lib.cluster import Cluster
from lib.member import LOOPBACK, Member, bootstrap
from lib.outcome import retryable, wait_for
from tests.fixtures.measurements import RESULTS, Measurement

pytestmark = [pytest.mark.isolated, pytest.mark.alone, pytest.mark.retry_timeouts]

DOMAIN = "peers.test"
# The guaranteed failover time, and how much longer than without an outage a failover may take.
GAP_SECONDS_MAX, EXTRA_SECONDS_MAX = 2.0, 0.4
# A member reopens its spare connections within this time.
SETTLE_SECONDS = 2.5
# Long enough for the members to reload the certificate.
VALIDITY_SECONDS = 4


class NameServer(socketserver.UDPServer):
    """Resolves every name to 127.0.0.1, except during an outage."""

    outage = "none"

    def finish_request(self, request: Any, client_address: Any) -> None:
        if self.outage == "silent":
            return
        name, _, rest = request[0][12:].partition(b"\0")
        code = {"servfail": 2, "nxdomain": 3}.get(self.outage, 0)
        count = int(code == 0 and int.from_bytes(rest[:2]) == 1)
        header = struct.pack("!2s5H", request[0], 0x8180 | code, 1, count, 0, 0)
        answer = struct.pack("!3HIH4B", 0xC00C, 1, 1, 0, 4, 127, 0, 0, 1)
        self.socket.sendto(header + name + b"\0" + rest[:4] + answer * count, client_address)


@pytest.fixture
def dns(sandbox):
    (sandbox / "resolv.conf").write_text(f"nameserver {LOOPBACK}\n")
    subprocess.run(["mount", "--bind", sandbox / "resolv.conf", "/etc/resolv.conf"], check=True)
    server = NameServer((LOOPBACK, 53), socketserver.BaseRequestHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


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


def use_names(cluster: Cluster) -> None:
    for member in cluster:
        member.advertised_peer = member.peer.replace(LOOPBACK, f"{member.name}.{DOMAIN}")
        if cluster.certificates:
            member.command.append(f"--peer-cert-file={cluster.root / 'peer.crt'}")
    bootstrap(cluster.members)


def check_diagnosis(member: Member, cause: str) -> None:
    """A member that has lost its connections must name the cause, and must not suggest a new cluster."""
    member.log.write_text("")
    member.spawn()
    wait_for("the report of the missing quorum", lambda: "has no quorum" in member.log.read_text(), 30)
    report = next(line for line in member.log.read_text().splitlines() if "has no quorum" in line)
    assert cause in report and "--force-new-cluster" not in member.log.read_text()


@pytest.mark.parametrize("outage", ["none", "servfail", "nxdomain", "silent", "expired"])
def test_outage(outage, dns, stack, options, record_property):
    cluster = stack.enter_context(Cluster(tls="none" if options.old else "server"))
    use_names(cluster)
    if options.old:
        cluster.set_binary(cluster[-1], options.old)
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
    wait_for("writes", lambda: all(member.put("a", timeout=10) for member in cluster.responsive()), 15)
    gap = time.monotonic() - killed_at
    for member in cluster.responsive():
        member.revision(timeout=10)
    if not options.old and outage in ("nxdomain", "expired"):
        check_diagnosis(leader, "certificate" if outage == "expired" else "DNS lookup")
    baseline = RESULTS.get(("outage-none", "both survivors write"))
    limit = min(GAP_SECONDS_MAX, baseline["almadia"].value + EXTRA_SECONDS_MAX) if baseline else GAP_SECONDS_MAX
    record_property("both survivors write", Measurement(gap, "s", limit))
    if gap > limit:
        retryable(f"writes resumed after {gap:.2f} s instead of {limit:.2f} s")
