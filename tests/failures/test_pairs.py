"""Scenarios with two members and a witness."""

import functools
import json
import random
import statistics
import time

import pytest

from lib.client import prefix_range
from lib.cluster import MemberSpec
from lib.member import LOOPBACK, Member
from lib.network import CLIENT_ADDRESS, set_loss
from lib.outcome import fail, wait_for
from lib.probe import seconds_until
from lib.process import run
from lib.sync_delay import HANG
from lib.witness import all_report, wait_until_protected, witness_state
from tests.fixtures.testbed import Testbed

from .witness_store import WitnessStore

# Far more than a busy machine needs for any step.
STEP_SECONDS = 60
PAUSE_GOALS = {"killed": 2, "frozen": 2, "cut-off": 2, "stopped": 2, "disk-hangs": 10}
TAKEOVERS = "almadia_witness_takeovers_total"

expect_soon = functools.partial(wait_for, timeout=STEP_SECONDS, on_timeout=fail)


def start_pair(bed: Testbed, slow_disks: bool = False) -> WitnessStore:
    store = WitnessStore(bed)
    bed.start(2, flags=[store.flag(CLIENT_ADDRESS)], network=True, slow_disks=slow_disks)
    wait_until_protected(bed.cluster)
    return store


def expect_state(member: Member, state: str) -> None:
    expect_soon(f"{member.name} is {state}", lambda: witness_state(member) == state)


def until_all_report(bed: Testbed, name: str, state: str) -> None:
    bed.seconds(name, seconds_until(lambda: all_report(bed.cluster, state), STEP_SECONDS))


def id_of(member: Member) -> int:
    return int(wait_for("a status", member.status)["header"]["member_id"])


def inject(bed: Testbed, store: WitnessStore, fault: str, victim: Member) -> None:
    match fault:
        case "killed":
            victim.kill()
        case "frozen":
            victim.pause()
        case "stopped":
            victim.stop()
        case "disk-hangs":
            bed.delay_syncs(HANG, [victim])
        case "cut-off":
            store.cut(victim)
            set_loss(bed.links(), 1)


def repair(bed: Testbed, store: WitnessStore) -> None:
    store.heal()
    bed.heal()
    bed.cluster.start(STEP_SECONDS)
    wait_until_protected(bed.cluster)


@pytest.mark.parametrize("fault", PAUSE_GOALS)
def test_pair(bed, fault):
    store = start_pair(bed, slow_disks=fault == "disk-hangs")
    pauses: dict[str, list[float]] = {"leader": [], "follower": []}
    for role in list(pauses) * bed.scaled(5):
        # Writes through the victim are in flight too. A member that has just started withholds its vote for a while.
        clients = {member: bed.bystander([member], interval=0.05) for member in bed.cluster}
        time.sleep(2)
        wait_until_protected(bed.cluster)
        leader, (follower,) = bed.roles()
        victim, survivor = (leader, follower) if role == "leader" else (follower, leader)
        failed_at = time.monotonic()
        inject(bed, store, fault, victim)
        clients[victim].stop(wait=False)
        expect_state(survivor, "degraded")
        pauses[role].append(clients[survivor].writes.longest_gap(failed_at, STEP_SECONDS))
        repair(bed, store)
        clients[survivor].stop(wait=False)
    for role, values in pauses.items():
        bed.seconds(f"{role}: median pause", statistics.median(values))
        bed.seconds(f"{role}: longest pause of {len(values)}", max(values), goal=PAUSE_GOALS[fault])


def test_pair_stutter(bed):
    store, rng, pauses = start_pair(bed), random.Random(0), []
    for is_leader in [True, False] * bed.scaled(10):
        time.sleep(1)
        leader, (follower,) = bed.roles()
        sick, healthy = (leader, follower) if is_leader else (follower, leader)
        client = bed.bystander([healthy], interval=0.05)
        for _ in range(rng.randint(1, 3)):
            sick.pause()
            time.sleep(rng.uniform(0.5, 1.1))
            sick.resume()
            time.sleep(rng.uniform(0.05, 1))
        sick.kill()
        killed_at = time.monotonic()
        expect_state(healthy, "degraded")
        pauses.append(client.writes.longest_gap(killed_at, STEP_SECONDS))
        client.stop(wait=False)
        # A restart ends the delay of a flapping peer's promotion.
        healthy.stop()
        repair(bed, store)
    bed.seconds(f"longest pause after {len(pauses)} deaths", max(pauses), goal=2)


