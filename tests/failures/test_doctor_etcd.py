"""`almadia doctor` examines a real etcd, and its advice works there."""

import os
from pathlib import Path

import pytest

from lib.client import encode
from lib.member import ALMADIA
from lib.outcome import wait_for

from .doctor import Doctor


@pytest.fixture
def start_etcd(bed, etcd, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(os.environ["ALMADIA_ETCDCTL_BIN"]).parent), prepend=os.pathsep)

    def start(size, **settings):
        bed.binary = etcd
        bed.start(size, **settings)
        bed.binary = ALMADIA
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


def test_doctor_etcd_members(bed, start_etcd):
    """A healthy cluster is only read. Then a follower's disk is slow, and then the follower is dead."""
    doctor = start_etcd(3, slow_disks=True)
    doctor.allows_only(*bed.cluster)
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
