"""Scenarios with two members and a witness."""

import functools
import statistics
import time
from collections.abc import Callable, Iterator

from clients import Probe, encode, metrics, readiness_failure, seconds_until, serves_reads, status, try_call
from network import CLIENT_ADDRESS
from scenario import Measurement, Scenario, errors, seconds, timeouts
from sync_delay import HANG
from testbed import Testbed
from witness_store import WitnessStore

from lib.cluster import MemberSpec
from lib.member import LOOPBACK, Member
from lib.outcome import fail, wait_for
from lib.witness import all_report, wait_until_protected, witness_state

# Far more than a busy machine needs for any step.
STEP_SECONDS = 60
PAUSE_GOALS = {"killed": 2, "frozen": 2, "cut off": 2, "stopped": 2, "disk hangs": 10}


def start_pair(bed: Testbed, slow_disks: bool = False) -> WitnessStore:
    store = WitnessStore(bed)
    bed.start(2, flags=[store.flag(CLIENT_ADDRESS)], network=True, slow_disks=slow_disks)
    wait_until_protected(bed.cluster)
    return store


def expect_soon(what: str, condition: Callable[[], object]) -> None:
    if seconds_until(condition, STEP_SECONDS) > STEP_SECONDS:
        fail(f"expected within {STEP_SECONDS} s: {what}")


def expect_state(member: Member, state: str) -> None:
    expect_soon(f"{member.name} is {state}", lambda: witness_state(member) == state)


def until_all_report(bed: Testbed, name: str, state: str) -> Measurement:
    return seconds(name, seconds_until(lambda: all_report(bed.cluster, state), STEP_SECONDS))


def id_of(member: Member) -> int:
    return int(wait_for("a status", lambda: status(member))["header"]["member_id"])


def partition(bed: Testbed) -> None:
    for link in bed.network.between(0, 1):
        link.loss = 1


def inject(bed: Testbed, store: WitnessStore, fault: str, victim: Member) -> None:
    match fault:
        case "killed":
            victim.kill()
        case "frozen":
            victim.pause()
        case "stopped":
            victim.stop()
        case "disk hangs":
            bed.delay_syncs(HANG, [victim])
        case "cut off":
            store.cut_off.add(bed.network.hosts[bed.index(victim)])
            partition(bed)


def repair(bed: Testbed, store: WitnessStore) -> None:
    store.heal()
    bed.network.heal()
    for disk in bed.disks:
        disk.seconds = 0
    for member in bed.cluster:
        member.resume()
    bed.cluster.start(STEP_SECONDS)
    wait_until_protected(bed.cluster)


def member_fails(bed: Testbed, fault: str) -> Iterator[Measurement]:
    store = start_pair(bed, slow_disks=fault == "disk hangs")
    pauses: dict[str, list[float]] = {"leader": [], "follower": []}
    for role in list(pauses) * bed.scaled(5):
        # Writes through the victim are in flight too. A member that has just started withholds its vote for a while.
        writers = {member: bed.writer([member], interval=0.05) for member in bed.cluster}
        time.sleep(2)
        wait_until_protected(bed.cluster)
        leader, (follower,) = bed.roles()
        victim, survivor = (leader, follower) if role == "leader" else (follower, leader)
        failed_at = time.monotonic()
        inject(bed, store, fault, victim)
        writers[victim].stop()
        expect_state(survivor, "degraded")
        pauses[role].append(writers[survivor].longest_gap(failed_at, STEP_SECONDS))
        repair(bed, store)
        writers[survivor].stop()
    for role, values in pauses.items():
        yield seconds(f"{role}: median pause", statistics.median(values))
        yield seconds(f"{role}: longest pause of {len(values)}", max(values), goal=PAUSE_GOALS[fault])


def stale_member_alone(bed: Testbed) -> Iterator[Measurement]:
    store = start_pair(bed)
    stale, (survivor,) = bed.roles()
    stale.kill()
    expect_soon("a write with one copy", lambda: bed.put(survivor))
    # The alerts depend on these values, and on the one below.
    expected = ("\nalmadia_cluster_voters 2\n", "\nalmadia_cluster_learners 0\n", "\netcd_server_has_leader 1\n")
    yield errors("wrong metrics of the sole voter", sum(line not in metrics(survivor) for line in expected))
    survivor.kill()
    stale.spawn()
    expect_state(stale, "waiting")
    expect_soon("the log names the survivor", lambda: f"waiting for {survivor.name}" in stale.log.read_text())
    signs = [bed.put(stale), serves_reads(stale), readiness_failure(stale) is None]
    yield errors("signs of service", sum([*signs, "\netcd_server_has_leader 1\n" in metrics(stale)]))
    store.member.kill()
    survivor.spawn()
    yield seconds("it serves when the survivor returns, without the witness", bed.seconds_to_rejoin(stale))


