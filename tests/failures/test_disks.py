"""Scenarios with slow, hung and full disks."""

import statistics
import time

import pytest

from lib.outcome import retryable, wait_for
from lib.probe import seconds_until
from lib.process import run
from lib.resources import MIB
from lib.sync_delay import HANG


@pytest.mark.beside_etcd
@pytest.mark.alone
def test_leader_killed(bed):
    bed.start()
    gaps = []
    for _ in range(5):
        leader, followers = bed.roles()
        leader.kill()
        killed_at = time.monotonic()
        client = bed.bystander(followers, interval=0.02)
        gaps.append(client.writes.first_success(killed_at, 20))
        client.stop(wait=False)
        bed.cluster.start()
        # A member that has just restarted withholds its vote for a while.
        time.sleep(2)
    bed.seconds("first write, median of 5", statistics.median(gaps), goal=0.63, tolerance=0.1)


@pytest.mark.parametrize("ms", [320, 1000, 3000], ids="{}ms".format)
@pytest.mark.beside_etcd
def test_slow_sync_kill(bed, ms):
    bed.start(slow_disks=True)
    first_leader, _ = bed.roles()
    client = bed.bystander(bed.cluster)
    bed.delay_syncs(ms / 1000)
    time.sleep(2 + 2 * ms / 1000)
    # etcd's status waits for its disk, but its metrics do not. A system may have lost its leader before the kill.
    leader = next((member for member in bed.cluster if member.metric("etcd_server_is_leader")), first_leader)
    leader.kill()
    bed.seconds("first write", client.writes.first_success(time.monotonic(), 20 + 10 * ms / 1000), tolerance=0)


@pytest.mark.parametrize("ms", [1500, 3000], ids="{}ms".format)
@pytest.mark.beside_etcd
def test_slow_sync_all(bed, ms):
    bed.start(slow_disks=True)
    term = bed.term()
    bed.delay_syncs(ms / 1000)
    client = bed.bystander(bed.cluster)
    readiness = bed.probe(bed.cluster.members, lambda member: member.readiness_failure() is None, 0.3)
    time.sleep(15)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), tolerance=ms / 1000)
    bed.timeouts("failed readiness probes", readiness.errors.total())
    # etcd reports the term of its last commit, so failed elections show only after the next write.
    bed.heal()
    wait_for("a write on fast disks", lambda: bed.put(bed.cluster[0]))
    bed.timeouts("elections", bed.term() - term)


@pytest.mark.beside_etcd
@pytest.mark.alone
def test_leader_disk_hangs(bed):
    bed.start(slow_disks=True, volume_mib=None, budget_mib=64)
    leader, followers = bed.roles()
    old_id = leader.status()["leader"]
    bed.delay_syncs(HANG, [leader])
    hung_at = time.monotonic()
    client = bed.bystander(followers)
    # etcd's check waits for its request timeout; a probe that times out has failed, as in Kubernetes.
    unready = bed.probe([leader], lambda member: member.readiness_failure(timeout=3), 0.25)
    handover = seconds_until(lambda: followers[0].status().get("leader", old_id) != old_id, 10, hung_at)
    # Almadia's followers commit without the leader's disk, so clients do not wait for this. The gap below is compared.
    bed.seconds("new leader", handover, goal=3, tolerance=None)
    bed.seconds("readiness fails", unready.first_success(hung_at, 15), tolerance=1)
    bed.seconds("longest gap between writes", client.writes.longest_gap(), goal=3)
    if not bed.is_etcd:
        assert "[-]disk failed" in leader.readiness_failure()
        assert leader.metric('almadia_health_problem{problem="disk_stalled"}') == 1
        assert '"disk_stalled"' in run(bed.binary, "status", "--endpoints", leader.url, "-o", "json", code=None).stdout
        assert "disk_stalled" in leader.log.read_text(errors="replace")
    bed.fill(followers[0], [b"data"] * bed.scaled(600), MIB // 4)
    bed.peak_memory(leader)
    bed.heal()
    bed.seconds("rejoins after the disk returns", bed.seconds_to_rejoin(leader), tolerance=2)


@pytest.mark.beside_etcd
def test_leader_disk_full(bed):
    bed.start(volume_mib=256)
    leader, followers = bed.roles()
    # Large enough to outgrow the files that etcd has allocated in advance.
    client = bed.bystander(followers, value_bytes=16 << 10)
    bed.fill_volumes(leader)
    full_at = time.monotonic()
    time.sleep(10)
    bed.seconds("longest gap between writes", client.writes.longest_gap(full_at), goal=2)
    bed.heal()
    bed.seconds("rejoins after space is freed", bed.seconds_to_rejoin(leader), tolerance=2)


def test_sync_fails(bed):
    # The flag must have no effect: without syncs, the leader would not notice the fault.
    bed.start(slow_disks=True, flags=["--unsafe-no-fsync"])
    leader, followers = bed.roles()
    client = bed.bystander(followers)
    bed.disks[leader].fails = True
    bed.seconds("the member exits", seconds_until(lambda: not leader.pid, 20))
    bed.seconds("longest gap between writes", client.writes.longest_gap(), goal=3)
    bed.heal()
    leader.start()


@pytest.mark.alone
def test_snapshot_without_space(bed):
    """A follower returns to volumes that are mostly history. etcd's log and database do not fit on them."""
    bed.start(volume_mib=bed.scaled(1500))
    leader, (absent, _) = bed.roles()

    def write(size_mib: int) -> None:
        bed.fill(leader, (b"data/%d" % (number % 5) for number in range(bed.scaled(size_mib))), MIB)
        if not bed.put(leader):
            retryable("the leader refused a write while the history was being built")
        # Time for a checkpoint, after which the log no longer reaches back to the absent member.
        time.sleep(2)

    write(640)
    absent.kill()
    for _ in range(3):
        write(70)
    absent.spawn()
    bed.seconds("catches up", seconds_until(absent.serves_reads, 40))
