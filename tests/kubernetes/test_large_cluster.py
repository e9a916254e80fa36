"""Runs a real kube-apiserver on two clusters, and reaches each of them only through a read replica.

The second cluster holds events and leases. Checks where the keys are stored, that events expire, that both clusters are
compacted, and that requests and a watch survive the loss of the leader. Needs micromamba and openssl.
"""

import functools
import json
import urllib.error

import pytest

from lib.outcome import wait_for

pytestmark = pytest.mark.retry_timeouts

OVERRIDDEN = ("/events", "coordination.k8s.io/leases")
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def add_replica(cluster):
    """Adds a learner, checks that it is restricted as in etcd, and restarts it as a read replica."""
    leader, replica = cluster.leader(), cluster.add()
    wait_for("a learner", lambda: leader.call("cluster/member/add", peerURLs=[replica.peer], isLearner=True))
    replica.spawn()
    wait_for("the learner's start", lambda: replica.call("maintenance/status").get("isLearner"))
    assert "not supported for learner" in read_error(replica)
    replica.command.append("--read-replica")
    replica.start()
    wait_for("the replica's readiness", lambda: replica.page("/readyz"))
    return replica


def read_error(member, revision=0):
    try:
        member.call("kv/range", key="AA==", revision=revision)
    except urllib.error.HTTPError as error:
        return error.read().decode()
    return ""


def is_compacted(cluster, revision):
    return all("compacted" in read_error(member, revision) for member in cluster.responsive())


def keys(cluster):
    return set(cluster.leader().get_prefix(keys_only=True))


def check_placement(kubernetes, events):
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
    assert {*expiring, "/registry/leases/default/a"} <= in_events
    assert "/registry/configmaps/default/a" in in_main
    moved = {key for key in in_main | in_events if key.startswith(("/registry/events/", "/registry/leases/"))}
    assert not in_main & moved
    assert in_events - moved <= {"compact_rev_key"}
    kubernetes.wait_for("the events to expire", lambda: not expiring & keys(events))


def check_failover(kubernetes, replica):
    version = kubernetes.get(CONFIG_MAPS)["metadata"]["resourceVersion"]
    with kubernetes.open("GET", f"{CONFIG_MAPS}?watch=1&resourceVersion={version}") as watch:
        kubernetes.cluster.leader().kill()
        kubernetes.cluster.wait()
        created = kubernetes.request("POST", CONFIG_MAPS, {"metadata": {"name": "b"}})
        assert [item["metadata"]["name"] for item in kubernetes.get(CONFIG_MAPS)["items"]] == ["a", "b"]
        assert json.loads(watch.readline() or "null") == {"type": "ADDED", "object": created}
    assert replica.call("maintenance/status").get("isLearner")


def test_large_cluster(cluster, start_cluster, start_control_plane):
    events = start_cluster(1)
    replica, events_replica = add_replica(cluster), add_replica(events)
    overrides = ",".join(f"{resource}#{events_replica.url}" for resource in OVERRIDDEN)
    flags = [f"--etcd-servers-overrides={overrides}", "--etcd-compaction-interval=5s", "--event-ttl=20s"]
    kubernetes = start_control_plane(cluster, *flags, endpoints=replica.url)
    check_placement(kubernetes, events)
    for name, store, revision in [("main", cluster, replica.revision()), ("second", events, events[0].revision())]:
        kubernetes.wait_for(f"a compaction of the {name} cluster", functools.partial(is_compacted, store, revision))
    check_failover(kubernetes, replica)