def test_pair_frequent_takeovers(bed):
    """`doctor` suggests a longer timeout for a member that pauses, but not for one that crashes."""
    store = start_pair(bed)
    victim, peer = bed.cluster
    for disturb, is_suggested in (victim.kill, False), (victim.pause, True):
        for _ in range(3):
            disturb()
            expect_state(peer, "degraded")
            repair(bed, store)
        findings = json.loads(run(bed.binary, "doctor", "-o", "json", "--endpoints", peer.url, code=None).stdout)
        named = [finding["member"] for finding in findings["findings"] if "--election-timeout" in finding["advice"]]
        assert (victim.name in named) == is_suggested, findings


def test_pair_stopped_without_witness(bed):
    store = WitnessStore(bed)
    # Only members in contact hand over, and a busy machine interrupts that contact for longer than the default.
    bed.start(2, flags=[store.flag(CLIENT_ADDRESS), "--election-timeout=3000"], network=True)
    wait_until_protected(bed.cluster)
    stopped, (survivor,) = bed.roles()
    client, takeovers = bed.bystander([survivor], interval=0.05), survivor.metric(TAKEOVERS)
    store.member.kill()
    stopped_at = time.monotonic()
    stopped.stop()
    expect_state(survivor, "degraded")
    bed.seconds("pause", client.writes.longest_gap(stopped_at, STEP_SECONDS), goal=PAUSE_GOALS["stopped"])
    assert survivor.metric(TAKEOVERS) == takeovers + 1
    repair(bed, store)


def test_pair_narrow_link(bed):
    """A member returns 1 GB behind, over 100 Mbit/s."""
    store = WitnessStore(bed)
    bed.start(2, flags=[store.flag(CLIENT_ADDRESS)], network=True, volume_mib=6000)
    wait_until_protected(bed.cluster)
    leader, (absent,) = bed.roles()
    absent.kill()
    bed.fill(leader, (b"data/%d" % number for number in range(bed.scaled(1000))), 10**6)
    for link in bed.links():
        link.bytes_per_second = 100e6 / 8
    client = bed.bystander([leader], interval=0.05)
    absent.spawn()
    bed.seconds("protected again", seconds_until(lambda: all_report(bed.cluster, "protected"), 5 * STEP_SECONDS))
    bed.seconds("longest gap between writes", client.writes.longest_gap(timeout=STEP_SECONDS), goal=1)


def test_pair_stale_member(bed):
    store = start_pair(bed)
    stale, (survivor,) = bed.roles()
    stale.kill()
    expect_soon("a write with one copy", lambda: bed.put(survivor))
    # The alerts depend on these values, and on the one below.
    expected = {"almadia_cluster_voters": 2, "almadia_cluster_learners": 0, "etcd_server_has_leader": 1}
    assert {name: survivor.metric(name) for name in expected} == expected
    survivor.kill()
    stale.spawn()
    expect_state(stale, "waiting")
    expect_soon("the log names the survivor", lambda: f"waiting for {survivor.name}" in stale.log.read_text())
    assert not bed.put(stale) and not stale.serves_reads() and stale.readiness_failure() is not None
    assert stale.metric("etcd_server_has_leader") == 0
    store.member.kill()
    survivor.spawn()
    bed.seconds("it serves when the survivor returns, without the witness", bed.seconds_to_rejoin(stale))


def test_pair_forced_without_witness(bed):
    """Both members serve until the witness returns, and the commands say so."""
    store = start_pair(bed)
    time.sleep(1)
    forced, (former,) = bed.roles()
    forced.kill()
    expect_state(former, "degraded")
    former.kill()
    store.member.kill()
    forced.command.append("--force-new-cluster")
    forced.start()
    former.start()
    # The forced member no longer lists the other.
    both = f"{forced.url},{former.url}"
    for *command, endpoints in ["status", "--cluster", former.url], ["doctor", former.url], ["doctor", both]:
        done = run(bed.binary, *command, "--endpoints", endpoints, code=None)
        output = done.stdout + done.stderr
        assert "different cluster IDs" in output and "keep that member running" not in output
    store.heal()
    expect_soon("the former sole voter exits", lambda: not former.pid)
    assert "has replaced this cluster" in former.log.read_text()
    bed.cluster.remove(former)


