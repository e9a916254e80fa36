"""Scenarios with slow, hung and full disks."""

import functools
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator

from clients import NEVER, Probe, metrics, readiness_failure, seconds_until, serves_reads, status
from scenario import Measurement, Scenario, errors, seconds, timeouts
from sync_delay import HANG
from testbed import MIB, Testbed, fill_volume, memory_goal_mib, peak_memory_mib

from lib.member import Member
from lib.outcome import retryable, wait_for


def leader_killed(bed: Testbed) -> Iterator[Measurement]:
    bed.start()
    gaps = []
    for _ in range(5):
        leader, followers = bed.roles()
        leader.kill()
        killed_at = time.monotonic()
        writer = bed.writer(followers, interval=0.02)
        gaps.append(writer.first_success(killed_at, 20))
        writer.stop()
        bed.cluster.start()
        # A member that has just restarted withholds its vote for a while.
        time.sleep(2)
    yield seconds("first write, median of 5", statistics.median(gaps), goal=0.63, tolerance=0.1)


def leader_killed_with_slow_syncs(bed: Testbed, sync_seconds: float) -> Iterator[Measurement]:
    bed.start(slow_disks=True)
    first_leader, _ = bed.roles()
    writer = bed.writer(bed.cluster.members)
    bed.delay_syncs(sync_seconds)
    time.sleep(2 + 2 * sync_seconds)
    # etcd's status waits for its disk, but its metrics do not. A system may have lost its leader before the kill.
    leader = next((member for member in bed.cluster if "\netcd_server_is_leader 1" in metrics(member)), first_leader)
    leader.kill()
    yield seconds("first write", writer.first_success(time.monotonic(), 20 + 10 * sync_seconds), tolerance=0)


def all_syncs_slow(bed: Testbed, sync_seconds: float) -> Iterator[Measurement]:
    bed.start(slow_disks=True)
    term = bed.term()
    bed.delay_syncs(sync_seconds)
    writer = bed.writer(bed.cluster.members)
    readiness = bed.track(Probe(bed.cluster.members, lambda member: readiness_failure(member) is None, 0.3))
    time.sleep(15)
    yield seconds("longest gap between writes", writer.longest_gap(), tolerance=sync_seconds)
    yield timeouts("failed readiness probes", readiness.failed_count)
    # etcd reports the term of its last commit, so failed elections show only after the next write.
    bed.delay_syncs(0)
    wait_for("a write on fast disks", lambda: bed.put(bed.cluster[0]))
    yield timeouts("elections", bed.term() - term)


def leader_disk_hangs(bed: Testbed) -> Iterator[Measurement]:
    budget_mib = 64
    bed.start(slow_disks=True, volume_mib=None, budget_mib=budget_mib)
    leader, followers = bed.roles()
    old_id = status(leader)["leader"]
    bed.delay_syncs(HANG, [leader])
    hung_at = time.monotonic()
    writer = bed.writer(followers)
    # etcd's check waits for its request timeout; a probe that times out has failed, as in Kubernetes.
    unready = bed.track(Probe([leader], lambda member: readiness_failure(member, timeout=3), 0.25))
    handover = seconds_until(lambda: status(followers[0]).get("leader", old_id) != old_id, 10, hung_at)
    # Almadia's followers commit without the leader's disk, so clients do not wait for this. The gap below is compared.
    yield seconds("new leader", handover, goal=3, tolerance=None)
    yield seconds("readiness fails", unready.first_success(hung_at, 15), tolerance=1)
    yield seconds("longest gap between writes", writer.longest_gap(), goal=3)
    if not bed.is_etcd:
        yield errors("reports that omit the disk", reports_without_the_disk(bed, leader))
    bed.fill(followers[0], [b"data"] * bed.scaled(600), MIB // 4)
    name = f"peak memory after {bed.scaled(150)} MiB of writes"
    yield Measurement(name, peak_memory_mib(leader), "MiB", memory_goal_mib(budget_mib), tolerance=32)
    bed.delay_syncs(0)
    yield seconds("rejoins after the disk returns", bed.seconds_to_rejoin(leader), tolerance=2)


def reports_without_the_disk(bed: Testbed, member: Member) -> int:
    """Counts the places that should tell an operator about a stalled disk, and do not."""
    command = [bed.binary, "status", "--endpoints", member.url, "-o", "json"]
    reports = {
        "/readyz": (readiness_failure(member) or "", "[-]disk failed"),
        "/metrics": (metrics(member), 'almadia_health_problem{problem="disk_stalled"} 1'),
        "status": (subprocess.run(command, capture_output=True, text=True, timeout=30).stdout, '"disk_stalled"'),
        "the log": (member.log.read_text(errors="replace"), "disk_stalled"),
    }
    silent = [name for name, (text, expected) in reports.items() if expected not in text]
    for name in silent:
        print(f"{name} does not name the stalled disk: {reports[name][0][-500:]}", file=sys.stderr)
    return len(silent)


def leader_disk_full(bed: Testbed) -> Iterator[Measurement]:
    bed.start(volume_mib=256)
    leader, followers = bed.roles()
    # Large enough to outgrow the files that etcd has allocated in advance.
    writer = bed.writer(followers, value_bytes=16 << 10)
    filler = fill_volume(leader)
    full_at = time.monotonic()
    time.sleep(10)
    yield seconds("longest gap between writes", writer.longest_gap(full_at), goal=2)
    filler.unlink()
    yield seconds("rejoins after space is freed", bed.seconds_to_rejoin(leader), tolerance=2)


def sync_fails(bed: Testbed) -> Iterator[Measurement]:
    # The flag must have no effect: without syncs, the leader would not notice the fault.
    bed.start(slow_disks=True, flags=["--unsafe-no-fsync"])
    leader, followers = bed.roles()
    writer, disk = bed.writer(followers), bed.disks[bed.index(leader)]
    disk.fails = True
    yield seconds("the member exits", seconds_until(lambda: not leader.pid, 20))
    yield seconds("longest gap between writes", writer.longest_gap(), goal=3)
    disk.fails = False
    leader.start()


def snapshot_without_space(bed: Testbed) -> Iterator[Measurement]:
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
    caught_up = seconds_until(lambda: serves_reads(absent), 40)
    if caught_up == NEVER:
        absent.report_exit()
        absent.kill()
    yield seconds("catches up", caught_up)


SCENARIOS = [
    Scenario("leader-killed", "the leader is killed", leader_killed, runs_alone=True),
    *(
        Scenario(
            f"slow-sync-kill-{ms}ms",
            f"all syncs take {ms} ms, and the leader is killed",
            functools.partial(leader_killed_with_slow_syncs, sync_seconds=ms / 1000),
        )
        for ms in (320, 1000, 3000)
    ),
    *(
        Scenario(
            f"slow-sync-all-{ms}ms",
            f"all syncs take {ms} ms",
            functools.partial(all_syncs_slow, sync_seconds=ms / 1000),
        )
        for ms in (1500, 3000)
    ),
    Scenario("leader-disk-hangs", "the leader's disk hangs", leader_disk_hangs, runs_alone=True),
    Scenario("leader-disk-full", "only the leader's volume is full", leader_disk_full),
    Scenario("sync-fails", "the leader's syncs fail", sync_fails, runs_on_etcd=False),
    # etcd's log and database together do not fit on these volumes.
    Scenario(
        "snapshot-without-space",
        "a follower returns to volumes that are mostly history",
        snapshot_without_space,
        runs_alone=True,
        runs_on_etcd=False,
    ),
]
