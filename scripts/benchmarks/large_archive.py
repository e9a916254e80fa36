"""Measures history, undo and restore on one archive, at a tenth of its size and at its full size."""

import dataclasses
import time
from collections.abc import Iterator

from follower import Follower, restored
from harness import Options, Row, note, running
from load import Load
from processes import Finished, almadia, cpu_seconds

from lib.bucket import Bucket
from lib.client import encode, prefix_range
from lib.member import Member
from lib.outcome import fail
from lib.resources import peak_memory_mib

PREFIX = "/app/"
# The load overwrites it now and then, so its changes are spread over the whole archive.
BUSY_KEY = "almadia-bench/0000000042"
HISTORY_GOAL_SECONDS, UNDO_GOAL_SECONDS, FOLLOWER_GOAL_MIB = 5, 60, 128
# Memory counts as constant if ten times the archive takes at most this factor and this margin more.
GROWTH_FACTOR_MAX, GROWTH_MARGIN_MIB = 1.25, 16


@dataclasses.dataclass(frozen=True)
class Costs:
    """The costs at one size of the archive."""

    revisions: int
    follow: Finished
    history: Finished
    undo: Finished
    restore: Finished


def large_archive(options: Options) -> Iterator[Row]:
    """History, undo and the memory of all commands with an archive of 5 million revisions."""
    revisions, undone_count = options.size(5_000_000, 5000), options.size(10_000, 300)
    values = {f"{PREFIX}{number:06}": f"{number:0256}" for number in range(undone_count)}
    with running(1) as cluster, Bucket(cluster[0].root) as store, Follower(cluster, store) as follower:
        member = cluster[0]
        follower.wait_until_archived(member.revision())
        pairs = list(values.items())
        for first in range(0, len(pairs), 100):
            member.put_all(dict(pairs[first : first + 100]))
        intact = member.revision()
        sizes = []
        for size in (revisions // 10, revisions):
            member.call("kv/deleterange", **prefix_range(PREFIX))
            fill(member, size, options)
            sizes.append(measure(member, store, follower, intact, values))
        stored_mib = store.stored_mib()
    small, large = sizes
    archive = f"Archive of {large.revisions:,} revisions, {stored_mib:,.0f} MiB"
    versions = len(large.history.json_lines())
    yield large.history.row(f"{archive}: history of one key ({versions} changes)", HISTORY_GOAL_SECONDS)
    yield large.undo.row(f"The same archive: undo of {undone_count:,} keys", UNDO_GOAL_SECONDS)
    for command in ("follow", "restore", "undo"):
        before, after = getattr(small, command), getattr(large, command)
        is_met = after.memory_mib <= before.memory_mib * GROWTH_FACTOR_MAX + GROWTH_MARGIN_MIB
        yield Row(
            f"Memory of {command} at {small.revisions:,} and {large.revisions:,} revisions",
            "does not grow" + f"; under {FOLLOWER_GOAL_MIB} MiB" * (command == "follow"),
            f"{after.memory_mib / before.memory_mib:.2f}x",
            f"{before.cpu_seconds:.1f} s and {after.cpu_seconds:.1f} s",
            f"{before.memory_mib:.0f} and {after.memory_mib:.0f} MiB",
            is_met and (command != "follow" or after.memory_mib < FOLLOWER_GOAL_MIB),
        )


def fill(member: Member, revision: int, options: Options) -> None:
    """Overwrites a fixed set of keys at full speed, so that the archive grows and the live data does not."""
    began, keys, clients = time.monotonic(), options.size(100_000, 100), options.size(1024, 16)
    with Load(["put"], member.url, clients=clients, keys=keys, value_bytes=100, duration="1h") as load:
        while member.revision() < revision:
            if load.process.poll() is not None:
                fail(f"the load ended early: {load.report()}")
            time.sleep(0.1)
    note(f"large-archive: wrote up to revision {revision:,} in {time.monotonic() - began:.0f} s")


def measure(member: Member, store: Bucket, follower: Follower, intact: int, values: dict[str, str]) -> Costs:
    revision = member.revision()
    busy = member.call("kv/range", key=encode(BUSY_KEY), revision=revision)["kvs"][0]
    follower.wait_until_archived(revision)
    # From here on, only the archive has the history.
    member.call("kv/compaction", revision=revision)
    pid = follower.process.pid
    follow = Finished("", 0, cpu_seconds(pid), peak_memory_mib(pid))
    source = [f"--from={store.location}", f"--endpoints={member.url}", "--output=json"]

    history = almadia("history", BUSY_KEY, f"--to-revision={revision}", *source, env=store.env)
    versions = sorted(change["version"] for change in history.json_lines())
    if versions != list(range(1, int(busy["version"]) + 1)):
        fail(f"{BUSY_KEY} is at version {busy['version']}, but its history has the versions {versions}")

    undo = almadia("undo", f"--prefix={PREFIX}", f"--to-revision={intact}", "--yes", *source, env=store.env)
    if (stored := member.get_prefix(PREFIX)) != values:
        fail(f"after the undo, the {len(stored)} keys under {PREFIX} are not the {len(values)} that were deleted")

    with restored(store, f"--to-revision={revision}") as (copy, restore):
        if copy.revision() != revision or copy.call("kv/range", key=encode(BUSY_KEY)).get("kvs") != [busy]:
            fail(f"the restore to revision {revision} differs from the cluster")
    note(f"large-archive: restored revision {revision:,} in {restore.seconds:.1f} s")
    return Costs(revision, follow, history, undo, restore)
