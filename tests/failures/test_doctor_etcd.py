"""`almadia doctor` examines a real etcd, and its advice works there."""

import json
import shutil

import pytest

from lib.client import encode, prefix_range
from lib.cluster import Certificates, MemberSpec
from lib.outcome import wait_for
from lib.sync_delay import HANG
from tests.doctor.site import ROOT, issue, use_own_certificates

from .doctor import Doctor


@pytest.fixture
def start_etcd(bed, etcd):
    def start(size, **settings):
        bed.binary = etcd
        bed.start(size, **settings)
        return Doctor(bed)

    return start


def test_doctor_etcd_full(bed, start_etcd):
    """History fills the quota of a member whose certificate expires soon."""
    doctor = start_etcd(1, tls="server", flags=["--quota-backend-bytes=4000000"])
    member = bed.cluster[0]
    wait_for("the alarm", lambda: not member.try_call("kv/put", key=encode("k"), value=encode(bytes(100_000))))
    doctor.reports("quota_reached", "NOSPACE")
    assert "certificate_expiring" in doctor.kinds()
    doctor.follow_advice()
    assert bed.put(member)
    doctor.ends()


def test_doctor_etcd_peer_certificate(bed, start_etcd):
    """The peers have a CA of their own, and a certificate of it has expired."""

    def use_peer_ca(cluster):
        use_own_certificates(cluster)
        shutil.copy(peers.ca, cluster[0].root / "peer-trusted-ca-file")

    peers = Certificates(bed.directory, set())
    doctor = start_etcd(1, tls="mutual", prepare=use_peer_ca)
    issue(bed.cluster, bed.cluster[0].root / "peer-cert-file", 2 * 86_400, peers)
    doctor.is_healthy()
    assert "has a peer certificate that expired" in doctor.findings[0]["message"]


def test_doctor_etcd_members(bed, start_etcd):
    """A healthy cluster is only read. Then a follower's disk is slow, and then the follower is dead."""
    doctor = start_etcd(3, slow_disks=True)
    doctor.allows_only(*bed.roles()[1])
    before = bed.cluster.leader().status()
    assert doctor.almadia("doctor").stdout.endswith("no problems found\n")
    leader, (slow, _) = bed.roles()
    # Each election appends one entry.
    entries, terms = (int(leader.status()[name]) - int(before[name]) for name in ("raftIndex", "raftTerm"))
    assert entries <= terms
    bed.probe([leader], bed.put)
    bed.delay_syncs(0.3, [slow])
    doctor.reports("slow_disk", slow.name)
    slow.kill()
    doctor.reports("member_down", slow.name)
    doctor.allows_only(slow)


@pytest.mark.parametrize("has_auth", [False, True])
def test_doctor_etcd_commit_hangs(bed, start_etcd, has_auth):
    """A follower's disk hangs during a commit, which blocks its status and logins as well as its reads."""
    doctor = start_etcd(3, slow_disks=True, flags=["--bcrypt-cost=4"])
    leader, (hung, _) = bed.roles()
    if has_auth:
        leader.add_user(*ROOT)
        leader.call("auth/enable")
        leader.log_in(*ROOT)
        doctor.env["ALMADIA_USER"] = ":".join(ROOT)
        wait_for("a healthy cluster", doctor.is_healthy)
    bed.disks[hung].directory = hung.data_dir / "member/snap"
    bed.delay_syncs(HANG, [hung])
    leader.put("k")
    wait_for("a commit", lambda: bed.disks[hung].delayed_count)
    doctor.allows_only(hung)
    for endpoints in doctor.endpoints, hung.url:
        doctor.endpoints = endpoints
        assert not doctor.is_healthy(), doctor.findings
        first = doctor.findings[0]
        assert first["kind"] == "not_serving" and hung.url.endswith(first["endpoint"]), doctor.findings
    bed.heal()
    if has_auth:
        leader.call("auth/disable")
        leader.token = {}


def test_doctor_etcd_history(bed, start_etcd):
    """Nothing compacts, and a watcher reads nothing. A compaction then leaves a file that is mostly free space."""
    doctor = start_etcd(1, flags=["--quota-backend-bytes=40000000"])
    member, kinds = bed.cluster[0], {"no_compaction", "slow_watcher", "fragmented"}
    # Without the previous values, the gateway's buffers can hold all events.
    with member.open("watch", create_request={**prefix_range(), "prev_kv": True}):
        doctor.is_healthy()
        assert not kinds & set(doctor.kinds())
        with doctor.running("bench", "put", "--clients=256", "--keys=10", "--value-bytes=100", "--duration=10m"):
            wait_for("a long history", lambda: member.revision() > 100_000, 300, interval=0.5)
        doctor.reports("no_compaction", severity="warning")
        doctor.reports("slow_watcher", severity="warning")
    member.call("kv/compaction", revision=member.revision(), physical=True)
    # etcd counts the free pages at later commits.
    bed.probe([member], bed.put, 0.5)
    doctor.reports("fragmented", severity="warning")
    doctor.follow_advice("fragmented")
    doctor.is_healthy()
    assert not kinds & set(doctor.kinds())


def test_doctor_etcd_churn(bed, start_etcd):
    """The leader changes four times."""
    doctor = start_etcd(3)
    for _ in range(4):
        leader, (follower, _) = bed.roles()
        leader.call("maintenance/transfer-leadership", targetID=follower.status()["header"]["member_id"])
    doctor.reports("frequent_elections")


def test_doctor_etcd_slow_peer(bed, start_etcd):
    doctor = start_etcd(2, network=True, prepare=lambda _: bed.delay_links(0.06))
    doctor.is_short = False
    doctor.reports("slow_link", "ms to m1", severity="warning")


def test_doctor_etcd_follower_link(bed, start_etcd):
    """etcd reports a cut link between followers as active. The advice for stopping the leader reveals it."""
    doctor = start_etcd(3, network=True)
    leader, followers = bed.roles()
    doctor.allows_only(*followers)
    for link in bed.both_ways(*followers):
        link.loss = 1
    verdict = doctor.almadia("doctor", "--can-stop", leader.name, "-o", "json", check=False)
    assert verdict.returncode == 1
    advice = json.loads(verdict.stdout)["can_stop"]["message"].split("'")[1]
    doctor.paste(f"{advice} --endpoints={doctor.endpoints}")
    assert not doctor.succeeds("doctor", "--can-stop", leader.name)
    doctor.reports("cut_off")


def test_doctor_etcd_learner(bed, etcd, start_etcd):
    """A learner is no problem and no substitute for a voter, and the suggested promotion works."""
    doctor = start_etcd(1)
    voter, learner = bed.cluster[0], bed.cluster.add(MemberSpec(binary=etcd))
    voter.call("cluster/member/add", peerURLs=[learner.peer], isLearner=True)
    learner.spawn()
    wait_for("the learner", learner.status)
    doctor.allows_only(learner)
    assert doctor.is_healthy(), doctor.findings
    promotion = doctor.findings[doctor.kinds().index("learner")]["advice"].split("'")[1]
    doctor.paste(f"{promotion} --endpoints={voter.url}")
    learner.wait()
    assert doctor.is_healthy() and "learner" not in doctor.kinds()
