"""Incidents that the generated drill in tests/doctor lacks. Each expects its cause first, and then ends it."""

import itertools
import os
import shutil
import subprocess

import pytest

from lib.client import encode
from lib.cluster import Cluster, MemberSpec
from lib.member import LOOPBACK, bootstrap, free_url
from lib.outcome import wait_for
from lib.resources import shifted_clock

from .doctor import Doctor, begin


def test_doctor_slow_disk(bed):
    """A follower's syncs take 300 ms on an idle cluster."""
    doctor, _, slow, _ = begin(bed, slow_disks=True)
    bed.delay_syncs(0.3, [slow])
    doctor.names(("slow_disk", slow))
    doctor.allows_only(slow)
    bed.heal()
    doctor.ends()


@pytest.mark.alone
def test_doctor_checkpoints_fail(bed):
    """A follower cannot write checkpoints."""
    doctor, leader, follower, _ = begin(bed, slow_disks=True, budget_mib=64)
    disk = bed.disks[follower]
    disk.directory, disk.fails = follower.data_dir / "seg", True
    bed.fill(leader, itertools.takewhile(lambda _: not disk.delayed_count, [b"data"] * 2000), 1 << 18)
    doctor.names(("unhealthy", follower))
    bed.heal()
    doctor.ends()


def test_doctor_frozen(bed):
    """The first endpoint is frozen."""
    doctor = begin(bed)[0]
    bed.cluster[0].pause()
    doctor.names(("member_down", bed.cluster[0]))
    bed.cluster[0].resume()
    doctor.ends()


def test_doctor_power_cut(bed):
    """One member returns after a power cut, and root has a password."""
    doctor = begin(bed, flags=["--bcrypt-cost=4"])[0]
    doctor.almadia("user", "add", "root:pw", "--timeout=60s")
    doctor.almadia("auth", "enable", "--timeout=60s")
    doctor.options = ["--user=root:pw"]
    for member in bed.cluster:
        member.kill()
    first, second, last = bed.cluster
    last.spawn()
    doctor.names(("no_quorum", first), ("member_down", first), ("member_down", second))
    doctor.allows_only()
    first.spawn()
    second.spawn()
    doctor.ends()
    doctor.almadia("auth", "disable", "--timeout=60s")


def test_doctor_quorum_lost(bed):
    """Both followers are killed, and only the leader's endpoint is given."""
    doctor, leader, one, other = begin(bed)
    doctor.endpoints = leader.url
    one.kill()
    other.kill()
    doctor.names(("no_quorum", one), ("member_down", one), ("member_down", other))
    bed.cluster.start()
    doctor.ends()


def test_doctor_certificate(bed):
    """A follower restarts with an expired peer certificate."""
    doctor, _, follower, _ = begin(bed, tls="server")
    files, own = bed.cluster.certificates, follower.root / "peer.crt"
    sign = ["openssl", "req", "-x509", "-key", files.member_key, "-CA", files.ca, "-CAkey", files.ca_key, "-days", "1"]
    sign += ["-subj", "/O=members", "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{LOOPBACK}"]
    subprocess.run([*map(str, sign), "-out", str(own)], check=True, env=os.environ | shifted_clock("-2d"))
    follower.kill()
    follower.command.append(f"--peer-cert-file={own}")
    follower.spawn()
    doctor.names(("certificate_expired", follower))
    shutil.copy(files.member_cert, own)
    doctor.ends()


@pytest.mark.alone
def test_doctor_flood(bed):
    """A client writes as fast as it can."""
    doctor = begin(bed)[0]
    with doctor.running("bench", "put", "--clients=256", "--keys=1000", "--no-preload", "--duration=10m"):
        doctor.names(("heavy_client", None))
        doctor.follow_advice()
        doctor.ends()


def test_doctor_elections(bed):
    """The leader freezes four times."""
    doctor = begin(bed)[0]
    for _ in range(4):
        leader = bed.cluster.leader()
        leader.pause()
        bed.cluster.leader()
        leader.resume()
        bed.cluster.wait()
    doctor.names(("frequent_elections", None))


