"""Verifies a running migration from a real etcd, and checks that etcd serves the same data from each kind of export.

ALMADIA_ETCD_BIN names etcd 3.6 or later, with etcdutl beside it.
"""

import hashlib
import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.binary import require_binary
from lib.client import encode
from lib.member import ALMADIA, Member
from lib.outcome import retryable, wait_for
from lib.process import Process, run
from tests.fixtures.commands import UNAVAILABLE, BackupJob, follow_command

from .test_witness_stores import wait_for_state

pytestmark = pytest.mark.retry_timeouts

PASSWORD = "secret"
ENV = {"ALMADIA_USER": f"root:{PASSWORD}", "ALMADIA_TIMEOUT": "60s"}
FLAGS = ["--bcrypt-cost=4"]


def almadia(*words, **expected):
    return run(ALMADIA, *words, env=ENV, retryable_codes=UNAVAILABLE, **expected).stdout


def write(member, name, batches=1):
    """Adds a user, a role, a lease and keys, and overwrites and deletes keys."""
    member.add_user(name, PASSWORD, permType="READ", key=encode(name))
    lease = member.call("lease/grant", TTL=3600 + len(name))["ID"]
    for batch in range(batches):
        member.put_all({f"{name}/{batch}/{number}": name for number in range(100)})
    member.call("kv/deleterange", key=encode(f"{name}/0/1"), range_end=encode(f"{name}/0/5"))
    member.put("last", name, lease=lease)


def state(member):
    revision = member.revision()
    leases = [member.call("lease/timetolive", keys=True, **lease) for lease in member.call("lease/leases")["leases"]]
    users, roles = member.call("auth/user/list")["users"], member.call("auth/role/list")["roles"]
    return {
        "revision": revision,
        "keys": member.pairs(revision=revision),
        "history": [member.pairs(revision=2), member.pairs(revision=revision - 2)],
        "leases": {lease["ID"]: (lease["grantedTTL"], lease.get("keys")) for lease in leases},
        "users": {name: member.call("auth/user/get", name=name)["roles"] for name in users},
        "roles": {name: member.call("auth/role/get", role=name)["perm"] for name in roles if name != "root"},
    }


def files(*roots):
    return {
        path: (path.stat().st_mtime_ns, hashlib.sha256(path.read_bytes() if path.is_file() else b"").digest())
        for root in roots
        for path in (root, *root.rglob("*"))
    }


@pytest.fixture
def check_export(etcd, etcdutl):
    def check(wanted, *source):
        with Member(etcd) as restored:
            almadia("backup", "restore", *source, "--etcd-snapshot", restored.root / "export.db")
            run(etcdutl, "snapshot", "restore", restored.root / "export.db", *restored.identity())
            restored.start(PASSWORD)
            assert state(restored) == wanted and wanted["keys"] and all(wanted["history"])
            for user in wanted["users"]:
                restored.log_in(user, PASSWORD)

    return check


def refused(member, says, *flags):
    file = member.root / "refused.db"
    almadia("backup", "restore", member.data_dir, "--etcd-snapshot", file, *flags, says=says, code=1)
    assert not list(member.root.glob("refused.db*"))


@pytest.fixture
def member(etcd, start_cluster, tmp_path):
    """A member with a separate WAL directory, and with the data of a verified migration."""
    (source,) = start_cluster(1, binary=etcd, flags=FLAGS)
    (member,) = start_cluster(1, flags=[*FLAGS, f"--wal-dir={tmp_path}/separate"])

    def catch_up():
        wait_for("the copy", lambda: member.revision() == source.revision())

    command = ["migrate", "--from", source.url, "--endpoints", member.url]
    write(source, "root", batches=15)
    with Process([require_binary(ALMADIA), *command], tmp_path, ENV) as copy:
        catch_up()
        almadia(*command, "--verify", says="lag: 0 revisions")
        # The comparison must not have superseded the copy.
        write(source, "followed")
        catch_up()
        almadia("status", "--endpoints", member.url, says="warning: a migration")
        almadia("health", "--endpoints", member.url)
        almadia("hashkv", "--endpoints", f"{source.url},{member.url}", says="NOT COMPARABLE", code=1)
        copy.stop()
    count = len(state(source)["keys"])
    write(source, "lagging")
    almadia(*command, "--verify", says=f" {count} keys, identical in both clusters\nlag: 3 revisions")
    member.stop()
    refused(member, "unfinished migration")
    member.start()
    source.call("auth/enable")
    almadia(*command, "--cut-over")
    member.log_in("root", PASSWORD)
    return member


