#!/usr/bin/env python3
"""Runs a real kube-apiserver on two clusters, and reaches each of them only through a read replica.

Usage: large-cluster.py

The second cluster holds events and leases. Checks where the keys are stored, that events expire, that both clusters are
compacted, and that requests and a watch survive the loss of the leader. Needs micromamba and openssl.
"""

import argparse
import base64
import contextlib
import functools
import json
import sys
import urllib.error
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.member import Member
from lib.outcome import fail, make_timeouts_retryable, wait_for

OVERRIDDEN = ("/events", "coordination.k8s.io/leases")
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def add_replica(cluster: Cluster) -> Member:
    """Adds a learner, checks that it is restricted as in etcd, and restarts it as a read replica."""
    leader, replica = cluster.leader(), cluster.add()
    wait_for("a learner", lambda: leader.call("cluster/member/add", peerURLs=[replica.peer], isLearner=True))
    replica.spawn()
    wait_for("the learner's start", lambda: replica.call("maintenance/status").get("isLearner"))
    if "not supported for learner" not in read_error(replica):
        fail("an ordinary learner did not reject a linearizable read")
    replica.command.append("--read-replica")
    replica.start()
    wait_for("the replica's readiness", lambda: replica.http.open(f"{replica.url}/readyz", timeout=10).read())
    return replica


def read_error(member: Member, revision: int = 0) -> str:
    try:
        member.call("kv/range", key="AA==", revision=revision)
    except urllib.error.HTTPError as error:
        return error.read().decode()
    return ""


def is_compacted(cluster: Cluster, revision: int) -> bool:
    return all("compacted" in read_error(member, revision) for member in cluster.responsive())


def keys(cluster: Cluster) -> set[str]:
    response = cluster.leader().call("kv/range", key="AA==", range_end="AA==", keys_only=True)
    return {base64.b64decode(pair["key"]).decode() for pair in response.get("kvs", [])}


def check_placement(kubernetes: ControlPlane, events: Cluster) -> None:
    named, subject = {"metadata": {"name": "a"}}, {"kind": "ConfigMap", "namespace": "default", "name": "a"}
    kubernetes.request("POST", CONFIG_MAPS, named)
    kubernetes.request("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", named)
    kubernetes.request("POST", "/api/v1/namespaces/default/events", {**named, "involvedObject": subject})
    event = {"metadata": {"name": "b"}, "regarding": subject, "eventTime": "2026-01-01T00:00:00.000000Z"}
    event |= {"type": "Normal", "action": "Test", "reason": "Test"}
    event |= {"reportingController": "example.com/test", "reportingInstance": "test"}
    kubernetes.request("POST", "/apis/events.k8s.io/v1/namespaces/default/events", event)

    in_events, in_main = keys(events), keys(kubernetes.cluster)
    expiring = {"/registry/events/default/a", "/registry/events/default/b"}
    missing = ({*expiring, "/registry/leases/default/a"} - in_events) | ({"/registry/configmaps/default/a"} - in_main)
    moved = {key for key in in_main | in_events if key.startswith(("/registry/events/", "/registry/leases/"))}
    misplaced = (in_main & moved) | (in_events - moved - {"compact_rev_key"})
    if missing or misplaced:
        fail(f"missing keys: {sorted(missing)}; keys in the wrong cluster: {sorted(misplaced)}")
    print(f"the main cluster has {len(in_main)} keys; the second cluster has only {sorted(in_events)}")
    kubernetes.wait_for("the events to expire", lambda: not expiring & keys(events))
    print("the events have expired")


def check_failover(kubernetes: ControlPlane, replica: Member) -> None:
    version = kubernetes.get(CONFIG_MAPS)["metadata"]["resourceVersion"]
    with kubernetes.open("GET", f"{CONFIG_MAPS}?watch=1&resourceVersion={version}") as watch:
        kubernetes.cluster.leader().kill()
        kubernetes.cluster.wait()
        created = kubernetes.request("POST", CONFIG_MAPS, {"metadata": {"name": "b"}})
        listed = [item["metadata"]["name"] for item in kubernetes.get(CONFIG_MAPS)["items"]]
        event = json.loads(watch.readline() or "null")
    if listed != ["a", "b"] or event != {"type": "ADDED", "object": created}:
        fail(f"after the failover, the list has {listed} and the watch has delivered {event}")
    if not replica.call("maintenance/status").get("isLearner"):
        fail("the read replica has become a voter")
    print("a write, a consistent list and an open watch work after the loss of the leader")


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    make_timeouts_retryable()
    with Cluster(3) as cluster, Cluster(1) as events, contextlib.ExitStack() as stack:
        cluster.start()
        events.start()
        replica, events_replica = add_replica(cluster), add_replica(events)
        overrides = ",".join(f"{resource}#{events_replica.url}" for resource in OVERRIDDEN)
        flags = [f"--etcd-servers-overrides={overrides}", "--etcd-compaction-interval=5s", "--event-ttl=20s"]
        kubernetes = stack.enter_context(ControlPlane(cluster, controllers=False, flags=flags, endpoints=replica.url))
        kubernetes.start()
        kubernetes.wait_for("the default namespace", lambda: kubernetes.get("/api/v1/namespaces/default"))
        check_placement(kubernetes, events)
        for name, store, revision in [("main", cluster, replica.revision()), ("second", events, events[0].revision())]:
            kubernetes.wait_for(f"a compaction of the {name} cluster", functools.partial(is_compacted, store, revision))
            print(f"all members of the {name} cluster are compacted beyond revision {revision}")
        check_failover(kubernetes, replica)


if __name__ == "__main__":
    main()
