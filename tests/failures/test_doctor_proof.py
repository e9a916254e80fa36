"""`almadia doctor` reports what clients suffer, proves its verdicts, and harms nothing."""

import json
import os
import shutil
import ssl
import time

import pytest

from lib.client import Client, encode
from lib.cluster import Certificates
from lib.member import LOOPBACK, bootstrap, free_url
from lib.outcome import fail, wait_for
from tests.doctor.faults.disks import damage
from tests.doctor.judge import Refusal, Session
from tests.doctor.site import ROOT

from .doctor import Doctor, begin


def test_doctor_large_packets_lost(bed):
    """A follower receives heartbeats but no large packet, first while idle and then under writes."""
    doctor, leader, stuck, _ = begin(bed, network=True)
    assert "members_on_one_host" in doctor.kinds()
    for link in bed.links(target=stuck):
        link.mtu = 1500
    doctor.reports("cut_off", stuck.name, "large message")
    leader.put("large", os.urandom(8000))
    doctor.reports("not_serving", stuck.name)
    doctor.allows_only(stuck)


def test_doctor_bad_renewals(bed):
    """A certificate is renewed without its key, and then all by an unknown CA. Looking must not cost the failover."""

    def use_own_certificates(cluster):
        for member in cluster:
            member.command.append(f"--peer-cert-file={shutil.copy(cluster.certificates.member_cert, member.root)}")
            member.command.append(f"--peer-key-file={shutil.copy(cluster.certificates.member_key, member.root)}")

    doctor, leader, renewed, other = begin(bed, tls="server", prepare=use_own_certificates)
    unknown = Certificates(bed.directory, {LOOPBACK})
    shutil.copy(unknown.member_cert, renewed.root)
    doctor.allows_only(leader, other)
    doctor.reports("cannot_restart", renewed.name, "--peer-key-file")
    doctor.reports("log_warnings", renewed.name, "failed to reload", severity="warning")
    bundle = bed.directory / "bundle.json"
    doctor.is_healthy("--bundle", str(bundle))
    assert "failed to reload" not in bundle.read_text() and "--peer-key-file" not in bundle.read_text()

    for member in bed.cluster:
        shutil.copy(unknown.member_cert, member.root)
        shutil.copy(unknown.member_key, member.root)
    doctor.reports("cut_off", "certificate")
    for _ in range(5):
        doctor.allows_only()
    bed.cluster.leader().kill()
    wait_for("the failover", lambda: any(map(bed.put, bed.cluster)), on_timeout=fail)


def test_doctor_broken_config(bed):
    """A file that only a start reads has been deleted."""
    password = bed.directory / "password"
    password.write_text("secret")
    bed.start(1)
    member, doctor = bed.cluster[0], Doctor(bed, "--user=root:secret")
    member.command += [f"--root-password-file={password}", "--bcrypt-cost=4"]
    member.start("secret")
    doctor.is_healthy()
    assert not {"cannot_restart", "not_inspected"} & set(doctor.kinds())
    password.unlink()
    assert not doctor.is_healthy() and "cannot_restart" in doctor.kinds()


def test_doctor_damaged_wal(bed):
    """A member that the client cannot reach reads its files at the request of a peer."""

    def hide(cluster):
        cluster[2].command.append(f"--advertise-client-urls={free_url()}")

    doctor = begin(bed, prepare=hide)[0]
    first, second, hidden = bed.cluster
    doctor.endpoints = first.url
    doctor.allows_only(*bed.cluster)
    damage(hidden, "wal/0*.wal", 4096 + 20)
    doctor.allows_only(first, second)
    assert "the WAL is corrupt" in doctor.almadia("doctor", "--can-stop", hidden.name, check=False).stdout


def test_doctor_idle_disk_fails(bed):
    """No write has met the error yet, so the member still serves reads."""
    bed.start(1, slow_disks=True)
    member, doctor = bed.cluster[0], Doctor(bed)
    wait_for("a healthy cluster", doctor.is_healthy)
    bed.disks[member].fails = True
    assert not doctor.is_healthy() and doctor.kinds()[0] == "unhealthy", doctor.findings
    bed.disks[member].fails = False
    doctor.ends()


def test_doctor_moved_member(bed):
    doctor, _, moved, _ = begin(bed)
    moved.kill()
    moved.advertised_peer = free_url()
    moved.command.append(f"--listen-peer-urls={moved.advertised_peer}")
    moved.spawn()
    doctor.reports("cut_off", f"{moved.name} (")
    advice = doctor.findings[doctor.kinds().index("cut_off")]["advice"]
    assert "If it has moved" in advice
    doctor.paste(advice.split("'")[1] + f" --endpoints={doctor.endpoints}")
    doctor.ends()


