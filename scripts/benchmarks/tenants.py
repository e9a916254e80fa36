"""Measures 99 quiet tenants beside one that floods with writes, lists and watches and fills its quota."""

import asyncio
import collections
import contextlib
import dataclasses
import os
import time
from collections.abc import Iterator

from gateway import Connection, Rejected, at_rate, percentile
from harness import Options, Row, TableRow, running
from latency import preload
from load import Load
from processes import MemberUsage, almadia, preferred

from lib.client import encode, prefix_range
from lib.member import Member
from lib.outcome import fail, retryable

PASSWORD = "benchmark"
# `almadia bench` is the flooding tenant, and writes under this prefix.
NOISY, NOISY_PREFIX = "noisy", "almadia-bench"
REQUESTS_PER_SECOND_EACH = 4
GOAL_FACTOR = 3
COSTLY_CLIENTS = 16


@dataclasses.dataclass
class Latencies:
    """The quiet tenants' requests in one period."""

    milliseconds: list[float] = dataclasses.field(default_factory=list)
    failures: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    rejected_count: int = 0

    @property
    def p99_ms(self) -> float:
        return percentile(self.milliseconds, 0.99)


@dataclasses.dataclass(frozen=True)
class Result:
    quiet: Latencies
    flooded: Latencies
    beside_costly: Latencies
    flood: str
    cpu: str
    memory: str

    @property
    def factor(self) -> float:
        return self.flooded.p99_ms / self.quiet.p99_ms

    def __str__(self) -> str:
        return (
            f"{self.flooded.failures.total()} of {len(self.flooded.milliseconds):,} refused, p99 "
            f"{self.flooded.p99_ms:,.1f} ms, {self.factor:.1f}x the quiet {self.quiet.p99_ms:.1f} ms "
            f"(median {percentile(self.quiet.milliseconds, 0.5):.1f} ms); {self.flood}"
        )


def tenants(options: Options) -> Iterator[Row]:
    """100 tenants with users and quotas, of which one floods."""
    count = options.size(100, 6)
    results = {name: measure(name, binary, count, options) for name, binary in options.systems(baseline=True).items()}
    for name, result in results.items():
        periods = {"No flood": result.quiet, "A flood": result.flooded, "Costly transactions": result.beside_costly}
        for label, period in periods.items():
            cell = f"p99 {period.p99_ms:,.1f} ms, {period.failures.total()} failed"
            yield Row(f"{name}: {label}", "", cell, published=TableRow("tenants", label, {name: cell}))
    ours = results.pop("Almadia")
    if ours.flooded.failures and (ours.flooded.rejected_count or options.short):
        (fail if ours.flooded.rejected_count else retryable)(f"quiet tenants were refused: {ours.flooded.failures}")
    yield Row(
        f"{count} tenants, of which one floods with writes, lists and watches, and fills its quota",
        f"the others: none refused; p99 within {GOAL_FACTOR}x of a quiet cluster",
        str(ours),
        ours.cpu,
        ours.memory,
        not ours.flooded.failures and ours.factor <= GOAL_FACTOR,
    )
    for name, other in results.items():
        yield Row(f"The same on {name}", "", str(other), other.cpu, other.memory)
    for name, result in ({"Almadia": ours} | results).items():
        others = result.beside_costly
        factor = others.p99_ms / result.quiet.p99_ms
        yield Row(
            f"{name}: the same beside small transactions that each compare all keys of their tenant",
            f"p99 within {GOAL_FACTOR}x of a quiet cluster",
            f"{others.failures.total()} refused, p99 {others.p99_ms:,.1f} ms, {factor:.1f}x the quiet one",
            is_met=not others.failures and factor <= GOAL_FACTOR if result is ours else None,
        )


