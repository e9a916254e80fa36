"""Measures `almadia du` on 10 million keys, and its effect on puts."""

import functools
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import Options, Row, note, running
from load import Load, expect_no_failures
from processes import Finished, MemberUsage, almadia, preferred

from lib.member import Member
from lib.outcome import fail, wait_for

KINDS, KEYS_PER_NAMESPACE, VALUE = 20, 125, "v" * 16
GOAL_SECONDS = 2
# An effect on the p99 of puts counts as visible beyond this factor.
GOAL_FACTOR = 1.5


def key(kind: int, namespace: int, number: int) -> str:
    return f"/registry/kind{kind:02}/namespace{namespace:04}/{number:03}"


def disk_usage(options: Options) -> Iterator[Row]:
    """`almadia du` at 10 million keys."""
    namespaces = options.size(4000, 5)
    count = KINDS * namespaces * KEYS_PER_NAMESPACE
    with running(1) as cluster:
        member, began = cluster[0], time.monotonic()
        fill(member, namespaces)
        note(f"du: wrote {count:,} keys in {time.monotonic() - began:.0f} s")
        quiet, disturbed = [], []
        runs: list[Finished] = []
        for _ in range(options.size(3, 1)):
            quiet.append(puts(member, None, options))
            disturbed.append(puts(member, runs, options))
        usage = MemberUsage(cluster)
        deepest = du(member, 2)
        cpu, memory = usage.cpu(), usage.memory()
    expected = {"keys": count, "live_bytes": count * (len(key(0, 0, 0)) + len(VALUE))}
    for run in [*runs, deepest]:
        if (found := {name: run.json()["total"][name] for name in expected}) != expected:
            fail(f"du reports {found} instead of {expected}")
    slowest, before, during = max(run.seconds for run in runs), statistics.median(quiet), statistics.median(disturbed)
    yield Row(
        f"`du` at {count:,} keys, by {KINDS} kinds and by {KINDS * namespaces:,} namespaces",
        f"under {GOAL_SECONDS} s; no visible effect on puts",
        f"{slowest:.2f} s and {deepest.seconds:.2f} s; p99 of puts {during:.1f} ms with it, {before:.1f} ms without",
        f"{cpu} by namespace",
        memory,
        max(slowest, deepest.seconds) < GOAL_SECONDS and during <= GOAL_FACTOR * before,
    )


def fill(member: Member, namespaces: int) -> None:
    def fill_kind(kind: int) -> None:
        for namespace in range(namespaces):
            values = {key(kind, namespace, number): VALUE for number in range(KEYS_PER_NAMESPACE)}
            # The member pushes back while its checkpoints are behind.
            wait_for("a write", functools.partial(member.put_all, values), on_timeout=fail)

    with ThreadPoolExecutor(KINDS) as pool:
        list(pool.map(fill_kind, range(KINDS)))


def du(member: Member, depth: int) -> Finished:
    return almadia("du", "/registry/", f"--depth={depth}", "--output=json", f"--endpoints={member.url}")


def puts(member: Member, runs: list[Finished] | None, options: Options) -> float:
    """Returns the p99 of puts at a fixed rate. With `runs`, `du` runs once a second meanwhile, and is added there."""
    period = {"duration": f"{options.size(3, 1)}s", "warm_up": "200ms", "rate": options.size(1000, 100)}
    with preferred():
        load = Load(["put"], member.url, "--no-preload", clients=256, keys=1000, **period)
    with load:
        while runs is not None and load.process.poll() is None:
            time.sleep(0.4)
            runs.append(du(member, 1))
            time.sleep(0.6)
        figures = load.figures()
    expect_no_failures("puts", figures.failures)
    return figures.p99_ms
