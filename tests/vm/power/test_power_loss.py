"""Records workloads on real file systems, and checks the states that a power loss can leave."""

import collections
import os
import random
from pathlib import Path

import pytest

from lib.outcome import fail, is_timeout, retryable
from lib.tools import install

from . import command_workloads as commands
from . import member_workloads as members
from .disk import crash_states, distinct
from .machine import FILE_SYSTEMS, boot, empty_volume, write_tree

WORKLOADS = {
    "first-start": members.FirstStart,
    "checkpoints": members.Checkpoints,
    "garbage-collection": members.GarbageCollection,
    "wal-recycling": members.WalRecycling,
    "snapshot-installation": members.SnapshotInstallation,
    "snapshot-restore": commands.SnapshotRestore,
    "backup-restore": commands.BackupRestore,
    "etcd-import": commands.EtcdImport,
    "archive": commands.Archive,
    "failed-sync": members.FailedSync,
    "failed-buffered-sync": members.FailedBufferedSync,
    "etcd-control": members.EtcdControl,
    "planted-wal": members.PlantedWalBug,
    "planted-segment": members.PlantedSegmentBug,
}
LOST_WRITE = "acknowledged writes are missing"
# What the report of a planted bug must contain.
SYMPTOMS = {"planted-wal": LOST_WRITE, "planted-segment": ".seg"}
SHORT_STATES = 4


@pytest.fixture(scope="module")
def machine(scratch, etcd):
    """A test that fails during its recording leaves this guest in an unknown state, so run with --exitfirst."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    install("need_packages cc=gcc /usr/include/stdio.h=libc6-dev dmsetup=dmsetup")
    install("need_packages mkfs.ext4=e2fsprogs mkfs.xfs=xfsprogs mkfs.btrfs=btrfs-progs")
    with boot(scratch, etcd) as machine:
        yield machine


def violations(workload, states, counts):
    # Many states recover to the same files, which are checked once.
    revisions: dict[int, int] = {}
    for state in states:
        counts.update(["states", state.name.partition("-")[0]])
        acknowledged = workload.history.acknowledged(state.position)
        files = frozenset()
        try:
            files = workload.machine.recover(workload.file_system, state.blocks)
            if (key := hash((files, acknowledged > 0))) not in revisions:
                counts["starts"] += 1
                revisions[key] = workload.check(files, acknowledged > 0)
            if revisions[key] < acknowledged:
                yield state, files, f"{LOST_WRITE}: recovered revision {revisions[key]} of {acknowledged}"
        except OSError as error:
            if is_timeout(error):
                retryable(f"a request to the restarted member timed out at {state.name}: {error}")
            yield state, files, f"{error}\n{workload.member.log_tail()}"
        except (AssertionError, pytest.fail.Exception) as error:
            # A start that hangs is a violation too. A retry would record other states, and hide it.
            if "address already in use" in str(error).lower():
                retryable(str(error))
            yield state, files, str(error)


@pytest.mark.parametrize("name", WORKLOADS)
def test_power_loss(name, machine, options, stack):
    assert options.states is None or options.states > 0, "--states must be at least 1"
    file_systems = options.file_system or list(FILE_SYSTEMS)
    if options.short:
        file_systems = [file_systems[(options.seed + list(WORKLOADS).index(name)) % len(file_systems)]]
    limit = options.states or (SHORT_STATES if options.short else None)
    for file_system in file_systems:
        rng, counts = random.Random(f"{options.seed} {name} {file_system}"), collections.Counter()
        workload = WORKLOADS[name](machine, file_system, rng, stack)
        machine.disk.load(empty_volume(file_system))
        workload.record()
        epochs = machine.disk.take_epochs()
        states = distinct(crash_states(empty_volume(file_system), epochs, workload.start_position, rng))
        if symptom := SYMPTOMS.get(name):
            problems = (problem for _, _, problem in violations(workload, states[::-1], counts))
            assert any(symptom in problem for problem in problems), f"no state of {file_system} revealed the bug"
            continue
        if limit and limit < len(states):
            states = [states[index] for index in sorted(rng.sample(range(len(states)), limit))]
        for state, files, problem in violations(workload, states, counts):
            if artefacts := os.environ.get("ALMADIA_ARTEFACTS"):
                write_tree(files, Path(artefacts, f"power-loss-{name}-{file_system}-{state.name}"))
            fail(f"VIOLATION on {file_system} at {state.name}, seed {options.seed}: {problem}")
        print(f"{name} on {file_system}: {dict(counts)}", flush=True)
