"""Performs the steps of a backup and a restore that several pages share."""

import json
import re

from lib.manual import Step

from .lab import Lab, find
from .machine import stop


def retire_cluster(lab: Lab) -> None:
    """Performs step 2 of a restore."""
    stop(*lab.members)
    for member in lab.members:
        member.run(lab["backup:move-away"])


def restore(lab: Lab, step: Step, saved: dict[str, str], old_id: str) -> None:
    """Performs steps 3 to 5 of a restore, which must give a new cluster with the data in `saved`."""
    a, old_revision = lab.members[0], lab.revision
    for member in lab.members:
        member.run(member.own(step))
    lab.data = saved
    assert lab.start("backup:start") != old_id
    lab.admin.run(lab["backup:compare"])
    a.run(lab["continuous-backup:health"])
    # A client that resumes from a revision of the old cluster must be told to list the keys again.
    find("compacted", a.run(f"almadia get /app/config --rev {old_revision}", code=1))


def start_with_archive(lab: Lab, follow: Step) -> str:
    """Starts a cluster and its backup job, writes changes that no snapshot contains, and returns the cluster ID."""
    lab.start_s3()
    cluster_id = lab.start()
    lab.admin.start(follow)
    wait_for_archive(lab)
    lab.write()
    return cluster_id


def wait_for_archive(lab: Lab, timeline: int = 1) -> None:
    interval = re.compile(rf"^{timeline} +\w+ +\d+ +{lab.revision} ", re.MULTILINE)
    # The command fails until the job has stored its first object.
    command = "sleep 0.3; almadia backup list s3://backups/prod || true"
    lab.wait(f"revision {lab.revision} in timeline {timeline}", lambda: interval.search(lab.admin.run(command)))


def stop_archive(lab: Lab) -> None:
    wait_for_archive(lab)
    stop(lab.admin)


def last_write_time(lab: Lab) -> str:
    return str(json.loads(lab.members[0].run(f"almadia history --from-revision {lab.revision} -o json"))["time"])