def test_pair_forced_with_unread_record(bed):
    """The forced member was cut off from the witness when its peer attached the record."""
    store = start_pair(bed)
    former, (forced,) = bed.roles()
    store.cut(forced)
    store.member.call("kv/deleterange", **prefix_range())
    expect_soon("a new record", store.member.get_prefix)
    # The follower's read of the old record times out, and then that of the new one.
    time.sleep(10)
    forced.kill()
    expect_state(former, "degraded")
    former.kill()
    store.heal()
    forced.command.append("--force-new-cluster")
    forced.start()
    expect_soon("the closure", lambda: "replaced cluster is closed" in forced.log.read_text())
    former.spawn()
    expect_soon("the former sole voter exits or serves", lambda: not former.pid or former.serves_reads())
    assert "has replaced this cluster" in former.log.read_text()
    bed.cluster.remove(former)


def test_pair_partition(bed):
    """Both members still reach the witness. The bystander notices a stale read on either."""

    def renews(member: Member) -> bool:
        return "TTL" in (member.try_call("lease/keepalive", 2, ID=lease) or {}).get("result", {})

    def sole_voters() -> list[Member]:
        return [member for member in bed.cluster if witness_state(member) == "degraded"]

    store = start_pair(bed)
    client = bed.bystander(bed.cluster, interval=0.05)
    lease = wait_for("a lease", lambda: bed.cluster[0].call("lease/grant", TTL=600))["ID"]
    for loser_role in "follower", "leader":
        wait_for("a renewal on each member", lambda: all(map(renews, bed.cluster)))
        # The leader tries first, so the follower wins only if the leader's requests are late.
        if loser_role == "leader":
            store.cut(bed.cluster.leader())
        began = time.monotonic()
        set_loss(bed.links(), 1)
        expect_soon("a takeover", sole_voters)
        store.heal()
        name = f"the {loser_role} is slower"
        bed.seconds(f"{name}: pause", client.writes.longest_gap(began, STEP_SECONDS), goal=2)
        [loser] = set(bed.cluster) - set(sole_voters())
        assert not renews(loser) and not loser.serves_reads() and not bed.put(loser)
        expect_state(loser, "waiting")
        repair(bed, store)


def check_failover(bed: Testbed, name: str) -> None:
    """Shows that `protected` is true."""
    wait_until_protected(bed.cluster)
    leader, (follower,) = bed.roles()
    leader.kill()
    pause = seconds_until(lambda: bed.put(follower), STEP_SECONDS)
    bed.cluster.start(STEP_SECONDS)
    wait_until_protected(bed.cluster)
    bed.seconds(name, pause)


@pytest.mark.parametrize("fault", ["down", "slow", "mute", "deleted"])
def test_pair_witness(bed, fault):
    store = start_pair(bed)
    term, client = bed.term(), bed.bystander(bed.cluster, interval=0.05)
    match fault:
        case "down":
            store.member.kill()
        case "slow":
            store.delay_seconds = 4
        case "mute":
            store.loses_response_to = b"site"
        case "deleted":
            store.member.call("kv/deleterange", **prefix_range())
    if fault == "deleted":
        bed.seconds("a new record exists", seconds_until(store.member.get_prefix, STEP_SECONDS))
    else:
        until_all_report(bed, "both report no failover", "no_failover")
    bed.seconds("longest gap between writes", client.writes.longest_gap(timeout=STEP_SECONDS), goal=0.5)
    bed.timeouts("failed writes and elections", client.writes.errors.total() + bed.term() - term)
    store.heal()
    until_all_report(bed, "both are protected again", "protected")
    check_failover(bed, "first write after the leader is then killed")


def test_pair_claim_unanswered(bed):
    store = start_pair(bed)
    leader, (follower,) = bed.roles()
    store.loses_response_to = b'"holder":"%x"' % id_of(follower)
    leader.kill()
    bed.seconds("first write", seconds_until(lambda: bed.put(follower), STEP_SECONDS))
    assert store.lost_count, "no response was lost, so the scenario tested nothing"
    repair(bed, store)


def test_pair_resized(bed):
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
        client, before = bed.bystander(bed.cluster), len(bed.cluster.members)
        change()
        name = f"{before} to {len(bed.cluster.members)}"
        until_all_report(bed, f"{name}: all report {state}", state)
        if state == "protected":
            check_failover(bed, f"{name}: first write after the leader is killed")
        client.stop(wait=False)
