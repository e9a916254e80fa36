"""Scenarios with long, lossy, cut and slow links between members."""

import time

import pytest

from lib.network import set_loss
from lib.probe import NEVER, seconds_until

pytestmark = pytest.mark.beside_etcd

ROUND_TRIPS = {f"{ms}ms": (ms, []) for ms in (50, 120, 300)}
ROUND_TRIPS["120ms-tuned"] = 120, ["--heartbeat-interval=120", "--election-timeout=1200"]


@pytest.mark.parametrize(("ms", "flags"), ROUND_TRIPS.values(), ids=ROUND_TRIPS)
def test_round_trip(bed, ms, flags):
    bed.start(network=True, flags=flags)
    term = bed.term()
    bed.delay_links(ms / 2000)
    time.sleep(15)
    client = bed.bystander(bed.cluster)
    time.sleep(3)
    bed.seconds("longest gap between writes", client.writes.longest_gap())
    bed.timeouts("elections", bed.term() - term)


def test_leader_reaches_one(bed):
    cut_off_follower(bed, bed.both_ways)


def test_follower_deaf(bed):
    cut_off_follower(bed, lambda _, follower: bed.links(target=follower))


def cut_off_follower(bed, select):
    bed.start(network=True)
    leader, (victim, other) = bed.roles()
    term = bed.term()
    set_loss(select(leader, victim), 1)
    client = bed.bystander([leader, other])
    time.sleep(10)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), goal=1)
    bed.heal()
    bed.seconds("rejoins after the link returns", bed.seconds_to_rejoin(victim), tolerance=2)
    bed.timeouts("elections", bed.term() - term)


@pytest.mark.parametrize("fault", ["deaf", "mute", "isolated"])
def test_leader(bed, fault):
    bed.start(network=True)
    leader, followers = bed.roles()
    client = bed.bystander(followers)
    # The old leader's clients, whose writes must not be acknowledged and then lost.
    bed.bystander([leader], interval=0.25)
    time.sleep(1)
    set_loss({"deaf": bed.links(target=leader), "mute": bed.links(leader), "isolated": bed.both_ways(leader)}[fault], 1)
    time.sleep(8)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), tolerance=1)
    bed.heal()
    bed.seconds("rejoins after the link returns", bed.seconds_to_rejoin(leader), tolerance=2)


@pytest.mark.parametrize("percent", [5, 10, 20])
def test_loss(bed, percent):
    bed.start(network=True)
    term = bed.term()
    set_loss(bed.links(), percent / 100)
    client = bed.bystander(bed.cluster)
    time.sleep(15)
    bed.seconds("longest gap between writes", client.writes.longest_gap(timeout=30), tolerance=1)
    bed.timeouts("elections", bed.term() - term, goal=None, tolerance=1)


@pytest.mark.parametrize("ms", [1000, 500], ids="{}ms".format)
def test_flapping(bed, ms):
    bed.start(network=True)
    leader, followers = bed.roles()
    term = bed.term()
    client = bed.bystander(followers)
    for _ in range(8000 // ms):
        for loss in (1, 0):
            set_loss(bed.both_ways(leader), loss)
            time.sleep(ms / 1000)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), tolerance=1)
    bed.timeouts("elections", bed.term() - term, goal=None, tolerance=2)


def test_slow_link(bed):
    """A follower has to catch up with 160 MB over a link of 4 MB/s."""
    bed.start(network=True, volume_mib=2048)
    leader, (absent, _) = bed.roles()
    absent.kill()
    # Paced, because other scenarios run beside this one.
    bed.fill(leader, (b"data/%d" % number for number in range(bed.scaled(640))), 250_000, pause=0.02)
    for link in bed.links(target=absent):
        link.bytes_per_second = 4e6
    term = bed.term()
    client = bed.bystander([leader], value_bytes=40_000)
    absent.spawn()
    caught_up = seconds_until(lambda: absent.serves_reads(timeout=2), 30 + 120 * bed.scale)
    bed.seconds("catches up", caught_up, tolerance=10)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), goal=1)
    bed.timeouts("elections", bed.term() - term)
    if caught_up == NEVER:
        # Acknowledged writes are read back from every running member, and this one cannot serve reads.
        absent.report_exit()
        absent.kill()
