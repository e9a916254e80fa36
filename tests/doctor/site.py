"""Starts the cluster of a round, with the features that its faults need."""

import shutil
import urllib.parse
from collections.abc import Sequence
from pathlib import Path

from lib.client import Client, LoggedIn, prefix_range
from lib.cluster import Certificates, Cluster
from lib.member import LOOPBACK, Member, bootstrap
from lib.network import CLIENT_ADDRESS
from lib.process import run
from lib.resources import shifted_clock
from lib.witness import wait_until_protected
from tests.failures.doctor import Doctor
from tests.failures.witness_store import WitnessStore
from tests.fixtures.testbed import Testbed

from .judge import Judge

ROOT, APPLICATION = ("root", "secret"), ("app", "secret")
MOUNT_NAMES = 'for name in hosts nsswitch.conf; do mount --bind "$0/$name" "/etc/$name" || exit; done; exec "$@"'


def host(member: Member) -> str:
    return str(urllib.parse.urlsplit(member.url).hostname)


def issue(cluster: Cluster, path: Path, age: int = 0, ca: Certificates | None = None, **extensions: str) -> None:
    """Writes a certificate for the members' key. It is valid for one day, of which `age` seconds have passed."""
    assert cluster.certificates
    ca, names = ca or cluster.certificates, ",".join(f"IP:{host(one)},DNS:{one.name}.test" for one in cluster)
    command = ["openssl", "req", "-x509", "-key", cluster.certificates.member_key, "-CA", ca.ca, "-CAkey", ca.ca_key]
    for name, value in {"basicConstraints": "CA:FALSE", "subjectAltName": names, **extensions}.items():
        command += ["-addext", f"{name}={value}"]
    run(*command, "-days", 1, "-subj", "/O=members", "-out", path, env=shifted_clock(f"{-age:+}") if age else None)


def use_own_certificates(cluster: Cluster) -> None:
    """Gives each member its own copy of each TLS file, named after the flag."""
    files = cluster.certificates
    assert files
    issue(cluster, files.member_cert)
    for member in cluster:
        for name, source in ("cert", files.member_cert), ("key", files.member_key), ("trusted-ca", files.ca):
            for flag in f"{name}-file", f"peer-{name}-file":
                member.command.append(f"--{flag}={shutil.copy(source, member.root / flag)}")


def use_names(cluster: Cluster) -> None:
    for member in cluster:
        (member.root / "hosts").write_text("".join(f"{host(one)} {one.name}.test\n" for one in cluster))
        (member.root / "nsswitch.conf").write_text("hosts: files\n")
        member.wrapper += ["unshare", "--mount", "sh", "-c", MOUNT_NAMES, str(member.root)]
        member.advertised_peer = member.peer.replace(host(member), f"{member.name}.test")
    bootstrap(cluster.members)


class Site:
    def __init__(self, bed: Testbed, size: int, features: set[str], flags: Sequence[str]) -> None:
        self.bed, self.features = bed, features
        bed.start(
            size,
            flags=["--bcrypt-cost=4", *flags],
            network="network" in features,
            slow_disks="syncs" in features,
            tls="mutual" if "tls" in features else "none",
            volume_mib=256,
            prepare=self._prepare,
        )
        self.cluster, self.doctor = bed.cluster, Doctor(bed)
        if "pair" in features:
            wait_until_protected(self.cluster)
        if "auth" in features:
            self.cluster[0].add_user(*ROOT)
            self.cluster[0].add_user(*APPLICATION, permType="READWRITE", **prefix_range("/"))
            self.cluster[0].call("auth/enable")
            self.doctor.env |= dict.fromkeys(["ALMADIA_USER", "ETCDCTL_USER"], ":".join(ROOT))
        self.judge = bed.enter_context(Judge(self.cluster, APPLICATION if "auth" in features else None))

    def _prepare(self, cluster: Cluster) -> None:
        if "tls" in self.features:
            use_own_certificates(cluster)
        if "names" in self.features:
            use_names(cluster)
        if "pair" in self.features:
            self.witness = WitnessStore(self.bed)
            self.witness.member.add_user(*ROOT)
            self.witness.member.call("auth/enable")
            flags = [self.witness.flag(CLIENT_ADDRESS if "network" in self.features else LOOPBACK)]
            for member in cluster:
                (password := member.root / "witness-password-file").write_text(ROOT[1])
                member.command += [*flags, "--witness-user=root", f"--witness-password-file={password}"]

    def root(self, member: Member) -> Client:
        return LoggedIn(member, ROOT) if "auth" in self.features else member

    def neighbor(self, member: Member) -> Member:
        return self.cluster[self.cluster.members.index(member) - 1]