def measure(name: str, binary: str, count: int, options: Options) -> Result:
    is_etcd, seconds = name == "etcd", options.size(8, 2)
    prefixes = {f"tenant{number}": f"/tenants/{number}/" for number in range(count - 1)}
    with running(binary=binary, flags=["--bcrypt-cost=4"]) as cluster:
        leader = cluster.leader()
        keys, quota_bytes = options.size(10_000, 500), options.size(32, 2) << 20
        preload(cluster, keys, 1024)
        for user, prefix in (prefixes | {NOISY: NOISY_PREFIX}).items():
            leader.add_user(user, PASSWORD, permType="READWRITE", **prefix_range(prefix))
            if not is_etcd:
                almadia("quota", "set", prefix, f"--bytes={quota_bytes}", f"--endpoints={leader.url}")
        leader.add_user("root", PASSWORD)
        leader.call("auth/enable")
        log_in = {user: leader.call("auth/authenticate", name=user, password=PASSWORD)["token"] for user in prefixes}
        tokens = {prefix: log_in[user] for user, prefix in prefixes.items()}
        os.sync()
        with preferred():
            quiet = asyncio.run(use(leader.url, tokens, seconds))
        if quiet.failures:
            retryable(f"requests to a quiet {name} cluster failed: {quiet.failures}")
        noisy_token = leader.call("auth/authenticate", name=NOISY, password=PASSWORD)["token"]
        with preferred():
            beside_costly = asyncio.run(use_beside_costly(leader.url, tokens, noisy_token, seconds))
        usage = MemberUsage(cluster)
        with contextlib.ExitStack() as stack:
            loads = [stack.enter_context(load) for load in flood(leader.url, keys, seconds + 3, options)]
            time.sleep(2)
            with preferred():
                flooded = asyncio.run(use(leader.url, tokens, seconds))
            writes, lists, events = (load.figures() for load in loads)
        cluster.check_running()
        if not is_etcd:
            check_quota(leader, quota_bytes, " ".join(writes.failures))
        rates = f"{writes.per_second:,.0f} writes, {writes.failed_count / (seconds + 3):,.0f} refusals"
        rates += f", {lists.per_second:,.0f} lists and {events.per_second:,.0f} events"
        return Result(quiet, flooded, beside_costly, f"the flood: {rates} a second", usage.cpu(), usage.memory())


def flood(url: str, keys: int, seconds: int, options: Options) -> Iterator[Load]:
    """Starts writes of new keys, lists of 500 keys, and overwrites that many watchers receive."""
    common = {"user": f"{NOISY}:{PASSWORD}", "duration": f"{seconds}s", "warm_up": "1ms"}
    yield Load(["put"], url, "--no-preload", clients=options.size(512, 16), keys=10**9, value_bytes=16384, **common)
    yield Load(["range"], url, "--no-preload", clients=options.size(64, 4), keys=keys, **common)
    yield Load(["watch"], url, "--no-preload", watchers=options.size(250, 5), keys=keys, value_bytes=1024, **common)


async def use_beside_costly(url: str, tokens: dict[str, str], noisy_token: str, seconds: float) -> Latencies:
    """Like `use`, while the flooding tenant sends writes that are small but slow to apply."""
    compare = {**prefix_range(NOISY_PREFIX), "target": "VERSION", "result": "GREATER", "version": 0}
    put = {"request_put": {"key": encode(f"{NOISY_PREFIX}-costly")}}
    others = asyncio.create_task(use(url, tokens, seconds))

    async def client() -> None:
        async with Connection(url, noisy_token) as connection:
            while not others.done():
                await connection.call("kv/txn", compare=[compare], success=[put])

    await asyncio.gather(*(client() for _ in range(COSTLY_CLIENTS)))
    return await others


async def use(url: str, tokens: dict[str, str], seconds: float) -> Latencies:
    """Has each tenant put and get a key in turns, on its own connection."""
    result, began = Latencies(), time.monotonic() + 0.5

    async def tenant(index: int, prefix: str) -> None:
        key, value, is_put = encode(f"{prefix}key"), encode("v" * 256), index % 2 == 0

        async def request(due: float) -> None:
            nonlocal is_put
            is_put = not is_put
            try:
                await (
                    connection.call("kv/put", key=key, value=value) if is_put else connection.call("kv/range", key=key)
                )
            except OSError as error:
                result.failures[str(error)] += 1
                result.rejected_count += isinstance(error, Rejected) and '"code":8' in str(error).replace(" ", "")
            result.milliseconds.append((time.monotonic() - due) * 1000)

        async with Connection(url, tokens[prefix]) as connection:
            offset = index / len(tokens) / REQUESTS_PER_SECOND_EACH
            await connection.call("kv/range", key=key)
            await at_rate(REQUESTS_PER_SECOND_EACH, began + offset, began + seconds, request)

    await asyncio.gather(*(tenant(index, prefix) for index, prefix in enumerate(tokens)))
    return result


def check_quota(member: Member, quota_bytes: int, reasons: str) -> None:
    quotas = almadia("quota", "list", "--output=json", f"--endpoints={member.url}", f"--user=root:{PASSWORD}").json()
    used = next(quota["used_bytes"] for quota in quotas["quotas"] if quota["prefix"] == NOISY_PREFIX)
    if used > quota_bytes:
        fail(f"the flooding tenant uses {used} bytes, but its quota is {quota_bytes}")
    if NOISY_PREFIX not in reasons:
        # One more value of the flood, with its key, is what must not fit.
        end = fail if used + 17_000 > quota_bytes else retryable
        end(f"no rejection named the flooding tenant's prefix, at {used} of {quota_bytes} bytes: {reasons}")
