"""Archives a cluster to MinIO under faults, and compares restored points with the cluster."""

import contextlib
import json
import random
import re
import subprocess
import time
from datetime import UTC, datetime

import pytest

from lib.client import encode
from lib.member import ALMADIA, Member
from lib.outcome import retryable, wait_for
from lib.probe import repeated
from lib.process import run
from lib.tools import install
from tests.fixtures.commands import BackupJob, follow_command

pytestmark = pytest.mark.retry_timeouts

BUCKET = "backups"
LOCATION = f"s3://{BUCKET}/prod"
LOSS_SECONDS_MAX = 5


def put(member, value):
    return member.put("/app/marker", value)


def change_a_key(cluster):
    """Unlike the bystander, this overwrites and deletes keys, also excluded ones."""
    key = encode(f"{random.choice(['/app', '/app', '/events'])}/{random.randrange(50)}")
    member = random.choice(cluster.responsive())
    if random.random() < 0.2:
        member.try_call("kv/deleterange", 2, key=key)
    else:
        member.try_call("kv/put", 2, key=key, value=encode(f"secret {random.random()}"))


@pytest.fixture
def drill(stack, cluster, bucket):
    install("need_packages age=age")
    return Drill(stack, cluster, bucket)


class Drill:
    """The keys of an encrypted archive, and the commands that use them."""

    def __init__(self, stack, cluster, bucket):
        self.stack, self.cluster, self.root, self.env = stack, cluster, cluster.root, bucket.env
        self.identity, self.other_identity = self.root / "identity", self.root / "other-identity"
        for path in (self.identity, self.other_identity):
            run("age-keygen", "-o", path)
        self.recipient = run("age-keygen", "-y", self.identity).stdout.strip()
        self.s3 = pytest.importorskip("minio").Minio(bucket.address, "backups", bucket.secret, secure=False)

    def follow(self, endpoints, *flags):
        command = follow_command(endpoints, LOCATION, "--exclude=/events/", f"--recipient={self.recipient}", *flags)
        return self.stack.enter_context(BackupJob(command, self.root, self.env))

    def run(self, *words, identity=None, **expected):
        keys = [f"--identity={identity or self.identity}"] if words[0] in ("verify", "restore") else []
        return run(ALMADIA, "backup", *words, *keys, "--output=json", env=self.env, **expected)

    def backup(self, *words):
        return json.loads(self.run(*words).stdout)

    def intervals(self):
        return [entry for entry in self.backup("list", LOCATION) if "timeline" in entry]

    def newest_time(self):
        return datetime.fromisoformat(self.intervals()[-1]["to_time"]).timestamp()

    def objects(self):
        return [str(entry.object_name) for entry in self.s3.list_objects(BUCKET, "prod/archive/")]

    def refused(self, cause, location, *flags, identity=None):
        """Checks that a restore fails in one line and writes nothing. Returns the nearest revision that it names."""
        done = self.run("restore", location, f"--data-dir={self.root}/refused", *flags, identity=identity, code=None)
        assert done.returncode in (1, 2) and done.stderr.count("\n") == 1 and cause in done.stderr
        assert not list(self.root.glob("refused*"))
        return re.search(r"(?:nearest restorable point|it) is revision (\d+)", done.stderr)[1]

    @contextlib.contextmanager
    def restored(self, *flags, location=LOCATION):
        with Member(ALMADIA, "server") as member:
            result = self.backup("restore", location, *member.identity(), *flags)
            assert result["excluded_prefixes"] == ["/events/"]
            member.start()
            yield member


def follow_through_faults(drill, cluster, bucket):
    """The job is killed and runs twice, the leader is killed, a member hangs, and the store is down."""

    def advances(job):
        job.wait_until_archived(cluster.leader().revision() + 1)
        return job

    advances(drill.follow(cluster.endpoints)).kill()
    job, second = (drill.follow(cluster.endpoints, "--snapshot-every=8s") for _ in range(2))
    advances(second)
    cluster.leader().kill()
    advances(job)
    cluster.start()
    second.kill()
    job.kill()
    # A job starts with the first endpoint.
    job = advances(drill.follow(cluster.endpoints, "--snapshot-every=8s"))
    cluster[0].pause()
    advances(job)
    cluster[0].resume()
    bucket.kill()
    wait_for("the lag to show the outage", lambda: job.metric("lag_seconds") > LOSS_SECONDS_MAX + 1)
    assert job.metric('errors_total{operation="store"}') > 0
    bucket.start()
    return advances(job)


def test_faults_leave_one_encrypted_timeline(drill, cluster, bucket, bystander):
    client = bystander(cluster, prefix="/app/new/")
    with repeated(lambda: change_a_key(cluster), 0.01):
        job = follow_through_faults(drill, cluster, bucket)
    client.finish().check()
    last = put(cluster.leader(), "just before the signal")
    job.stop()
    (interval,) = drill.intervals()
    assert (interval["timeline"], interval["to_revision"]) == (1, last)
    drill.backup("verify", LOCATION)
    for revision in random.sample(range(interval["from_revision"], last + 1), 6):
        with drill.restored(f"--to-revision={revision}") as member:
            assert member.revision() == revision
            assert member.pairs("/app/") == cluster[0].pairs("/app/", revision=revision)
    check_objects(drill)


