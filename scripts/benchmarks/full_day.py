"""Measures `kube` commands on a day of retained history, which is written as fast as the member takes it.

Each generated minute has the 4,500 changes of pods and 1,000 of nodes of a cluster with 5,000 nodes, and becomes one
file. To save time, changes share transactions, updates repeat their values with `ignore_value`, and heartbeats, which
are not retained, are written only around the accident.
"""

import concurrent.futures
import datetime
import random
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from harness import Options, Row, note, running
from kube_deleted import FILLER, stored_object
from processes import Finished, almadia

from lib.client import encode
from lib.grpc_client import message
from lib.member import Member
from lib.outcome import fail

Operation = dict[str, Any]
NAMESPACES, PODS_PER_NODE, POD_UPDATES, TRANSACTION = 100, 30, 4, 125
UNCOMPACTED_MINUTES, GOAL_MIB = 5, 256
VICTIMS = {"ConfigMap": "configmaps/team-0/victim", "ClusterRole": "clusterroles/victim"}


def full_day(options: Options) -> Iterator[Row]:
    """Plans and listings on a generated day of 5,000 nodes and 150,000 pods."""
    nodes, hour = options.size(5000, 100), options.size(60, 3)
    with running(1) as cluster:
        day = GeneratedDay(cluster[0], nodes)
        day.almadia("retention", "set", "--disk-percent=75")
        day.populate()
        since = now()
        day.delete_victims()
        day.advance_to(1, uncompacted=0)
        minute = [f"--since={since}", f"--until={now()}"]
        day.advance_to(hour, uncompacted=0)
        until = now()
        day.advance_to(round(2.4 * hour))
        tenth = {kind: day.plan(kind) for kind in VICTIMS}
        day.advance_to(24 * hour)
        size = day.almadia("retention", "status", "--output=json").json()["used_bytes"]
        files = len(list((cluster[0].data_dir / "retained").iterdir()))
        yield Row(f"Retained history of {nodes:,} nodes", "", f"{size / 1e9:.2f} GB in {files:,} files")
        for kind, early in tenth.items():
            yield (late := day.plan(kind)).row(f"Plan for a {kind} that was deleted at its start", 2, GOAL_MIB)
            ratio = late.seconds / early.seconds
            result = f"{ratio:.2f}x ({late.seconds:.2f} s, {early.seconds:.2f} s)"
            yield Row(f"That {kind}, compared with a tenth of the history", "2x", result, is_met=ratio <= 2)
        yield day.kube("deleted", *minute).row("kube deleted for the first minute", 2, GOAL_MIB)
        changes = day.kube("changes", f"--since={since}", f"--until={until}", "--output=json")
        yield changes.row("kube changes for the first hour", 5, GOAL_MIB)


class GeneratedDay:
    def __init__(self, member: Member, nodes: int) -> None:
        self.member, self.nodes, self.minute = member, nodes, 0
        self.pods = range(nodes * PODS_PER_NODE)

    def populate(self) -> None:
        self.write([put("Namespace", f"namespaces/team-{number}", 100) for number in range(NAMESPACES)])
        self.write([put("Node", f"minions/node-{number}", 6000) for number in range(self.nodes)])
        for kind, owner in ("Deployment", ""), ("ReplicaSet", "Deployment"), ("ConfigMap", ""):
            self.write([put(kind, self.path(kind, number), 2000, owner) for number in range(self.nodes)])
        for first in self.pods[:: self.nodes]:
            self.write([self.new_pod(number) for number in range(first, first + self.nodes)])
        self.write([put(kind, path, 500) for kind, path in VICTIMS.items()])

    def delete_victims(self) -> None:
        heartbeats = [put("Lease", f"leases/kube-node-lease/node-{number}", 400) for number in range(self.nodes)]
        for operations in heartbeats, [delete(path) for path in VICTIMS.values()], heartbeats:
            self.write(operations, 1)

    def advance_to(self, end: int, uncompacted: int = UNCOMPACTED_MINUTES) -> None:
        """Replaces the oldest pods, updates a fifth of the nodes, and edits a ConfigMap, in each minute."""
        for minute in range(self.minute, end):
            old = self.pods[: self.nodes * 15 // 100]
            self.pods = range(old.stop, self.pods.stop + len(old))
            new = self.pods[-len(old) :]
            self.write([self.new_pod(number) for number in new])
            updates = [update(self.path("Pod", number)) for number in [*new, *old]]
            for _ in range(POD_UPDATES // 2):
                self.write(updates)
            others = [update(f"minions/node-{number}") for number in range(minute % 5, self.nodes, 5)]
            others += [delete(self.path("Pod", number)) for number in old]
            self.write([*others, put("ConfigMap", self.path("ConfigMap", minute), 2000)])
            if minute < end - uncompacted:
                self.member.call("kv/compaction", revision=self.member.revision(), physical=True)
            if minute % 120 == 119:
                note(f"full-day: {(minute + 1) // 60} hours are written")
        self.minute = end

    def path(self, kind: str, number: int) -> str:
        name = f"web-{number % self.nodes}" + (f".{number}" if kind == "Pod" else "")
        return f"{kind.lower()}s/team-{number % NAMESPACES}/{name}"

    def new_pod(self, number: int) -> Operation:
        return put("Pod", self.path("Pod", number), 3000, "ReplicaSet")

    def write(self, operations: list[Operation], size: int = TRANSACTION) -> None:
        batches = [operations[first : first + size] for first in range(0, len(operations), size)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda batch: self.member.call("kv/txn", success=batch), batches))

    def almadia(self, *words: str) -> Finished:
        # A saved plan would spare the reading.
        with tempfile.TemporaryDirectory() as state:
            return almadia(*words, f"--endpoints={self.member.url}", env={"XDG_STATE_HOME": state})

    def kube(self, *words: str) -> Finished:
        """Returns the median of three runs."""
        run = sorted((self.almadia("kube", *words) for _ in range(3)), key=lambda run: run.seconds)[1]
        if "victim" not in run.output:
            fail(f"kube {words[0]} does not name the deleted object:\n{run.output[:2000]}")
        return run

    def plan(self, kind: str) -> Finished:
        return self.kube("undo", f"{kind}/victim", *(["-n", "team-0"] if kind == "ConfigMap" else []))


def now() -> str:
    """Returns a time that is well between the writes before and after the call."""
    time.sleep(1)
    moment = datetime.datetime.now(datetime.UTC)
    time.sleep(1)
    return moment.isoformat(timespec="milliseconds")


def put(kind: str, path: str, size: int, owner: str = "") -> Operation:
    """Returns the put of an object whose annotations have about `size` bytes, of which 64 are new each time."""
    _, *namespace, name = path.encode().split(b"/")
    metadata = message((1, name), (3, b"".join(namespace)), (5, kind.encode() + name))
    metadata += message((12, message((1, b"nonce"), (2, random.randbytes(32).hex().encode()))))
    metadata += message((12, message((1, b"content"), (2, FILLER[:size]))))
    if owner:
        parent = name.partition(b".")[0]
        reference = message((1, owner.encode()), (3, parent), (4, owner.encode() + parent), (5, b"apps/v1"), (6, 1))
        metadata += message((13, reference))
    value = stored_object(kind, message((1, metadata)))
    return {"request_put": {"key": encode(f"/registry/{path}"), "value": encode(value)}}


def update(path: str) -> Operation:
    return {"request_put": {"key": encode(f"/registry/{path}"), "ignore_value": True}}


def delete(path: str) -> Operation:
    return {"request_delete_range": {"key": encode(f"/registry/{path}")}}
