"""Measures how many acknowledged writes a continuous backup lacks after all disks are lost."""

import asyncio
import dataclasses
import itertools
import random
import secrets
import shutil
import time
from collections.abc import Callable, Iterator

from follower import Follower, restored
from gateway import Connection, at_rate
from harness import Options, Row, running
from processes import cpu_seconds

from lib.bucket import Bucket
from lib.client import decode, encode, prefix_range
from lib.member import Member
from lib.outcome import fail, retryable
from lib.resources import peak_memory_mib

CONNECTIONS = 128
PREFIX = "/writes/"
GOAL_SECONDS = 5


@dataclasses.dataclass
class Write:
    value: str
    # Both stay 0 if the write was not acknowledged.
    revision: int = 0
    acknowledged_at: float = 0


def lost_disks(options: Options) -> Iterator[Row]:
    """All disks are lost under 2,000 writes a second."""
    rate = options.size(2000, 200)
    # The random part keeps the loss independent of the follower's rhythm.
    seconds = options.size(15, 4) + random.uniform(0, 3)
    with running() as cluster, Bucket(cluster[0].root) as store, Follower(cluster, store) as follower:
        follower.wait_until_archived(cluster[0].revision())
        usage: list[float] = []

        def lose_everything() -> None:
            usage.extend([cpu_seconds(follower.process.pid), peak_memory_mib(follower.process.pid)])
            # The worst case: the follower cannot upload what it has received.
            follower.kill()
            for member in cluster:
                member.kill()

        writes, lost_at = asyncio.run(write_until_loss(cluster.leader().url, rate, seconds, lose_everything))
        for member in cluster:
            shutil.rmtree(member.data_dir)
        with restored(store) as (member, _):
            missing = compare(member, writes)
    acknowledged_count = sum(1 for write in writes.values() if write.revision)
    if len(missing) == acknowledged_count:
        retryable("no write was archived before the loss")
    window = lost_at - min((write.acknowledged_at for write in missing), default=lost_at)
    yield Row(
        f"All disks and the follower lost under {acknowledged_count / seconds:,.0f} writes/s",
        f"at most {GOAL_SECONDS} s missing, the rest exact",
        f"{window:.1f} s ({len(missing):,} writes) missing, {acknowledged_count - len(missing):,} exact",
        f"follower {usage[0]:.1f} s in {seconds:.0f} s",
        f"follower {usage[1]:.0f} MiB",
        window <= GOAL_SECONDS and acknowledged_count >= 0.95 * rate * seconds,
    )


async def write_until_loss(
    url: str, rate: int, seconds: float, lose: Callable[[], None]
) -> tuple[dict[str, Write], float]:
    """Writes new keys, calls `lose` in the midst of them, and returns all writes and the time of the loss."""
    writes: dict[str, Write] = {}
    numbers, began = itertools.count(), time.monotonic()

    async def client(index: int) -> None:
        async def put(_: float) -> None:
            key = f"{PREFIX}{next(numbers):08}"
            write = writes[key] = Write(secrets.token_hex(128))
            response = await connection.call("kv/put", key=encode(key), value=encode(write.value))
            write.revision, write.acknowledged_at = int(response["header"]["revision"]), time.monotonic()

        async with Connection(url) as connection:
            await at_rate(rate / CONNECTIONS, began + index / rate, float("inf"), put)

    clients = [asyncio.create_task(client(index)) for index in range(CONNECTIONS)]
    failed, _ = await asyncio.wait(clients, timeout=seconds, return_when=asyncio.FIRST_EXCEPTION)
    for task in failed:
        retryable(f"a write failed before the loss: {task.exception()}")
    lose()
    lost_at = time.monotonic()
    await asyncio.gather(*clients, return_exceptions=True)
    return writes, lost_at


def compare(member: Member, writes: dict[str, Write]) -> list[Write]:
    """Checks that the member has exactly the writes up to its revision, and returns the later acknowledged ones."""
    response = member.call("kv/range", **prefix_range(PREFIX))
    revision = int(response["header"]["revision"])
    stored = {decode(kv["key"]): (decode(kv["value"]), int(kv["mod_revision"])) for kv in response.get("kvs", [])}
    if sorted(written_in for _, written_in in stored.values()) != list(range(2, revision + 1)):
        fail(f"the restored keys are not one for each revision up to {revision}")
    for key, (value, _) in stored.items():
        if key not in writes or writes[key].value != value:
            fail(f"the restored key {key} has a value that was never written")
    for key, write in writes.items():
        if 0 < write.revision <= revision and stored.get(key) != (write.value, write.revision):
            fail(f"{key} was acknowledged in revision {write.revision}, but the restore of {revision} differs")
    return [write for write in writes.values() if write.revision > revision]
