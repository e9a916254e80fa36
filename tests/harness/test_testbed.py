"""Checks that the testbed's delays reach the members, and that it fails a scenario when it must."""

import pytest

from lib.probe import seconds_until


@pytest.mark.beside_etcd
def test_delays(bed):
    bed.start(network=True, slow_disks=True)
    leader = bed.cluster.leader()
    for delay, seconds in (bed.delay_links, 0.2), (bed.delay_syncs, 0.4):
        delay(seconds)
        assert seconds_until(lambda: bed.put(leader), 60) >= 0.4
        bed.heal()


@pytest.mark.xfail(raises=pytest.RaisesExc(AssertionError, match="writes were lost"), strict=True)
def test_planted_loss_wins_over_a_missed_deadline(bed):
    bed.start(1)
    bed.seconds("late", 2, goal=1)
    bed.cluster[0].delete(max(bed.cluster[0].get_prefix()))