def test_export_of_backup_and_archive(member, check_export):
    series, archive = member.root / "series", member.root / "archive"
    almadia("backup", "create", series, "--endpoints", member.url)
    check_export(state(member), series)
    with BackupJob(follow_command(member.url, archive), member.root, ENV) as job:
        job.wait_until_archived(member.revision(), 60)
        write(member, "archived")
        point = state(member)
        write(member, "later")
        job.wait_until_archived(member.revision(), 60)
        job.stop()
    check_export(point, archive, "--to-revision", point["revision"])


def test_export_of_sole_member(member, check_export, tmp_path):
    wal = tmp_path / "separate"
    refused(member, "its member is running")
    write(member, "only-in-wal")
    wanted = state(member)
    member.kill()
    # A power cut can lose this file, and with it the knowledge that the last write is committed.
    (wal / "wal/COMMITTED").unlink(missing_ok=True)
    before = files(member.data_dir, wal)
    check_export(wanted, member.data_dir)
    bump = ["--etcd-snapshot", member.root / "bumped.db", "--bump-revision=1000", "--mark-compacted"]
    almadia("backup", "restore", member.data_dir, *bump, says=f"revision {wanted['revision'] + 1000} ")
    refused(member, "need an archive", "--to-revision=2")
    refused(member, "outside it", "--etcd-snapshot", member.data_dir / "inside.db")
    assert files(member.data_dir, wal) == before
    moved = wal.rename(tmp_path / "moved")
    refused(member, "set --from-wal-dir")
    check_export(wanted, member.data_dir, "--from-wal-dir", moved)


def test_export_of_one_of_three_members(start_cluster, check_export):
    stopped, killed, _ = start_cluster(flags=FLAGS)
    write(stopped, "root")
    stopped.call("auth/enable")
    stopped.wait(PASSWORD)
    killed.wait(PASSWORD)
    wanted = state(stopped)
    stopped.stop()
    killed.kill()
    check_export(wanted, stopped.data_dir)
    check_export(wanted, killed.data_dir, "--include-unconfirmed")
    shutil.rmtree(stopped.data_dir / "wal")
    refused(stopped, "WAL is missing")


def test_export_of_a_majority_has_every_acknowledged_write(start_cluster, check_export):
    cluster, (foreign,) = start_cluster(flags=FLAGS), start_cluster(1)
    leader = cluster.leader()
    lagging, follower = (member for member in cluster if member is not leader)
    write(leader, "root")
    leader.call("auth/enable")
    leader.wait(PASSWORD)
    lagging.kill()
    write(leader, "only-on-two")
    wanted = state(leader)
    for member in leader, follower, foreign:
        member.kill()
        (member.data_dir / "wal/COMMITTED").unlink(missing_ok=True)
    before = files(*(member.data_dir for member in cluster))
    for majority in (lagging, follower), (follower, lagging), (lagging, leader, follower):
        check_export(wanted, *(member.data_dir for member in majority))
    assert files(*(member.data_dir for member in cluster)) == before
    almadia("backup", "restore", lagging.data_dir, "--etcd-snapshot", lagging.root / "alone", says="may have later")
    refused(follower, "same member", shutil.copytree(follower.data_dir, follower.root / "copy"))
    refused(follower, "different clusters", foreign.data_dir)
    refused(follower, "not a member's data directory", lagging.root)


def test_export_of_a_majority_omits_a_divergent_tail(cluster, tmp_path):
    deposed = cluster.leader()
    others = [member for member in cluster if member is not deposed]
    deposed.put("first")
    for member in others:
        member.kill()
    with ThreadPoolExecutor(30) as pool:
        assert not any(pool.map(lambda n: deposed.try_call("kv/put", 2, key=encode(f"lost{n}")), range(30)))
    deposed.kill()
    for member in others:
        member.spawn()
    others[0].wait()
    revision = others[0].put("acknowledged")
    for member in others:
        member.kill()
    export = ["backup", "restore", deposed.data_dir, "-o=json", "--etcd-snapshot"]
    if json.loads(almadia(*export, tmp_path / "alone", "--include-unconfirmed"))["keys"] < 10:
        retryable("the leader stepped down before its log had grown")
    report = json.loads(almadia(*export, tmp_path / "both", others[1].data_dir))
    assert (report["revision"], report["keys"]) == (revision, 2)


def test_export_of_a_pair_has_the_writes_after_a_takeover(start_cluster, tmp_path):
    (witness,) = start_cluster(1)
    pair = start_cluster(2, flags=[f"--witness={witness.url.replace('http', 'etcd')}/site"])
    wait_for_state(pair, "protected")
    lost, survivor = pair.leader(), pair.follower()
    lost.kill()
    survivor.wait()
    revision = survivor.put("alone")
    survivor.kill()
    export = ["backup", "restore", lost.data_dir, "--etcd-snapshot"]
    almadia(*export, tmp_path / "stale", says="may have taken over")
    almadia(*export, tmp_path / "both", survivor.data_dir, says=f"revision {revision} with 1 keys")
