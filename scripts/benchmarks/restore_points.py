"""Restores random revisions of a history with faults, and compares each with the reference model."""

import contextlib
import os
import random
import statistics
import urllib.error
from collections.abc import Iterator

from follower import Follower, restored
from harness import Options, Row, note, running
from processes import almadia
from random_history import RandomHistory
from reference import State, read_state

from lib.bucket import Bucket
from lib.cluster import Cluster
from lib.member import Member
from lib.outcome import fail

FOLLOWER_FLAGS = ["--snapshot-every=10s"]
FAULTS = ["dead leader", "dead follower", "store outage", "second follower", "compaction"]


@contextlib.contextmanager
def injected(fault: str, cluster: Cluster, store: Bucket, follower: Follower, revision: int) -> Iterator[None]:
    """The fault lasts while the block makes the changes after `revision`."""
    match fault:
        case "dead leader":
            cluster.leader().kill()
            cluster.wait()
            yield
            cluster.start()
        case "dead follower" | "store outage":
            process = follower if fault == "dead follower" else store
            process.kill()
            yield
            process.start()
        case "second follower":
            with Follower(cluster, store, *FOLLOWER_FLAGS):
                yield
        case "compaction":
            # A compaction that overtook the follower would rightly leave a gap.
            follower.wait_until_archived(revision)
            cluster.leader().call("kv/compaction", revision=revision)
            yield


def restore_points(options: Options) -> Iterator[Row]:
    """Restores 50 random revisions of a history with faults. SEED repeats the changes of a run."""
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    note(f"restore-points: SEED={seed}")
    rng, count = random.Random(seed), options.size(50, 6)
    with (
        running(flags=["--bcrypt-cost=4"]) as cluster,
        Bucket(cluster[0].root) as store,
        Follower(cluster, store, *FOLLOWER_FLAGS) as follower,
    ):
        follower.wait_until_archived(cluster[0].revision())
        history = RandomHistory(cluster, rng)
        faults = FAULTS * options.size(2, 1)
        rng.shuffle(faults)
        expiring = set()
        for number, fault in enumerate(faults):
            history.put()
            with injected(fault, cluster, store, follower, history.model.now.revision):
                for _ in range(options.size(300, 40)):
                    history.change()
                if number % 3 == 0:
                    expiring.add(history.let_a_lease_expire())
        states = history.model.at
        follower.wait_until_archived(max(states))
        follower.kill()
        for member in cluster:
            member.kill()
        almadia("backup", "verify", store.location, env=store.env)
        # The revision in which a lease expired and the last one are always among them.
        revisions = [min(expiring) + 1, max(states)]
        revisions += rng.sample(sorted(states.keys() - expiring - set(revisions)), count - len(revisions))
        costs = []
        for revision in revisions:
            with restored(store, f"--to-revision={revision}") as (member, cost):
                check(member, states[revision])
            costs.append(cost)
    yield Row(
        f"Restore to {count} random revisions of {max(states):,}, with {len(faults)} faults",
        "equal to the model at each",
        f"{count} of {count} equal in keys, leases, users, passwords and roles",
        f"restore {statistics.median(cost.cpu_seconds for cost in costs):.2f} s",
        f"restore {max(cost.memory_mib for cost in costs):.0f} MiB",
        True,
    )


def check(member: Member, expected: State) -> None:
    if difference := read_state(member).difference(expected):
        fail(f"after a restore to revision {expected.revision}, {difference}")
    member.add_user("root", "root")
    member.call("auth/enable")
    for user, password in expected.passwords.items():
        try:
            member.call("auth/authenticate", name=user, password=password)
        except urllib.error.HTTPError as error:
            fail(f"after a restore to revision {expected.revision}, {user} cannot log in: {error.read().decode()}")
