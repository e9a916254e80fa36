"""Follows docs/operating/upgrade.md, from the binary in --old to the binary under test."""

from .backups import restore, retire_cluster
from .lab import Lab, find
from .machine import Machine, stop

USUAL, HELD_BACK = "install:three-members", "upgrade:start-held-back"


def test_rolling(lab):
    a = lab.members[0]
    install_old(lab)
    cluster_id = lab.start()
    a.run(lab["upgrade:save"])
    saved = lab.data
    roll(lab, "new", USUAL, cluster_id)
    wait_for_raised_version(lab)

    # Once the version is raised, only the backup leads back to the earlier release.
    retire_cluster(lab)
    install_old(lab)
    for member in lab.members:
        a.copy("before.db", member, "backup.db")
    restore(lab, lab["backup:restore"], saved, cluster_id)


def test_rollback(lab):
    install_old(lab)
    has_setting = lab.members[0].run("almadia server --help | grep -e --max-cluster-version || true")
    old_start = HELD_BACK if has_setting else USUAL
    cluster_id = lab.start(old_start)
    roll(lab, "new", HELD_BACK, cluster_id)
    roll(lab, "old", old_start, cluster_id)
    roll(lab, "new", HELD_BACK, cluster_id)
    assert cluster_versions(lab) == {2}
    roll(lab, "new", USUAL, cluster_id)
    wait_for_raised_version(lab)


def install_old(lab: Lab) -> None:
    for member in lab.members:
        member.release = "old"


def roll(lab: Lab, release: str, start: str, cluster_id: str) -> None:
    """Performs steps 3 to 5, with the leader last, and writes while each member is down."""

    def is_leader(member: Machine) -> bool:
        status = lab.client(member).call("maintenance/status")
        return bool(status.get("leader") == status["header"]["member_id"])

    for member in sorted(lab.members, key=is_leader):
        stop(member)
        other = next(other for other in lab.members if other is not member)
        lab.wait_until_ready(other)
        lab.write(other)
        member.release = release
        member.start(member.own(lab[start]))
        assert lab.check() == cluster_id
        assert member.run(lab["upgrade:health"]).split().count("yes") == 3


def cluster_versions(lab: Lab) -> set[int]:
    return {int(find(r"^almadia_cluster_version (\d+)", lab.client(m).page("/metrics"))) for m in lab.members}


def wait_for_raised_version(lab: Lab) -> None:
    lab.wait("the cluster version to be raised", lambda: min(cluster_versions(lab)) > 2)
