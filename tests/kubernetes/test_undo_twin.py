"""Judges `almadia kube undo` by a twin: a namespace with the same workloads in which no mistake was made.

Usage: scripts/kubernetes/undo-twin.py [--rounds N] [--seed N] [--archive | --compact] [--server PROGRAM] [MISTAKE...]

Each round makes a seeded mistake, lets the controllers and an autoscaler act, undoes the mistake, and gives both twins
more work. They must then behave alike, if necessary after a remedy that the command has named.
Without --archive or --compact, the store is never compacted. Needs micromamba and openssl.
"""

import contextlib
import random
import threading
import time
import urllib.error

import pytest

from lib.cluster import Cluster, MemberSpec
from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import retryable, wait_for
from lib.probe import repeated
from tests.fixtures.commands import BackupJob, cli, follow_command

from .objects import define
from .twin_site import Site, addresses, template, write_chart, yearly

pytestmark = pytest.mark.retry_timeouts

SCALABLE = ["Deployment/web", "StatefulSet/db", "ReplicaSet/cache", "ReplicationController/legacy"]
OWNERS = [*SCALABLE, "DaemonSet/agent", "Job/import", "CronJob/backup", "Widget/database"]
OTHERS = ["Service/web", "Service/external", "ServiceAccount/robot", "Secret/token", "Secret/password", "Pod/bare"]
OTHERS += ["ConfigMap/settings", "HorizontalPodAutoscaler/web", "PersistentVolumeClaim/data-db-0"]
TARGETS = {
    "delete": [*OWNERS, *OTHERS, "Namespace/site"],
    "foreground": OWNERS,
    "orphan": OWNERS,
    "label": [*OWNERS, *OTHERS],
    "image": ["Deployment/web", "DaemonSet/agent", "StatefulSet/db"],
    "scale": SCALABLE,
    "unexpose": ["Service/web"],
    "stuck": ["Namespace/site"],
    "uninstall": ["release/shop"],
    "keep-history": ["release/shop"],
}
MISTAKES = [f"{verb}:{target}" for verb, targets in TARGETS.items() for target in targets]
# Values that fields of `Site.behavior` must have, so that twins in which nothing works do not count as alike.
STARTED = [
    *((name, "readyReplicas", 1) for name in (*SCALABLE, "Deployment/shop")),
    *((name, "active", True) for name in ("Job/import", "CronJob/backup")),
    *((name, "content", True) for name in ("Secret/token", "Secret/password")),
    ("DaemonSet/agent", "numberReady", 1),
    ("PersistentVolume/site", "phase", "Bound"),
]
FINISHED = [("runs", "import", 1), ("runs", "backup", 2), ("Endpoints/web", "content", 3)]
CONCURRENT_ROUNDS = 4
RESTART_LOCK = threading.Lock()
READY_SECONDS = 120
# How long the twins may differ after the undisturbed one has done its work.
CONVERGE_SECONDS = 60
CONTROLLER_FLAGS = ["--horizontal-pod-autoscaler-sync-period=2s", "--pvclaimbinder-sync-period=3s"]
CONTROLLER_FLAGS += ["--kube-api-qps=100", "--kube-api-burst=100"]
# The node sends no heartbeats.
CONTROLLER_FLAGS += ["--controllers=*,-node-lifecycle-controller"]


class History:
    """The source of an undo: the store itself, or an archive."""

    def __init__(self, cluster, archive, compacts):
        self.cluster, self.flags, self.compacts = cluster, ["--from", archive] if archive else [], compacts
        # Orders the compactions. They still happen during the undos of other rounds.
        self._lock = threading.Lock()

    def undo(self, *words):
        self.age()
        return cli(self.cluster, "kube", "undo", *words, *self.flags, "--yes")

    def age(self):
        for _ in range(3 if self.compacts else 0):
            with self._lock:
                self._compact()

    def _compact(self):
        """Compacts everything that has happened so far, but does not overtake `backup follow`."""
        revision = self.cluster[0].put("mark")
        if self.flags:
            query = "history", "mark", "--from-revision", revision, *self.flags
            wait_for("the archive", lambda: "put mark" in cli(self.cluster, *query, code=None).stdout)
        cli(self.cluster, "compact", revision)