def check_objects(drill):
    """age decrypts each object, a snapshot into an ordinary one. In a copy, chunks are then damaged and deleted."""
    copy = drill.root / "copy"
    for name in drill.objects():
        path = copy / name.removeprefix("prod/")
        drill.s3.fget_object(BUCKET, name, str(path))
        plain = subprocess.check_output(["age", "--decrypt", "--identity", drill.identity, path])
        is_chunk = name.endswith(".chunk.age")
        assert plain.startswith(b"ALMA-chg" if is_chunk else b"ALMA-bak"), f"age cannot decrypt {name}"
        assert not re.search(rb"secret |/events/", path.read_bytes()), f"{name} has plain text"
        if not is_chunk:
            (drill.root / "plain.db").write_bytes(plain)
    run(ALMADIA, "snapshot", "status", drill.root / "plain.db")
    drill.refused("another key", LOCATION, identity=drill.other_identity)
    drill.refused("no time zone", LOCATION, "--to-time=2026-03-01T09:30:00")
    for later in sorted(copy.glob("archive/*.db.age"))[1:]:
        later.unlink()
    largest = max(copy.glob("archive/*.chunk.age"), key=lambda path: path.stat().st_size)
    largest.write_bytes(largest.read_bytes()[:-1])
    drill.run("verify", copy, code=1, says="is damaged")
    # Two jobs have written parts of the history twice, so every chunk with this revision must go.
    spans = {path: [int(mark[:12]) for mark in path.name.split("_")[1:3]] for path in copy.glob("archive/*.chunk.age")}
    lost = drill.intervals()[0]["from_revision"] + 1
    for path, (start, end) in spans.items():
        if start < lost <= end:
            path.unlink()
    largest.unlink(missing_ok=True)
    nearest = drill.refused("is missing", str(copy))
    with drill.restored(f"--to-revision={nearest}", location=str(copy)) as member:
        assert member.pairs("/app/") == drill.cluster[0].pairs("/app/", revision=nearest)


def follow_after_gap(drill):
    """Compacts while no job runs. Returns the next job, and a revision that was never archived."""
    member, job = drill.cluster.leader(), drill.follow(drill.cluster.endpoints)
    for value in ("in the snapshot", "in a chunk"):
        job.wait_until_archived(put(member, value))
    job.stop()
    skipped = put(member, "never archived")
    member.call("kv/compaction", revision=[put(member, "compacted") for _ in range(2)][-1], physical=True)
    job = drill.follow(drill.cluster.endpoints)
    job.wait_until_archived(member.revision())
    return job, skipped


def test_compaction_leaves_a_gap(drill, cluster):
    member, (job, skipped) = cluster.leader(), follow_after_gap(drill)
    job.check_gap("compaction")
    assert job.metric("timeline") == 2
    drill.refused("is in a gap", LOCATION, f"--to-revision={skipped}")
    # The cluster is idle, and yet the archive reaches this time. The margin is for the cluster clock's precision.
    before, moment = member.pairs("/app/"), time.time() + 0.2
    wait_for("the idle archive to advance", lambda: drill.newest_time() > moment + 0.2)
    job.wait_until_archived(put(member, "after the moment"))
    with drill.restored(f"--to-time={datetime.fromtimestamp(moment, UTC).isoformat()}") as restored:
        assert restored.pairs("/app/") == before
    job.stop()


def test_all_disks_are_lost_and_timelines_expire(drill, bystander):
    """The restored cluster writes to the same place. It is then restored again, with the same cluster ID."""
    job, _ = follow_after_gap(drill)
    client = bystander(drill.cluster, prefix="/app/new/", interval=0.01)
    job.wait_until_archived(drill.cluster.leader().revision() + 50)
    job.kill()
    for member in drill.cluster:
        member.kill()
    client.finish([]).check()
    with drill.restored() as member:
        revision = member.revision()
        lost = [write.time for write in client.acknowledged if write.revision > revision]
        seconds = max(lost) - min(lost) if lost else 0
        if seconds > LOSS_SECONDS_MAX:
            retryable(f"the writes of {seconds:.1f} s were lost")
        for timeline in (3, 4):
            job = drill.follow(member.url)
            job.wait_until_archived(revision)
            job.wait_until_archived(put(member, f"timeline {timeline}"))
            job.stop()
            assert drill.intervals()[-1]["timeline"] == timeline
            member.kill()
            member.data_dir.rename(member.root / f"timeline-{timeline}")
            drill.backup("restore", LOCATION, *member.identity(), f"--to-revision={revision}")
            member.start()
            put(member, "before the job starts")
    drill.refused("ambiguous", LOCATION, f"--to-revision={revision + 1}")
    with drill.restored(f"--to-revision={revision + 1}", "--timeline=3") as member:
        assert member.get("/app/marker") == "timeline 3"
    check_expiry(drill)


def check_expiry(drill):
    with drill.restored("--bump-revision=1000000", "--mark-compacted") as member:
        job = drill.follow(member.url, "--keep-for=4s")
        job.wait_until_archived(member.revision())
        drill.backup("create", LOCATION, "--keep=1", f"--endpoints={member.url}", f"--recipient={drill.recipient}")
        wait_for("old timelines to expire", lambda: all("/t0005-" in name for name in drill.objects()), 120)
        job.stop()
        assert drill.backup("verify", LOCATION)["archive"]["objects"] == len(drill.objects())
        with drill.restored() as again:
            assert again.pairs("/app/") == member.pairs("/app/")
    with Member(ALMADIA, "server", name="unrelated") as unrelated:
        unrelated.start()
        put(unrelated, "other")
        before, job = drill.objects(), drill.follow(unrelated.url)
        job.wait(1, "another cluster")
        assert drill.objects() == before
