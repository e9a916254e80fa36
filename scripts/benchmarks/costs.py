"""Measures what time and author, a follower, fairness and quotas cost in throughput."""

import concurrent.futures
import dataclasses
from collections.abc import Iterator

from follower import Follower
from harness import Options, Row, note, running
from load import compare
from processes import almadia, cpu_seconds

from lib.bucket import Bucket
from lib.member import ALMADIA
from lib.outcome import fail
from lib.resources import peak_memory_mib


def versus_baseline(title: str, workloads: list[str], options: Options) -> Iterator[Row]:
    if not options.baseline:
        note(f"SKIPPED: {title}, because --baseline is not given")
        return
    with running() as subject, running(binary=options.baseline) as reference:
        yield from compare(title, workloads, subject, reference, 0.97, options)


def author_cost(options: Options) -> Iterator[Row]:
    """Puts with a time and an author, against --baseline."""
    yield from versus_baseline("Cost of time and author", ["put"], options)


def idle_cost(options: Options) -> Iterator[Row]:
    """Puts, gets and live watch events with nothing configured, against --baseline."""
    yield from versus_baseline("Cost with nothing configured", ["put", "get", "watch"], options)


def follower_cost(options: Options) -> Iterator[Row]:
    """Puts with a running follower, against the same binary without one."""
    with (
        running() as subject,
        running() as reference,
        Bucket(subject[0].root) as store,
        Follower(subject, store) as follower,
    ):
        follower.wait_until_archived(subject[0].revision())
        store_before = cpu_seconds(store.process.pid)
        (row,) = compare("Cost of a running follower", ["put"], subject, reference, 0.9, options)
        # A follower that had given up would cost nothing.
        revision, pid = subject[0].revision(), follower.process.pid
        store_seconds = cpu_seconds(store.process.pid) - store_before
        follower.wait_until_archived(revision)
        per_put = f"follower {cpu_seconds(pid) * 1e6 / revision:.1f} µs, MinIO {store_seconds * 1e6 / revision:.1f} µs"
        memory = f"{row.memory}; follower {peak_memory_mib(pid):.0f} MiB"
        yield dataclasses.replace(row, cpu=f"{row.cpu}; {per_put}", memory=memory)


def quota_cost(options: Options) -> Iterator[Row]:
    """Puts and gets under 1,000 quotas, against --baseline or else the same binary without quotas."""
    count = options.size(1000, 10)
    with running() as subject, running(binary=options.baseline or ALMADIA) as reference:
        endpoints = f"--endpoints={subject.endpoints}"

        def set_quota(number: int) -> None:
            # Each prefix covers 100 of the benchmark's keys, which end in ten digits.
            almadia("quota", "set", f"almadia-bench/{number:08}", "--bytes=1GiB", "--keys=1000", endpoints)

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(set_quota, range(count)))
        yield from compare(f"Cost of {count:,} quotas", ["put", "get"], subject, reference, 0.9, options)
        used = [quota["used_keys"] for quota in almadia("quota", "list", "--output=json", endpoints).json()["quotas"]]
        if used != [100] * count:
            fail(f"each of the {count} quotas should count 100 keys, but they count {sorted(set(used))}")