def test_doctor_names_clients(bed):
    """A client leaks watches, logs in for each request, and finally keeps sending one invalid token."""
    bed.start(1, flags=["--bcrypt-cost=4"])
    member, doctor = bed.cluster[0], Doctor(bed)
    with Session(member) as session:
        session.watch(5000)
        doctor.reports("possible_leak", LOOPBACK, "holds 5000", "--max-watches", severity="warning")
    member.add_user(*ROOT)
    member.call("auth/enable")
    doctor.env["ALMADIA_USER"] = ":".join(ROOT)
    for _ in range(100):
        member.log_in(*ROOT)
    doctor.reports("login_flood", f"from {LOOPBACK}", severity="warning")
    for tokens, is_denied in ("abcdef", False), ("zzzzzz", True):
        for token in tokens:
            with Session(member) as session, pytest.raises(Refusal):
                session.headers = {"Authorization": token}
                session.call("kv/range", key=encode("k"))
            time.sleep(1.05)
        doctor.is_healthy()
        assert ("access_denied" in doctor.kinds()) == is_denied
    assert "possible_leak" not in doctor.kinds()


def test_doctor_stuck_clients(bed):
    """Ordinary errors are findings only when they last. The member also advertises a port on which nothing listens."""

    def repeat(_):
        member.try_call("kv/put", key=key, lease=1)
        with member.open("watch", create_request={"key": key, "start_revision": 1}) as stream:
            stream.readline(), stream.readline()

    nowhere, key = free_url(), encode("k")
    bed.start(1, prepare=lambda cluster: cluster[0].command.append(f"--advertise-client-urls={nowhere}"))
    member, doctor = bed.cluster[0], Doctor(bed)
    member.call("kv/compaction", revision=member.put("k"))
    repeat(member)
    doctor.reports("endpoint_unreachable", f"advertises {nowhere}", severity="warning")
    assert "client_stuck" not in doctor.kinds()
    bed.probe([member], repeat, 0.5)
    with member.open("watch", create_request={"key": key, "start_revision": member.revision() + 2}):
        doctor.reports("client_stuck", "lease not found", "compacted", "future revision", severity="warning")
        member.put("k")
        assert doctor.is_healthy() and "future revision" not in str(doctor.findings)


def test_doctor_limits(bed):
    """A client leaks leases, and then watches and their connections, until doctor itself is refused."""
    bed.start(1, flags=["--max-leases=8", "--max-watches=2", "--max-client-connections=20"])
    member, doctor = bed.cluster[0], Doctor(bed)
    leak = bed.probe([member], lambda member: member.try_call("lease/grant", TTL=600))
    doctor.reports("requests_refused", "LeaseGrant", "--max-leases", f"from {LOOPBACK}")
    doctor.reports("limit_near", "100 % of --max-leases")
    leak.stop()
    watches = [member.open("watch", create_request={"key": encode("k")}) for _ in range(3)]
    wait_for("the refused watch", lambda: "too many watches" in doctor.almadia("doctor", check=False).stdout)
    member.command.remove("--max-watches=2")
    member.start()
    watches += [member.open("watch", create_request={"key": encode("k")}) for _ in range(20)]
    doctor.reports("connections_refused", "--max-client-connections")
    for watch in watches:
        watch.close()
    member.wait()


def test_doctor_locked_out(bed):
    """One application distrusts the member's CA, and another has an old password. Only root learns their addresses."""
    bed.start(1, tls="server", flags=["--bcrypt-cost=4", "--max-failed-logins=10000"])
    member, doctor = bed.cluster[0], Doctor(bed)
    for words in "user add root:pw", "user add ana:pw", "auth enable":
        doctor.almadia(*words.split(), "--timeout=60s")
    user, doctor = Doctor(bed, "--user=ana:pw"), Doctor(bed, "--user=root:pw")
    member.log_in("root", "pw")
    distrustful = Client(member.url, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    bed.probe([member], lambda _: distrustful.try_call("maintenance/status"), 0.5)
    bed.probe([member], lambda _: member.try_call("auth/authenticate", name="app", password="old"), 0.5)
    doctor.reports("handshakes_failing", "does not trust", f"from {LOOPBACK}")
    doctor.reports("access_denied", "authentication failed", f"from {LOOPBACK}")
    user.reports("not_inspected", ": clients' handshakes", "role root", severity="warning")
    assert f"from {LOOPBACK}" not in json.dumps(user.findings)


def test_doctor_stray_cluster(bed):
    """The first endpoint loses its data, bootstraps a cluster of its own, and gets the longer log."""
    doctor = begin(bed)[0]
    stray, survivor, _ = bed.cluster
    stray.kill()
    shutil.rmtree(stray.data_dir)
    bootstrap([stray])
    stray.start()
    for _ in range(50):
        stray.put("k")
    survivor.wait()
    doctor.reports("empty_data_directory", stray.name)
    assert doctor.kinds()[0] == "different_clusters"
    del doctor.findings[: doctor.kinds().index("empty_data_directory")]
    assert stray.url not in " ".join(doctor.findings[0]["commands"])
    doctor.follow_advice()
    assert stray.name not in [member.get("name") for member in survivor.call("cluster/member/list")["members"]]
    stray.kill()
