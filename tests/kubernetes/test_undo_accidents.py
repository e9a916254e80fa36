"""Judges `kube changes` and the undo of an interval by a twin, in which only the wanted changes were made.

Usage: scripts/test.sh --suite tests/kubernetes/test_undo_accidents.py [--rounds N] [--seed N] [--encrypted]
           [--etcd-prefix PREFIX] [--archive | --compact] [--server PROGRAM] [ACCIDENT...]

The judge knows the time of the accident to a second, and runs the command below the nearest burst. All rounds use
the same control plane and the same twins, so each also tests what earlier ones restored. Needs micromamba and openssl.
"""

import datetime
import json
import random
import shlex
import time

import pytest

from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import retryable
from lib.probe import repeated
from lib.process import run
from tests.fixtures.commands import cli

from .accidents import ACCIDENTS, NODES, Tenant, register, shared_objects, write_operator_chart
from .objects import define, encryption_flag
from .test_undo_twin import CONTROLLER_FLAGS, STARTED, Round, history  # noqa: F401
from .twin_site import write_chart

# The time between the accident and the wanted changes.
PAUSE_SECONDS = 4
RUNNING = [goal for goal in STARTED if goal[0] != "DaemonSet/agent"] + [("edge Deployment/proxy", "readyReplicas", 1)]
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


class Twins(Round):
    def __init__(self, kubernetes, source, flags):
        self.kubernetes, self.history, self.flags, self.title = kubernetes, source, flags, "the start"
        self.sites = self.victim, self.twin = Tenant(kubernetes, "victim"), Tenant(kubernetes, "twin")

    def judge(self, moment, has_times, *more_flags):
        """Runs the printed command without any connection flag of its own, and returns the output."""
        self.history.age()
        since = [f"--since=@{moment - 60:.0f}"] if has_times else []
        listed = cli(self.history.cluster, "kube", "changes", *since, *self.flags, *self.history.flags, "-o", "json")
        bursts = [json.loads(line) for line in listed.stdout.splitlines()]
        assert bursts, listed.stderr
        command = min(bursts, key=lambda burst: distance(burst, moment))["undo_command"]
        print(f"{self.title} at {moment:.1f}: {command}")
        words = [*shlex.split(command)[1:], "--timeout=60s", "--yes", *more_flags]
        done = run(ALMADIA, *words, env={"HOME": self.history.cluster.root}, timeout=900, code=None)
        output = "\n".join(["", *map(str, bursts[-12:]), command, done.stdout, done.stderr])
        assert done.returncode == 0, output
        return output


def distance(burst, moment):
    times = [burst[field] or burst["estimated_time"] or "1970-01-01T00:00:00Z" for field in ("since", "until")]
    since, until = (datetime.datetime.fromisoformat(text).timestamp() for text in times)
    return max(since - moment, moment - until, 0)


def pytest_generate_tests(metafunc):
    options, names = metafunc.config.option, list(ACCIDENTS)
    named = [case for case in options.cases if case in names]
    options.cases = [f"*-{case}" if case in named else case for case in options.cases]
    seeds = range(options.seed, options.seed + (options.rounds or len(names)))
    dealt = [random.Random(seed // len(names)).sample(names, len(names))[seed % len(names)] for seed in seeds]
    metafunc.parametrize(("seed", "accident"), list(enumerate(named or dealt, options.seed)))


@pytest.fixture(scope="module")
def twins(history, options):  # noqa: F811
    keys = [encryption_flag(history.cluster.root, "first", "secrets", "configmaps")] if options.encrypted else []
    flags = ["--etcd-compaction-interval=0", "--authorization-mode=RBAC", f"--etcd-prefix={options.etcd_prefix}"]
    with ControlPlane(history.cluster, *flags, *keys) as kubernetes:
        kubernetes.start()
        define(kubernetes, "Widget", "Namespaced")
        for name in "node", *NODES:
            register(kubernetes, name)
        kubernetes.kubectl("label", "nodes", "--all", "pool=databases")
        kubernetes.kubectl("taint", "nodes", *NODES, "dedicated=databases:NoSchedule")
        write_chart(kubernetes.directory / "chart")
        write_operator_chart(kubernetes.directory / "operator")
        kubernetes.start_controllers(*CONTROLLER_FLAGS)
        twins = Twins(kubernetes, history, keys)
        for tenant in twins.sites:
            tenant.populate()
        if found := twins.differences(RUNNING):
            retryable(f"the twins differ before the first accident: {found}")
        kubernetes.request("POST", LEASES, {"metadata": {"name": "node"}})
        with repeated(lambda: heartbeat(kubernetes), 0.5):
            yield twins


def heartbeat(kubernetes):
    """Writes what the kubelets of a small cluster write all the time."""
    now = datetime.datetime.now(datetime.UTC)
    kubernetes.request("PATCH", f"{LEASES}/node?fieldManager=kubelet", {"spec": {"renewTime": f"{now:%FT%T.%fZ}"}})
    status = {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": f"{now:%FT%TZ}"}]}
    kubernetes.request("PATCH", "/api/v1/nodes/node/status?fieldManager=kubelet", {"status": status})


def test_accident(twins, options, seed, accident):
    twins.title, chance = f"seed {seed}, {accident}", random.Random(seed)
    for tenant in twins.sites:
        tenant.change_before(seed)
    shared = shared_objects(twins.kubernetes)
    time.sleep(PAUSE_SECONDS)
    ACCIDENTS[accident](twins.victim, chance)
    moment = time.time() + chance.uniform(-1, 1)
    # The namespace controller starts after 5 s, so the undo meets every stage of a deletion.
    time.sleep(PAUSE_SECONDS + (chance.uniform(0, 8) if accident == "folder" else 0))
    for tenant in twins.sites:
        tenant.change_after(seed)
    assert shared_objects(twins.kubernetes) != shared or twins.victim.behavior() != twins.twin.behavior()
    settle = [] if accident == "folder" else ["--settle=1s"]
    output = twins.judge(moment, options.archive or not options.server, *settle)
    found = twins.differences(RUNNING)
    assert not found, f"{twins.title}: {found}{output}"
    assert shared_objects(twins.kubernetes) == shared, output
    # The webhook would reject this write.
    twins.victim.edge.patch("ConfigMap", "routes", metadata={"annotations": {"round": str(seed)}})
    print(f"{twins.title}: alike")
