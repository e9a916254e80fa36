"""Follows docs/operating/tls.md."""

import socket
import ssl

from .lab import Lab
from .machine import DEADLINE_SECONDS, Machine, stop


def test_rotation(lab):
    cluster_id = set_up(lab)
    for member in lab.members:
        issue(lab, member, "tls:renew", "pki")
        wait_for_certificates(lab, member)
    lab.check()

    lab.admin.run(lab["tls:new-ca"])
    lab.admin.run(lab["tls:reissue-client"])
    old_client, new_client = client(lab, "both.crt", "pki/ann"), client(lab, "both.crt", "new-pki/ann")
    distribute(lab, "both.crt", "pki/ca.crt")
    lab.wait("the new CA to be trusted", lambda: all(accepted(lab, new_client)))
    lab.tls = old_client
    for member in lab.members:
        issue(lab, member, "tls:reissue", "new-pki")
        wait_for_certificates(lab, member)
        lab.check()
    distribute(lab, "new-pki/ca.crt", "pki/ca.crt")
    lab.wait("the old CA to be rejected", lambda: not any(accepted(lab, old_client)))

    # Only new peer connections use the new files.
    a = lab.members[0]
    stop(a)
    a.start(lab["tls:start"])
    lab.tls = client(lab, "new-pki/ca.crt", "new-pki/ann")
    assert lab.check() == cluster_id


def test_revocation(lab):
    cluster_id = set_up(lab)
    lab.admin.run("almadia cert client --dir pki --name bob --file bob")
    ann, bob = client(lab, "pki/ca.crt", "pki/ann"), client(lab, "pki/ca.crt", "pki/bob")
    lab.tls = bob
    lab.admin.run(lab["tls:revoke"])
    distribute(lab, "pki/ca.crl", "pki/ca.crl")
    start = lab["tls:start"].replace("almadia server", "almadia server --client-crl-file pki/ca.crl")
    for member in lab.members:
        stop(member)
        member.start(member.own(start))
        assert lab.check() == cluster_id
    assert not any(accepted(lab, ann)), "a revoked certificate is accepted"

    lab.admin.run(lab["tls:revoke"].replace("pki/ann.crt", "pki/ann.crt pki/bob.crt"))
    distribute(lab, "pki/ca.crl", "pki/ca.crl")
    lab.wait("the second list to be loaded", lambda: not any(accepted(lab, bob)))


def set_up(lab: Lab) -> str:
    lab.admin.run(lab["tls:ca"])
    distribute(lab, "pki/ca.crt", "pki/ca.crt")
    for member in lab.members:
        issue(lab, member, "tls:issue", "pki")
    lab.tls = client(lab, "pki/ca.crt", "pki/ann")
    lab.start("tls:start")
    lab.admin.run(lab["tls:put"])
    lab.data["color"] = "red"
    assert not any(accepted(lab, client(lab, "pki/ca.crt"))), "a client without a certificate is accepted"
    return lab.check()


def issue(lab: Lab, member: Machine, step: str, directory: str) -> None:
    lab.admin.run(member.own(lab[step]))
    for suffix in ("server.crt", "server.key", "peer.crt", "peer.key"):
        source, target = f"{directory}/{member.name}-{suffix}", f"pki/{member.name}-{suffix}"
        if (previous := member.home / target).exists():
            assert (lab.admin.home / source).read_text() != previous.read_text()
        lab.admin.copy(source, member, target)


def distribute(lab: Lab, source: str, target: str) -> None:
    for member in lab.members:
        lab.admin.copy(source, member, target)


def client(lab: Lab, ca: str, certificate: str | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=lab.admin.home / ca)
    if certificate:
        context.load_cert_chain(lab.admin.home / f"{certificate}.crt", lab.admin.home / f"{certificate}.key")
    return context


def connect(context: ssl.SSLContext, member: Machine, port: int) -> ssl.SSLSocket:
    connection = socket.create_connection((member.address, port), DEADLINE_SECONDS)
    return context.wrap_socket(connection, server_hostname=member.address)


def accepted(lab: Lab, context: ssl.SSLContext) -> list[bool]:
    """Returns, for each member, whether it responds to this client on a new connection."""

    def responds(member: Machine) -> bool:
        # In TLS 1.3, a client learns that it is rejected only after its side of the handshake.
        with connect(context, member, 2379) as connection:
            try:
                connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
                return bool(connection.recv(1))
            except (ssl.SSLError, ConnectionError):
                return False

    return [responds(member) for member in lab.members]


def wait_for_certificates(lab: Lab, member: Machine) -> None:
    """Waits until both ports present the certificates that are on the member's disk."""

    def presents(port: int, kind: str) -> bool:
        assert lab.tls
        on_disk = ssl.PEM_cert_to_DER_cert((member.home / f"pki/{member.name}-{kind}.crt").read_text())
        with connect(lab.tls, member, port) as connection:
            return connection.getpeercert(binary_form=True) == on_disk

    lab.wait(f"{member.name} to load its certificates", lambda: presents(2379, "server") and presents(2380, "peer"))
