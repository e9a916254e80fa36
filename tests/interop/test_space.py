"""Checks that archives and temporary files stay within their limits, on small volumes and beside a real etcd."""

import gzip
import json
import os
import shutil

import pytest

from lib.member import ALMADIA
from lib.process import run
from lib.resources import MIB, mount_tmpfs
from tests.fixtures.commands import BackupJob, follow_command

pytestmark = [pytest.mark.retry_timeouts, pytest.mark.isolated]

# A third of the volume, less the rounding to pages.
VOLUME_MIB, RESERVE_BYTES = 30, 10 * MIB - 16384
SNAPSHOTS = (
    'grpc_server_started_total{grpc_method="Snapshot",grpc_service="etcdserverpb.Maintenance",grpc_type="server_stream"}'
)


@pytest.fixture
def volume(sandbox):
    return mount_tmpfs(sandbox / "volume", VOLUME_MIB)


def leave_free(volume, free_bytes):
    (volume / "filler").write_bytes(bytes(shutil.disk_usage(volume).free - free_bytes))


def interval(location):
    """Returns the first and the last revision of an intact archive without gaps."""
    (only,) = json.loads(run(ALMADIA, "backup", "verify", location, "-o=json").stdout)["archive"]["intervals"]
    return only["from_revision"], only["to_revision"]


@pytest.mark.parametrize("limit", ["size", "volume"])
def test_archive_drops_its_oldest_points(limit, server, start_cluster, volume, sandbox):
    (member,) = start_cluster(1, binary=server)
    flags, free_min = ["--max-size=6MiB"], (VOLUME_MIB - 6.25) * MIB
    if limit == "volume":
        flags, free_min = [], RESERVE_BYTES
        leave_free(volume, RESERVE_BYTES + 6 * MIB)
    with BackupJob(follow_command(member.url, volume, "--keep-for=24h", *flags), sandbox) as job:
        job.wait_until_archived(1)
        for _ in range(25):
            revision = member.put("key", os.urandom(250_000))
            job.wait_until_archived(revision)
            member.call("kv/compaction", revision=revision - 1, physical=True)
            assert shutil.disk_usage(volume).free >= free_min
        assert job.metric("shortened_total") > 0
        job.stop()
    first, last = interval(volume)
    assert 1 < first < last == revision


@pytest.mark.parametrize("flags", [[], ["--keep-for=24h"]], ids=["keep-all", "keep-for"])
def test_archive_pauses_and_resumes(flags, etcd, start_cluster, volume, sandbox):
    """Dropping points would not help, so none is dropped."""
    (member,) = start_cluster(1, binary=etcd)
    first = member.put("key")
    with BackupJob(follow_command(member.url, volume, "--snapshot-every=1s", *flags), sandbox) as job:
        job.wait_until_archived(first)
        job.wait_until_archived(member.put("key"))
        leave_free(volume, 2 * MIB)
        last = member.put("key")
        job.wait_for("the pause", lambda: job.metric('errors_total{operation="store"}') > 0, 30)
        assert job.metric("full") == 1 and interval(volume) == (first, last - 1)
        (volume / "filler").unlink()
        job.wait_until_archived(last)
        job.wait_for("the end of the alert", lambda: job.metric("full") == 0)
        job.stop()
    assert interval(volume) == (first, last)


def test_archive_without_retention_requests_no_snapshot_that_does_not_fit(etcd, start_cluster, volume, sandbox):
    (member,) = start_cluster(1, binary=etcd)
    first = member.put("key", os.urandom(MIB))
    with BackupJob(follow_command(member.url, volume, "--snapshot-every=1s", "--max-size=4MiB"), sandbox) as job:
        job.wait_for("three refusals", lambda: job.metric('errors_total{operation="snapshot"}') >= 3)
        assert job.metric("full") == 1 and "would exceed --max-size" in job.output()
        assert member.metric(SNAPSHOTS) == len(list(volume.glob("archive/*.db"))) == 3
        job.wait_until_archived(member.put("small"))
        job.stop()
    assert interval(volume) == (first, first + 1)


def test_commands_leave_the_reserve(start_cluster, volume, sandbox):
    (member,) = start_cluster(1)
    for number in range(6):
        revision = member.put(f"key{number}", os.urandom(MIB))
    for number in range(6):
        member.delete(f"key{number}")
    env = {"ALMADIA_ENDPOINTS": member.url, "ALMADIA_TIMEOUT": "60s", "TMPDIR": volume, "HOME": sandbox}
    run(ALMADIA, "snapshot", "save", sandbox / "db", env=env)
    (sandbox / "db.gz").write_bytes(gzip.compress((sandbox / "db").read_bytes(), 1))
    leave_free(volume, RESERVE_BYTES + 2 * MIB)

    def refused(line):
        with (sandbox / "db").open() as file:
            run(ALMADIA, *line.split(), env=env, cwd=sandbox, stdin=file, code=1, says="not enough free space")
        assert shutil.disk_usage(volume).free > RESERVE_BYTES + MIB, f"{line} has left its files"

    refused("backup create volume")
    refused("snapshot save volume/db")
    refused("snapshot status db.gz")
    refused("snapshot status -")
    refused("snapshot restore db --data-dir volume/first")
    refused("backup restore db --data-dir volume/second")
    refused(f"undo --prefix key --to-revision {revision}")
    member.stop()
    refused(f"backup restore {member.data_dir} --etcd-snapshot volume/export")
    for reserve, code in ("1 MiB", 0), ("5%", 0), ("30%", 1), ("100%", 2):
        run(ALMADIA, "snapshot", "status", sandbox / "db.gz", env=env | {"ALMADIA_MIN_FREE_SPACE": reserve}, code=code)