def test_doctor_migration(bed):
    """A migration was not cut over."""
    bed.start(1)
    doctor, source = Doctor(bed), bed.cluster.endpoints
    target = bed.enter_context(Cluster([MemberSpec(binary=bed.binary)]))
    target.start()
    doctor.endpoints = target.endpoints
    with doctor.running("migrate", "--from", source):
        doctor.names(("migration", None))
    doctor.almadia("migrate", "--from", source, "--cut-over")
    doctor.ends()


def test_doctor_backup(bed):
    """A backup job cannot write to its destination."""
    doctor = begin(bed)[0]
    doctor.almadia("backup", "create", str(bed.cluster[0].log / "below-a-file"), check=False)
    doctor.names(("backup_failing", None))
    doctor.almadia("backup", "create", str(bed.directory / "backups"))
    doctor.ends()
    url = free_url()
    with doctor.running("backup", "follow", str(bed.directory / "archive"), f"--metrics-address={url}"):
        wait_for("the continuous backup", lambda: "a continuous backup is" in doctor.almadia("doctor").stdout)
        assert doctor.is_healthy(f"--backup-metrics={url}/metrics")
    assert not doctor.is_healthy(f"--backup-metrics={url}") and "archive_stopped" in doctor.kinds()


def test_doctor_bundle(bed):
    """A bundle is taken from a cluster full of secrets."""
    secret, key, name = "PLANTED", "/KEYNAME/a", "m\u202e<b>"

    def plant(cluster: Cluster) -> None:
        cluster[0].name = name
        bootstrap(cluster.members)
        for member in cluster:
            member.env = {
                "ETCD_INITIAL_CLUSTER_TOKEN": f"{secret}-token",
                "AWS_SECRET_ACCESS_KEY": f"{secret}-aws",
                "OTEL_EXPORTER_OTLP_HEADERS": f"authorization={secret}-header",
            }

    flags = [f"--cors=https://user:{secret}-url@a.test", f"--distributed-tracing-address=http://a.test/{secret}-path"]
    bed.start(flags=[*flags, "--bcrypt-cost=4", "--slow-request-threshold=1us"], tls="server", prepare=plant)
    doctor = Doctor(bed, "--timeout=60s")
    wait_for("retention", lambda: "cluster version: 2" not in doctor.almadia("status").stdout)
    root, user = f"--user=root:{secret}-root", f"--user=ana:{secret}-ana"
    for words in (
        f"quota set {key} --keys 1",
        f"retention set --duration 1h --prefix {key} --erase",
        f"user add root:{secret}-root",
        f"user add ana:{secret}-ana",
        "auth enable",
        f"put {key} {secret}-value {root}",
    ):
        doctor.almadia(*words.split())
    path = bed.directory / "bundle.json"

    def take(*words: str) -> str:
        path.unlink(missing_ok=True)
        printed = doctor.almadia("doctor", "--bundle", str(path), *words, check=False).stdout
        assert secret not in printed and name not in printed and "m\\u{202e}<b>" in printed
        return path.read_text()

    def found(text: str, *words: str) -> int:
        """JSON has bytes in base64."""
        return sum(word in text or encode(word)[:8] in text for word in words)

    named, limited, full = take(root, "--key-names"), take(user), take(root)
    private_key = bed.cluster.certificates.member_key.read_text().splitlines()[2]
    assert not found(named + limited + full, secret, private_key, "PRIVATE KEY", "$2b$", "$2a$")
    assert found(named, key) and not found(limited + full, key)
    privileged = ['"settings"', '"links"', '"activity"', '"slow_requests"', '"kind": "started"']
    assert not [part for part in [*privileged, '"metrics"', '"status"'] if full.count(part) != 3]
    assert not found(limited, *privileged), "another user's bundle has root's parts"
    doctor.almadia("auth", "disable", root)
    doctor.almadia("quota", "set", key, "--keys", "100")
    doctor.is_healthy("--from", str(path))
    assert {"prefix_quota", "certificate_expiring"} <= set(doctor.kinds())
