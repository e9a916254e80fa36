#!/usr/bin/env python3
"""Judges `almadia kube undo` by a twin: a namespace with the same workloads in which no mistake was made.

Usage: undo-twin.py [--rounds COUNT] [--seed FIRST] [--archive | --compact] [--server PROGRAM] [MISTAKE...]

Each round makes a seeded mistake, lets the controllers and an autoscaler act, undoes the mistake, and gives both twins
more work. They must then behave alike, if necessary after a remedy that the command has named.
Without --archive or --compact, the store is never compacted. Needs micromamba and openssl.
"""

import argparse
import contextlib
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from twin_site import Site, addresses, template, write_chart, yearly

from lib.cluster import Cluster, MemberSpec
from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import fail, make_timeouts_retryable, retryable, wait_for
from lib.undo_drill import almadia, define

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
Goal = list[tuple[str, str, object]]
STARTED: Goal = [
    *((name, "readyReplicas", 1) for name in (*SCALABLE, "Deployment/shop")),
    *((name, "active", True) for name in ("Job/import", "CronJob/backup")),
    *((name, "content", True) for name in ("Secret/token", "Secret/password")),
    ("DaemonSet/agent", "numberReady", 1),
    ("PersistentVolume/site", "phase", "Bound"),
]
FINISHED: Goal = [("runs", "import", 1), ("runs", "backup", 2), ("Endpoints/web", "content", 3)]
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

    def __init__(self, cluster: Cluster, archive: str | None, compacts: bool) -> None:
        self.cluster, self.flags, self.compacts = cluster, ["--from", archive] if archive else [], compacts
        # Orders the compactions. They still happen during the undos of other rounds.
        self._lock = threading.Lock()

    def undo(self, *words: str) -> subprocess.CompletedProcess[str]:
        for _ in range(3 if self.compacts else 0):
            with self._lock:
                self._compact()
        return almadia(self.cluster, "kube", "undo", *words, *self.flags, "--yes", check=False)

    def _compact(self) -> None:
        """Compacts everything that has happened so far, but does not overtake `backup follow`."""
        revision = self.cluster[0].call("kv/put", key="bWFyaw==")["header"]["revision"]
        if self.flags:
            query = "history", "mark", "--from-revision", revision, *self.flags
            wait_for("the archive", lambda: "put mark" in almadia(self.cluster, *query, check=False).stdout)
        almadia(self.cluster, "compact", revision)


