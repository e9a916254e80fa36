"""Follows docs/operating/disaster-recovery.md."""

from lib.manual import Step

from .backups import restore, start_with_archive, stop_archive, wait_for_archive
from .lab import Lab, find
from .machine import stop


def test_force_new_cluster(lab):
    old_id = lose_majority(lab)
    recover(lab, lab["disaster-recovery:force"], old_id)


def test_force_from_survivor(lab):
    old_id = lose_majority(lab)
    survivor = lab.wait_for_log(lab.members[1], r"no quorum.*last_term=\d+ last_index=\d+ survivor=(\S+)\s")[1]
    recover(lab, lab["disaster-recovery:force-from"].replace("b@5c1f0e6d2a9b7733", survivor), old_id)


def test_save_survivor(lab):
    old_id = lose_majority(lab)
    find("the snapshot may be incomplete", lab.admin.run(lab["disaster-recovery:save"]))
    lab.members[1].lose_disk()
    for member in lab.members:
        lab.admin.copy("survivor.db", member, "backup.db")
    restore(lab, lab["backup:restore"], lab.data, old_id)


def test_files_of_running_members_are_gone(lab):
    a, b, c = lab.members
    old_id = lab.start()
    b.run("almadia defrag")
    a.run("cd /var/lib/almadia; cp -a data copy || true; mv data old; mv copy data")
    lab.wait_for_log(a, "leaving the quorum")
    lab.wait_until_ready(b)
    lab.write(b)
    find("^problem: a .* has left the quorum", b.run("almadia doctor", code=1))

    b.run("almadia user add root:secret; almadia auth enable")
    for member in (b, c):
        member.run("cd /var/lib/almadia; mv data old; rm -r old")
        lab.wait_for_log(member, "leaving the quorum")
    save = lab["disaster-recovery:save"]
    find("authentication failed|password", lab.admin.run(save.replace("save", "save --user root:wrong"), code=1))
    lab.admin.run(save.replace("save", "save --user root:secret"))
    stop(a, b, c)
    for member in lab.members:
        lab.admin.copy("survivor.db", member, "backup.db")
        member.run("rm -rf /var/lib/almadia/data")
        member.run(member.own(lab["backup:restore"]))
        member.start(member.own(lab["backup:start"]))
    lab.wait_until_ready(a)
    a.run("almadia auth disable --user root:secret")
    assert lab.check() != old_id


def test_from_continuous_backup(lab):
    old_id = start_with_archive(lab, lab["continuous-backup:follow"])
    saved, revision = lab.data, lab.revision
    lab.write()
    wait_for_archive(lab)
    for member in lab.members:
        member.lose_disk()
    stop_archive(lab)
    restore(lab, lab["disaster-recovery:restore-to-revision"].replace("91764", revision), saved, old_id)
    lab.admin.start(lab["continuous-backup:follow"])
    wait_for_archive(lab, timeline=2)
    find(r"^1 ", lab.admin.run(lab["continuous-backup:list"]))
    lab.admin.run(lab["continuous-backup:verify-archive"])


def lose_majority(lab: Lab) -> str:
    """Leaves only `b`, which has served every write, and returns the cluster ID."""
    a, _, c = lab.members
    cluster_id = lab.start()
    a.lose_disk()
    c.lose_disk()
    return cluster_id


def recover(lab: Lab, force: Step, old_id: str) -> None:
    a, b, c = lab.members
    stop(b)
    b.start(force)
    assert lab.wait_for_log(b, "forced a new cluster|has no quorum")[0] == "forced a new cluster"
    new_id = lab.check(b)
    assert new_id != old_id
    lab.admin.run(lab["disaster-recovery:list"])

    lab.admin.run(lab["disaster-recovery:add"])
    a.start(lab["disaster-recovery:join"])
    lab.check(a, b)
    printed = lab.admin.run(c.own(lab["disaster-recovery:add"]).replace("add a", "add c"))
    join, members = c.own(lab["disaster-recovery:join"]), r"--initial-cluster (\S+)"
    c.start(join.replace(find(members, join.commands), find(members, printed)))
    assert lab.check() == new_id

    # The flag acts only once, so neither keeping nor removing it may split the cluster.
    for step in (force, b.own(lab["install:three-members"])):
        stop(b)
        b.start(step)
        assert lab.check() == new_id
