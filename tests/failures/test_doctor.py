"""The drill of `almadia doctor`: each scenario causes an incident, expects its cause first, and then ends it."""

import functools
import itertools
import os
import shutil
import subprocess

import pytest

from lib.client import encode
from lib.cluster import Cluster, MemberSpec
from lib.member import LOOPBACK, Member, bootstrap
from lib.network import set_loss
from lib.outcome import wait_for
from lib.resources import shifted_clock
from lib.sync_delay import HANG

from .doctor import Doctor, begin


def wipe(member: Member) -> None:
    member.kill()
    shutil.rmtree(member.data_dir)
    member.spawn()


@pytest.mark.alone
def test_doctor_healthy(bed):
    """Nothing is wrong."""
    doctor, *members = begin(bed, volume_mib=None)
    count = bed.scaled(100)
    bed.timeouts(f"problems in {count} idle runs", doctor.false_alarms(count))
    with doctor.running("bench", "mix", "--rate=300", "--clients=16", "--keys=200", "--duration=10m", "--target=any"):
        bed.timeouts(f"problems in {count} runs under load", doctor.false_alarms(count))
    assert {"busiest_client", "failure_tolerance", "backup", "undo_reach"} <= set(doctor.kinds())
    doctor.allows_only(*members)


def test_doctor_slow_disk(bed):
    """A follower's syncs take 300 ms on an idle cluster."""
    doctor, _, slow, _ = begin(bed, slow_disks=True)
    bed.delay_syncs(0.3, [slow])
    doctor.names(("slow_disk", slow))
    doctor.allows_only(slow)
    bed.heal()
    doctor.ends()


def test_doctor_all_disks_slow(bed):
    """All syncs take 1.5 s."""
    doctor, *members = begin(bed, slow_disks=True)
    bed.delay_syncs(1.5)
    doctor.names(*(("slow_disk", member) for member in members))
    bed.heal()
    doctor.ends()


def test_doctor_disk_hangs(bed):
    """The leader's disk hangs."""
    doctor, leader, follower, _ = begin(bed, slow_disks=True)
    bed.bystander([follower])
    bed.delay_syncs(HANG, [leader])
    doctor.names(("disk_stalled", leader))
    bed.heal()
    doctor.ends()


def test_doctor_disks_full(bed):
    """The volumes of a majority are full."""
    doctor, leader, follower, _ = begin(bed, volume_mib=256)
    bed.fill_volumes(leader, follower)
    doctor.names(("disk_full", leader), ("disk_full", follower))
    doctor.follow_advice()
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


def test_doctor_sync_fails(bed):
    """The leader exits after a failed sync."""
    doctor, leader, follower, _ = begin(bed, slow_disks=True)
    bed.bystander([follower])
    bed.disks[leader].fails = True
    doctor.names(("member_down", leader))
    doctor.allows_only(leader)
    bed.heal()
    leader.start()
    doctor.ends()


def test_doctor_frozen(bed):
    """The first endpoint is frozen."""
    doctor = begin(bed)[0]
    bed.cluster[0].pause()
    doctor.names(("member_down", bed.cluster[0]))
    bed.cluster[0].resume()
    doctor.ends()


def test_doctor_wiped(bed):
    """The first endpoint has lost its data."""
    doctor = begin(bed)[0]
    wipe(bed.cluster[0])
    bed.cluster[1].wait()
    doctor.names(("empty_data_directory", bed.cluster[0]))
    doctor.follow_advice()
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


def test_doctor_cut_off(bed):
    """The leader's outgoing packets are lost."""
    doctor, leader, _, _ = begin(bed, network=True)
    set_loss(bed.links(leader), 1)
    doctor.names(("cut_off", leader))
    doctor.allows_only(leader)
    bed.heal()
    doctor.ends()


def test_doctor_followers_apart(bed):
    """The followers cannot reach each other."""
    doctor, _, one, other = begin(bed, network=True)
    set_loss(bed.both_ways(one, other), 1)
    doctor.names(("cut_off", None))
    doctor.allows_only(one, other)
    bed.heal()
    doctor.ends()


def test_doctor_isolated(bed):
    """Fault injection isolates a follower."""
    doctor, _, follower, _ = begin(bed, flags=["--enable-fault-injection"])
    doctor.almadia("fault", "isolate", follower.name, "--timeout=60s")
    doctor.names(("isolated", follower))
    doctor.follow_advice()
    doctor.ends()