class Round:
    def __init__(self, kubernetes, history, seed, mistake):
        self.kubernetes, self.history, self.random = kubernetes, history, random.Random(seed)
        self.title, self.output = f"seed {seed}, {mistake}", ""
        self.sites = self.victim, self.twin = Site(kubernetes, f"r{seed}-victim"), Site(kubernetes, f"r{seed}-twin")
        self.verb, self.kind, self.name = mistake.replace(":", "/").replace("site", self.victim.name).split("/")

    def make_mistake(self):
        site, kind, name = self.victim, self.kind, self.name
        match self.verb:
            case "delete" | "foreground" | "orphan":
                site.delete(kind, name, "Background" if self.verb == "delete" else self.verb.title())
                if kind == "PersistentVolumeClaim":
                    # The StatefulSet then creates a new claim.
                    self.run_until(lambda: not site.get(kind, name))
                    site.delete("Pod", "db-0")
                if kind == "Namespace":
                    self.run_until(lambda: not site.get(kind, name))
            case "label":
                site.patch(kind, name, metadata={"labels": {"team": "wrong"}})
            case "image":
                site.patch(kind, name, spec={"template": template(name, "bad")})
            case "scale":
                site.patch(kind, f"{name}/scale?fieldManager=kubectl", spec={"replicas": 0})
            case "unexpose":
                site.patch(kind, name, spec={"type": "ClusterIP"})
            case "stuck":
                site.patch("Pod", "bare", metadata={"finalizers": ["example.com/stopping"]})
                site.delete(kind, name)
                self.run_until(lambda: len(site.items("Pod")) == 1)
            case _:
                site.helm("uninstall", name, f"--keep-history={self.verb == 'keep-history'}")

    def interfere(self, service):
        """Lets the autoscaler act, perhaps lets Jobs finish, and takes the addresses that the mistake has freed."""
        finishing = {app for app in ("import", "backup") if self.random.random() < 0.5}
        self.run_for(1)
        for site in self.sites:
            # A pod that finishes without its Job is never counted, so the Job rightly runs again.
            site.finishing |= finishing - ({self.name} if self.verb in ("delete", "foreground", "orphan") else set())
            if self.kind != "HorizontalPodAutoscaler":
                site.patch("HorizontalPodAutoscaler", "web", spec={"minReplicas": 2})
        current = self.victim.get("Service", "web")
        if not current or addresses(current) != addresses(service):
            spec = {"type": "NodePort", "ports": service["spec"]["ports"]}
            spec["clusterIP"] = "" if current else service["spec"]["clusterIP"]
            try:
                Site(self.kubernetes, "default").create("Service", self.victim.name, spec=spec)
            except urllib.error.HTTPError as error:
                # Addresses are assigned at random, so a Service of a concurrent round may have taken one first.
                if "is already allocated" not in error.reason:
                    raise
        self.run_for(self.random.uniform(2, 6))

    def undo(self):
        with repeated(lambda: self.run_for(0), 0):
            done = self.history.undo(f"{self.kind}/{self.name}", "-n", self.victim.name)
        self.output = f"\n{done.stdout}{done.stderr}"

    def run_on(self):
        """Gives both twins more work, and returns their differences."""
        if "delete that pod" in self.output:
            self.title += " (followed the advice to delete a pod)"
            self.victim.send("DELETE", self.victim.path("Pod", "db-0"), None)
        for site in self.sites:
            site.finishing |= {"import", "backup"}
            site.patch("Pod", "bare", metadata={"finalizers": None})
            site.patch("HorizontalPodAutoscaler", "web", spec={"minReplicas": 3})
            site.patch("CronJob", "backup", spec={"schedule": yearly(2)})
            site.helm("upgrade", "shop", site.chart, "--disable-openapi-validation")
            # After a new schedule, the controller looks for missed runs only at the next write.
            site.patch("CronJob", "backup", metadata={"annotations": {"due": "yes"}})
        if "If a Job gets no new pod" in self.output:
            # Everything else must work without that remedy.
            if found := self.differences(FINISHED, excused=("Job/", "CronJob/", "runs")):
                return found
            if self.victim.runs != self.twin.runs:
                self.title += " (followed the advice to restart the controllers)"
                with RESTART_LOCK:
                    self.kubernetes.start_controllers(*CONTROLLER_FLAGS)
        return self.differences(FINISHED)

    def run_until(self, holds):
        def probe():
            self.run_for(0)
            return holds()

        self.kubernetes.wait_for(f"the effect of {self.title}", probe)

    def run_for(self, seconds):
        deadline = time.monotonic() + seconds
        while True:
            for site in self.sites:
                site.tick()
            time.sleep(1)
            if time.monotonic() >= deadline:
                return

    def differences(self, goal, excused=()):
        """Waits until the twin reaches the goal and both are alike twice in a row, or describes what differs."""

        deadline = time.monotonic() + READY_SECONDS
        while waiting := unmet(self.twin.behavior(), goal):
            self.kubernetes.check_running()
            if time.monotonic() > deadline:
                retryable(f"{self.title}: the undisturbed twin has not reached {waiting}")
            self.run_for(3)
        deadline, alike_count = time.monotonic() + CONVERGE_SECONDS, 0
        while alike_count < 2:
            self.run_for(1)
            victim, twin = (site.behavior() for site in self.sites)
            wrong = [name for name in victim | twin if victim.get(name) != twin.get(name)]
            wrong = [name for name in wrong if not name.startswith(excused)]
            alike_count = 0 if wrong else alike_count + 1
            if wrong and time.monotonic() > deadline:
                return "".join(f"\n  {name}: {victim.get(name)}\n    its twin: {twin.get(name)}" for name in wrong)
        return ""