class Round:
    def __init__(self, kubernetes: ControlPlane, history: History, seed: int, mistake: str) -> None:
        self.kubernetes, self.history, self.random = kubernetes, history, random.Random(seed)
        self.title, self.output, self.is_wrong = f"seed {seed}, {mistake}", "", False
        self.sites = self.victim, self.twin = Site(kubernetes, f"r{seed}-victim"), Site(kubernetes, f"r{seed}-twin")
        self.verb, self.kind, self.name = mistake.replace(":", "/").replace("site", self.victim.name).split("/")

    def play(self) -> None:
        with self.kubernetes.one_connection():
            for site in self.sites:
                site.populate()
            if found := self.differences(STARTED):
                retryable(f"{self.title}: the twins differ before the mistake: {found}")
            service = self.victim.get("Service", "web")
            self.make_mistake()
            self.interfere(service)
            found = self.undo() or self.run_on()
            self.is_wrong = bool(found)
            print(f"{self.title}: {f'WRONG: {found}{self.output}' if found else 'alike'}", flush=True)
            for site in self.sites:
                # Only these objects would slow down later rounds.
                for kind, name in ("HorizontalPodAutoscaler", "web"), ("Service", "web"), ("Service", "external"):
                    site.send("DELETE", site.path(kind, name), None)

    def make_mistake(self) -> None:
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

    def interfere(self, service: Any) -> None:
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
            Site(self.kubernetes, "default").create("Service", self.victim.name, spec=spec)
        self.run_for(self.random.uniform(2, 6))

    def undo(self) -> str:
        """Returns a complaint if the command fails."""
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(self.history.undo, f"{self.kind}/{self.name}", "-n", self.victim.name)
            while not running.done():
                self.run_for(0)
        done = running.result()
        self.output = f"\n{done.stdout}{done.stderr}"
        return f"exit code {done.returncode}" if done.returncode else ""

    def run_on(self) -> str:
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
                    self.kubernetes.stop_controllers()
                    self.kubernetes.start_controllers(*CONTROLLER_FLAGS)
        return self.differences(FINISHED)

    def run_until(self, holds: Callable[[], bool]) -> None:
        def probe() -> bool:
            self.run_for(0)
            return holds()

        self.kubernetes.wait_for(f"the effect of {self.title}", probe)

    def run_for(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while True:
            for site in self.sites:
                site.tick()
            time.sleep(1)
            if time.monotonic() >= deadline:
                return

    def differences(self, goal: Goal, excused: tuple[str, ...] = ()) -> str:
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


def unmet(behavior: dict[str, Any], goal: Goal) -> Goal:
    return [(name, field, value) for name, field, value in goal if behavior.get(name, {}).get(field) != value]


def mistake_of(seed: int) -> str:
    """Consecutive seeds try every mistake before one repeats."""
    deck, position = divmod(seed, len(MISTAKES))
    return random.Random(deck).sample(MISTAKES, len(MISTAKES))[position]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mistakes", nargs="*", metavar="MISTAKE", help=f"instead of random ones: {' '.join(MISTAKES)}")
    parser.add_argument("--rounds", type=int, default=len(MISTAKES), metavar="COUNT", help="default: %(default)s")
    parser.add_argument("--seed", type=int, default=0, metavar="FIRST", help="the seed of the first round")
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--compact", action="store_true", help="undo without an archive, after three compactions")
    source.add_argument("--archive", action="store_true", help="undo from an archive, after three compactions")
    parser.add_argument("--server", default=ALMADIA, metavar="PROGRAM", help="the store, such as etcd")
    arguments = parser.parse_args()
    if unknown := set(arguments.mistakes) - set(MISTAKES):
        parser.error(f"unknown mistakes: {sorted(unknown)}")
    mistakes = arguments.mistakes or [mistake_of(arguments.seed + number) for number in range(arguments.rounds)]
    make_timeouts_retryable()
    with Cluster([MemberSpec(binary=arguments.server)]) as cluster, contextlib.ExitStack() as stack:
        cluster.start()
        archive = str(cluster.root / "archive") if arguments.archive else None
        if archive:
            follow = [ALMADIA, "backup", "follow", archive, "--exclude", "/registry/events/"]
            follower = subprocess.Popen([*follow, "--endpoints", cluster.endpoints])
            stack.callback(follower.wait)
            stack.callback(follower.kill)
        kubernetes = ControlPlane(cluster, controllers=False, flags=["--etcd-compaction-interval=0"])
        stack.enter_context(kubernetes).start()
        define(kubernetes, "Widget", "Namespaced")
        kubernetes.request("POST", "/api/v1/nodes", {"metadata": {"name": "node"}})
        write_chart(kubernetes.directory / "chart")
        # Installs Helm before several rounds try to.
        kubernetes.helm("version")
        kubernetes.start_controllers(*CONTROLLER_FLAGS)
        history = History(cluster, archive, arguments.archive or arguments.compact)
        rounds = [Round(kubernetes, history, *case) for case in enumerate(mistakes, arguments.seed)]
        pool = ThreadPoolExecutor(CONCURRENT_ROUNDS)
        try:
            list(pool.map(Round.play, rounds))
        finally:
            pool.shutdown(cancel_futures=True)
            # A wrong result has precedence over another round's timeout, which could be retried.
            if wrong := [one.title for one in rounds if one.is_wrong]:
                fail(f"{len(wrong)} of {len(rounds)} rounds are wrong: {wrong}")
        print(f"the twins behave alike in {len(rounds)} rounds")


if __name__ == "__main__":
    main()