def partitioned(bed: Testbed) -> Iterator[Measurement]:
    def read_newest_key(member: Member) -> bool:
        key = list(bed.acknowledged)[-1]
        response = try_call(member, "kv/range", 2, key=encode(key))
        if response and not response.get("kvs"):
            missed_keys.append(key)
        return bool(response)

    def renews(member: Member) -> bool:
        return "TTL" in (try_call(member, "lease/keepalive", 2, ID=lease) or {}).get("result", {})

    def sole_voters() -> list[Member]:
        return [member for member in bed.cluster if witness_state(member) == "degraded"]

    store = start_pair(bed)
    missed_keys: list[bytes] = []
    writer = bed.writer(bed.cluster.members, interval=0.05)
    bed.track(Probe(bed.cluster.members, read_newest_key, 0.05))
    lease = wait_for("a lease", lambda: bed.cluster[0].call("lease/grant", TTL=600))["ID"]
    for loser_role in "follower", "leader":
        wait_for("a renewal on each member", lambda: all(map(renews, bed.cluster)))
        # The leader tries first, so the follower wins only if the leader's requests are late.
        if loser_role == "leader":
            store.cut_off.add(bed.network.hosts[bed.index(bed.cluster.leader())])
        began = time.monotonic()
        partition(bed)
        expect_soon("a takeover", sole_voters)
        store.heal()
        name = f"the {loser_role} is slower"
        yield seconds(f"{name}: pause", writer.longest_gap(began, STEP_SECONDS), goal=2)
        loser = bed.cluster[1 - bed.index(sole_voters()[0])]
        yield errors(f"{name}: requests served by the loser", renews(loser) + serves_reads(loser) + bed.put(loser))
        expect_state(loser, "waiting")
        repair(bed, store)
    yield errors("stale reads", len(missed_keys))


def check_failover(bed: Testbed, name: str) -> Measurement:
    """Shows that `protected` is true."""
    wait_until_protected(bed.cluster)
    leader, (follower,) = bed.roles()
    leader.kill()
    pause = seconds_until(lambda: bed.put(follower), STEP_SECONDS)
    bed.cluster.start(STEP_SECONDS)
    wait_until_protected(bed.cluster)
    return seconds(name, pause)


def witness_fails(bed: Testbed, fault: str) -> Iterator[Measurement]:
    store = start_pair(bed)
    term, writer = bed.term(), bed.writer(bed.cluster.members, interval=0.05)
    match fault:
        case "down":
            store.member.kill()
        case "slow":
            store.delay_seconds = 4
        case "mute":
            store.loses_response_to = b"site"
        case "deleted":
            store.delete_records()
    if fault == "deleted":
        yield seconds("a new record exists", seconds_until(store.record_count, STEP_SECONDS))
    else:
        yield until_all_report(bed, "both report no failover", "no_failover")
    yield seconds("longest gap between writes", writer.longest_gap(timeout=STEP_SECONDS), goal=0.5)
    yield timeouts("failed writes and elections", writer.failed_count + bed.term() - term)
    store.heal()
    yield until_all_report(bed, "both are protected again", "protected")
    yield check_failover(bed, "first write after the leader is then killed")


def claim_unanswered(bed: Testbed) -> Iterator[Measurement]:
    store = start_pair(bed)
    leader, (follower,) = bed.roles()
    store.loses_response_to = b'"holder":"%x"' % id_of(follower)
    leader.kill()
    yield seconds("first write", seconds_until(lambda: bed.put(follower), STEP_SECONDS))
    if not store.lost_count:
        fail("no response was lost, so the scenario tested nothing")
    repair(bed, store)


def resized(bed: Testbed) -> Iterator[Measurement]:
    def grow() -> None:
        new = bed.cluster.add(MemberSpec(binary=bed.binary, flags=flags))
        new.log, new.data_dir = bed.directory / f"{new.name}.log", bed.cluster[0].data_dir.with_name(new.name)
        wait_for("the addition", lambda: bed.cluster[0].call("cluster/member/add", peerURLs=[new.peer]))
        bed.cluster.start(STEP_SECONDS)

    def shrink() -> None:
        leader, (other, *_) = bed.roles()
        member_id = str(id_of(leader))
        wait_for("the removal", lambda: other.call("cluster/member/remove", ID=member_id))
        bed.cluster.remove(leader)

    flags = [WitnessStore(bed).flag(LOOPBACK)]
    bed.start(1, flags=flags)
    for change, state in (grow, "protected"), (grow, "unused"), (shrink, "protected"), (shrink, "no_failover"):
        writer, before = bed.writer(list(bed.cluster)), len(bed.cluster.members)
        change()
        name = f"{before} to {len(bed.cluster.members)}"
        yield until_all_report(bed, f"{name}: all report {state}", state)
        if state == "protected":
            yield check_failover(bed, f"{name}: first write after the leader is killed")
        writer.stop()


def pair(name: str, situation: str, run: Callable[..., Iterator[Measurement]], **arguments: str) -> Scenario:
    name = f"pair-{name.replace(' ', '-')}"
    return Scenario(name, f"pair: {situation}", functools.partial(run, **arguments), runs_on_etcd=False)


SCENARIOS = [
    *(pair(fault, f"one member, {fault}", member_fails, fault=fault) for fault in PAUSE_GOALS),
    pair("partition", "a partition in which both reach the witness", partitioned),
    pair("stale-member", "the stale member returns alone", stale_member_alone),
    pair("resized", "members are added, and leaders removed", resized),
    pair("witness-down", "the witness is down", witness_fails, fault="down"),
    pair("witness-slow", "the witness responds after 4 s", witness_fails, fault="slow"),
    pair("witness-mute", "the witness loses all responses", witness_fails, fault="mute"),
    pair("witness-deleted", "the record is deleted", witness_fails, fault="deleted"),
    pair("claim-unanswered", "the response to a claim is lost", claim_unanswered),
]