def unmet(behavior, goal):
    return [(name, field, value) for name, field, value in goal if behavior.get(name, {}).get(field) != value]


def mistake_of(seed):
    """Consecutive seeds try every mistake before one repeats."""
    deck, position = divmod(seed, len(MISTAKES))
    return random.Random(deck).sample(MISTAKES, len(MISTAKES))[position]


def pytest_generate_tests(metafunc):
    options = metafunc.config.option
    named = [case for case in options.cases if case in MISTAKES]
    # A mistake can be named several times, so the name of a test begins with its seed.
    options.cases = [f"*-{case}" if case in named else case for case in options.cases]
    mistakes = named or [mistake_of(options.seed + number) for number in range(options.rounds or len(MISTAKES))]
    metafunc.parametrize(("seed", "mistake"), list(enumerate(mistakes, options.seed)))


@pytest.fixture(scope="module")
def history(options):
    with Cluster([MemberSpec(binary=options.server or ALMADIA)]) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        if archive := options.archive and cluster.root / "archive":
            follow = follow_command(cluster.endpoints, archive, "--exclude=/registry/events/")
            stack.enter_context(BackupJob(follow, cluster.root))
        yield History(cluster, archive, options.archive or options.compact)


@pytest.fixture(scope="module")
def kubernetes(history):
    with ControlPlane(history.cluster, "--etcd-compaction-interval=0") as kubernetes:
        kubernetes.start()
        define(kubernetes, "Widget", "Namespaced")
        kubernetes.request("POST", "/api/v1/nodes", {"metadata": {"name": "node"}})
        write_chart(kubernetes.directory / "chart")
        kubernetes.start_controllers(*CONTROLLER_FLAGS)
        yield kubernetes


@pytest.mark.concurrent(CONCURRENT_ROUNDS)
def test_undo_twin(kubernetes, history, seed, mistake):
    drill = Round(kubernetes, history, seed, mistake)
    for site in drill.sites:
        site.populate()
    if found := drill.differences(STARTED):
        retryable(f"{drill.title}: the twins differ before the mistake: {found}")
    service = drill.victim.get("Service", "web")
    drill.make_mistake()
    drill.interfere(service)
    drill.undo()
    found = drill.run_on()
    assert not found, f"{drill.title}: {found}{drill.output}"
    print(f"{drill.title}: alike")
    for site in drill.sites:
        # Only these objects would slow down later rounds.
        for kind, name in ("HorizontalPodAutoscaler", "web"), ("Service", "web"), ("Service", "external"):
            site.send("DELETE", site.path(kind, name), None)