def test_doctor_slow_link(bed):
    """Round trips to the leader take 200 ms."""
    doctor, leader, _, _ = begin(bed, network=True)
    bed.delay_links(0.2, leader)
    doctor.names(("slow_link", leader))
    bed.heal()
    doctor.ends()


def test_doctor_dns(bed):
    """A follower cannot resolve its peers' names."""
    records = f"{LOOPBACK} m0.test m1.test m2.test\n"

    def use_names(cluster: Cluster) -> None:
        for member in cluster:
            (member.root / "hosts").write_text(records)
            (member.root / "nsswitch.conf").write_text("hosts: files\n")
            mount = 'for name in hosts nsswitch.conf; do mount --bind "$0/$name" "/etc/$name" || exit; done; exec "$@"'
            member.wrapper = ["unshare", "--mount", "sh", "-c", mount, str(member.root)]
            member.advertised_peer = member.peer.replace(LOOPBACK, f"{member.name}.test")
        bootstrap(cluster.members)

    doctor, _, follower, _ = begin(bed, prepare=use_names)
    (follower.root / "hosts").write_text("")
    doctor.names(("dns", follower))
    doctor.allows_only()
    (follower.root / "hosts").write_text(records)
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


def test_doctor_quota(bed):
    """The storage quota is reached."""
    doctor, leader, _, _ = begin(bed, flags=["--quota-backend-bytes=1000000"])
    for number in range(3):
        leader.try_call("kv/put", key=encode(b"large/%d" % number), value=encode(bytes(600_000)))
    doctor.names(("quota_reached", None))
    doctor.almadia("del", "--prefix", "large/")
    doctor.ends()


@pytest.mark.alone
def test_doctor_memory(bed):
    """Keys fill the memory budget."""
    doctor, leader, _, _ = begin(bed, budget_mib=32)
    for _ in range(1000):
        puts = [{"request_put": {"key": encode(b"long/" + os.urandom(4000))}} for _ in range(100)]
        if not leader.try_call("kv/txn", success=puts):
            break
    doctor.names(("memory_full", None))
    doctor.almadia("del", "--prefix", "long/", "--timeout=60s")
    for member in bed.cluster:
        member.command.append("--memory-budget-bytes=1GiB")
        member.start()
    doctor.ends()


def test_doctor_alarm(bed):
    """A tool has raised the NOSPACE alarm."""
    doctor, leader, _, _ = begin(bed)
    member_id = leader.call("maintenance/status")["leader"]
    leader.call("maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=member_id)
    doctor.names(("alarm", None))
    doctor.follow_advice()
    doctor.ends()


def test_doctor_never_started(bed):
    """A member was added by mistake."""
    doctor, leader, _, _ = begin(bed)
    wait_for("the addition", functools.partial(leader.call, "cluster/member/add", peerURLs=[f"http://{LOOPBACK}:9"]))
    doctor.names(("member_not_started", None))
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
    with doctor.running("backup", "follow", str(bed.directory / "archive")):
        wait_for("the continuous backup", lambda: "a continuous backup is" in doctor.almadia("doctor").stdout)


def test_doctor_slow_disk_and_dead_member(bed):
    """The leader is killed while a follower's disk is slow."""
    doctor, leader, slow, _ = begin(bed, slow_disks=True)
    bed.delay_syncs(0.3, [slow])
    leader.kill()
    doctor.names(("member_down", leader), ("slow_disk", slow))
    bed.heal()
    leader.start()
    doctor.ends()


def test_doctor_clock_and_full_disk(bed):
    """One follower's clock is wrong, and the other's volume is full."""
    doctor, _, early, full = begin(bed, volume_mib=256)
    early.env = shifted_clock("+30s")
    early.start()
    bed.fill_volumes(full)
    doctor.names(("disk_full", full), ("clock_skew", early))
    bed.heal()
    early.env = {}
    early.start()
    doctor.ends()


def test_doctor_wiped_and_slow_link(bed):
    """Of five members, one has lost its data and one has a slow link."""
    doctor, _, lost, far = begin(bed, 5, network=True)
    wipe(lost)
    bed.delay_links(0.2, far)
    doctor.names(("empty_data_directory", lost), ("slow_link", far))
    doctor.follow_advice()
    bed.heal()
    doctor.ends()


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
