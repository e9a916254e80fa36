"""Runs `almadia backup follow` for a cluster, and reads and restores its archive."""

import contextlib
from collections.abc import Iterator

from processes import Finished, almadia

from lib.binary import require_binary
from lib.bucket import Bucket
from lib.cluster import Cluster
from lib.member import ALMADIA, Member
from lib.process import Process


class Follower(Process):
    def __init__(self, cluster: Cluster, store: Bucket, *flags: str) -> None:
        command = [require_binary(ALMADIA), "backup", "follow", store.location, f"--endpoints={cluster.endpoints}"]
        super().__init__([*command, *flags], cluster.root, store.env)
        self._store = store

    def wait_until_archived(self, revision: int, timeout: float = 300) -> None:
        """Waits for the end of the newest restorable interval to reach a revision."""
        # Each listing costs the CPU time of a process and of the store.
        what = f"revision {revision} to be archived"
        self.wait_for(what, lambda: archived_revision(self._store) >= revision, timeout, interval=0.25)


def archived_revision(store: Bucket) -> int:
    listing = almadia("backup", "list", store.location, "--output=json", env=store.env).json()
    return max((one.get("to_revision", 0) for one in listing), default=0)


@contextlib.contextmanager
def restored(store: Bucket, *flags: str) -> Iterator[tuple[Member, Finished]]:
    """Yields a running member that was restored from the archive, and the cost of the restore."""
    with Cluster(1) as cluster:
        cost = almadia("backup", "restore", store.location, *cluster[0].identity(), *flags, env=store.env)
        cluster.start()
        yield cluster[0], cost
