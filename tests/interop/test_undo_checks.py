"""Checks that an undo writes only a plan that fits the quota and belongs to the cluster, on Almadia and on etcd."""

import shutil
import subprocess

import pytest

from lib.client import prefix_range
from lib.cluster import MemberSpec
from lib.process import environment, run
from tests.fixtures.commands import BackupJob, cli, follow_command

pytestmark = pytest.mark.retry_timeouts

QUOTA = f"--quota-backend-bytes={16 << 20}"
OVERRIDE = "--allow-other-cluster"


def fill(member, prefix, megabytes, size=100_000):
    count = min(100, 500_000 // size)
    for batch in range(megabytes * 1_000_000 // size // count):
        revision = member.put_all({f"{prefix}{batch}/{number}": "x" * size for number in range(count)})
    return revision


def delete_all(member):
    member.call("kv/deleterange", **prefix_range("/app/"))


def compact(member):
    member.call("kv/compaction", revision=member.put("/noise"), physical=True)


def lose(member, megabytes, size=100_000):
    """Writes and deletes keys, and returns the command that restores them."""
    point = fill(member, "/app/", megabytes, size)
    delete_all(member)
    return "undo", "--prefix=/app/", f"--to-revision={point}"


def confine(member):
    """Returns the login of a user who may read and write only /app/."""
    member.add_user("root", "root")
    member.add_user("app", "app", permType="READWRITE", **prefix_range("/app/"))
    member.call("auth/enable")
    member.log_in("root", "root")
    return "--user=app:app"


def check_writable(member):
    # A compaction commits, and thereby updates etcd's size.
    member.call("kv/compaction", revision=1, physical=True)
    member.put("/bystander")
    assert not member.call("maintenance/alarm").get("alarms")


def test_plan_beyond_quota_is_refused(start_cluster, server):
    cluster = start_cluster(1, binary=server, flags=[QUOTA, "--bcrypt-cost=4"])
    member = cluster[0]
    undo = lose(member, 7)
    fill(member, "/other/", 11 if member.metric("almadia_live_bytes") is not None else 4)
    login = confine(member)
    cli(cluster, *undo, login, says="does not fit")
    cli(cluster, *undo, login, "--yes", code=1, says=["quota of 16", "--ignore-quota"])
    assert not member.pairs("/app/")
    check_writable(member)
    cli(cluster, *undo, login, "--yes", "--ignore-quota", code=None)
    assert member.pairs("/app/", keys_only=True)


def test_smallest_quota_counts_in_pages(start_cluster, etcd, almadia):
    """Values of just over half a page take twice their size."""
    cluster = start_cluster([MemberSpec(binary=etcd), MemberSpec(binary=etcd, flags=[QUOTA])])
    undo = lose(cluster[0], 5, size=2100)
    cluster[1].call("maintenance/hash")
    says = ["nothing was written", cluster[1].url.removeprefix("http://")]
    run(almadia, *undo, "--yes", f"--endpoints={cluster[0].url}", env={"HOME": cluster.root}, code=1, says=says)
    check_writable(cluster[1])


def test_standing_alarm_and_stopped_member(start_cluster, server):
    cluster = start_cluster(3, binary=server)
    member = cluster.leader()
    undo = lose(member, 1)
    alarm = {"alarm": "NOSPACE", "memberID": member.status()["header"]["member_id"]}
    member.call("maintenance/alarm", action="ACTIVATE", **alarm)
    cli(cluster, *undo, "--yes", code=1, says="has the alarm NOSPACE")
    member.call("maintenance/alarm", action="DEACTIVATE", **alarm)
    cluster.follower().kill()
    cli(cluster, *undo, "--yes", says=["10 restored", "its quota is not checked"])


def test_other_client_fills_store_meanwhile(start_cluster, etcd, almadia):
    cluster = start_cluster(1, binary=etcd, flags=[QUOTA])
    member = cluster[0]
    # The long keys fill the pipe, so the undo waits after its first batch until the output is read.
    point = fill(member, "/app/" + "k" * 20_000, 4)
    delete_all(member)
    undo = ["undo", "--prefix=/app/", f"--to-revision={point}", "--yes"]
    command, env = [almadia, *undo, f"--endpoints={member.url}", "--timeout=60s"], environment({"HOME": cluster.root})
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert any(line.startswith("restore") for line in process.stdout)
        fill(member, "/other/", 7)
        # etcd's size lacks what it has not committed, and this burst is far larger than the reserve for that.
        member.call("maintenance/hash")
        last = process.stdout.read().splitlines()[-1]
    assert process.returncode == 1 and "can be resumed" in last and "--ignore-quota" in last
    check_writable(member)


def test_resumed_plan_needs_space_only_for_the_rest(start_cluster):
    cluster = start_cluster(1, flags=[QUOTA])
    undo = lose(cluster[0], 12)
    cli(cluster, "quota", "set", "/app/", "--keys=100")
    cli(cluster, *undo, "--yes", code=1, says="can be resumed")
    cli(cluster, "quota", "delete", "/app/")
    cli(cluster, *undo, "--yes")
    assert len(cluster[0].pairs("/app/", keys_only=True)) == 120
    fill(cluster[0], "/app/", 12, size=99_999)
    cli(cluster, *undo, "--yes", says="120 reverted")


def test_mirror_stops_before_quota(start_cluster, etcd):
    source, target = start_cluster(1, binary=etcd), start_cluster(1, binary=etcd, flags=[QUOTA])
    fill(source[0], "/app/", 30)
    cli(source, "make-mirror", target.endpoints, code=1, says="--ignore-quota")
    assert len(target[0].pairs("/app/", keys_only=True)) > 100
    check_writable(target[0])


def live(member, name):
    """Writes the same keys at the same revisions, whatever the name. Returns the point before a mistake."""
    member.put("/app/common", "same")
    point = member.put("/app/database", name)
    member.put("/app/database", f"{name} mistake")
    return point


def reinstall(member):
    member.kill()
    shutil.rmtree(member.data_dir)
    member.start()


@pytest.fixture
def saved(start_cluster, server):
    """A cluster, and the commands that undo its mistake from an archive and from a snapshot."""
    cluster = start_cluster(1, binary=server, flags=["--bcrypt-cost=4"])
    cluster[0].put("/app/common", "first")
    with BackupJob(follow_command(cluster.endpoints, "archive"), cluster.root) as job:
        job.wait_until_archived(2)
        point = live(cluster[0], "staging")
        job.wait_until_archived(point + 1)
    cli(cluster, "snapshot", "save", cluster.root / "saved.db")
    undo = "undo", "--prefix=/app/", f"--to-revision={point}", "--yes"
    return cluster, [(*undo, f"--from={cluster.root / name}") for name in ("archive", "saved.db")]


def test_source_of_twin_is_refused(saved):
    cluster, undos = saved
    member = cluster[0]

    def check_refused(*login):
        before = member.revision()
        for undo in undos:
            cli(cluster, *undo, *login, code=1, says="of another cluster")
        assert member.revision() == before

    reinstall(member)
    check_refused()
    member.put("/app/common", "first")
    live(member, "production")
    check_refused()
    compact(member)
    check_refused()
    login = confine(member)
    check_refused(login)
    delete_all(member)
    live(member, "production")
    check_refused(login)
    cli(cluster, *undos[1], login, code=1, says=OVERRIDE)
    cli(cluster, *undos[1], login, OVERRIDE)
    assert member.get("/app/database") == "staging"


def test_unreadable_end_of_archive_is_no_evidence(start_cluster, etcd):
    """Only the archive's end reveals the twin."""
    cluster = start_cluster(1, binary=etcd)
    member, archive = cluster[0], cluster.root / "archive"
    member.put("/app/database", "first")
    with BackupJob(follow_command(cluster.endpoints, "archive"), cluster.root) as job:
        job.wait_until_archived(2)
        for value in "staging", "staging again", "staging once more", "staging mistake":
            job.wait_until_archived(member.put("/app/database", value))
    # Without its newest chunk, the archive would merely end earlier.
    chunk = sorted(archive.rglob("*.chunk"))[-2]
    chunk.write_bytes(bytes(chunk.stat().st_size))
    reinstall(member)
    for value in "first", "production", "production again", "production once more", "production mistake":
        member.put("/app/database", value)
    compact(member)
    undo = "undo", "--prefix=/app/", "--to-revision=3", f"--from={archive}", "--yes"
    cli(cluster, *undo, code=1, says=["cannot check that the archive is this cluster's", "damaged", OVERRIDE])
    assert member.get("/app/database") == "production mistake"
    cli(cluster, *undo, OVERRIDE, says="1 reverted")


def test_own_source_is_accepted(saved):
    cluster, undos = saved
    member = cluster[0]
    login = confine(member)
    for mistake in (lambda: member.put("/app/database", "bad"), lambda: delete_all(member)):
        for undo in undos:
            mistake()
            compact(member)
            cli(cluster, *undo, login)
            assert member.get("/app/database") == "staging"


def test_saved_plan_of_twin_is_refused(start_cluster, etcd):
    cluster = start_cluster(1, binary=etcd)
    member = cluster[0]
    undo = "undo", "--prefix=/app/", f"--to-revision={live(member, 'staging')}"
    printed = cli(cluster, *undo).stdout.splitlines()[-1].split()[1:]
    reinstall(member)
    live(member, "production")
    for _ in ("with history", "compacted"):
        for words in ((*undo, "--yes"), printed):
            cli(cluster, *words, code=1, says=["saved plan was made on another cluster", OVERRIDE])
        compact(member)
    assert member.get("/app/database") == "production mistake"
