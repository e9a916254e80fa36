"""Tests distributed tracing with a real OpenTelemetry Collector and a real kube-apiserver.

The collector works, hangs and dies in turn. ALMADIA names the binary. Needs Go, micromamba and openssl.
"""

import json
import re
import secrets
import signal
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lib.client import encode
from lib.cluster import MemberSpec
from lib.outcome import fail, retryable, wait_for

from .collector import Collector

pytestmark = pytest.mark.retry_timeouts

STAGES = ["queue", "forward", "sync", "replication", "apply", "response"]
CALLER_ID = "00f067aa0ba902b7"
SECRET = secrets.token_hex()
EXPORTED = "almadia_tracing_spans_exported_total"
QUEUE_FULL = 'almadia_tracing_spans_dropped_total{reason="queue_full"}'
EXPORT_FAILED = 'almadia_tracing_spans_dropped_total{reason="export_failed"}'
# Four times what a member's export queue holds.
FLOOD_PUTS_MAX = 8192
# The queue and the batch in flight. Each failed export discards a batch, after a timeout and a pause.
HELD_REQUESTS_MAX, DISCARDED_PER_SECOND = 2048 + 256, 256 / 6


def member_spec(name, address, *flags, **files):
    env = {f"OTEL_EXPORTER_OTLP_{option}": str(path) for option, path in files.items()}
    env["OTEL_RESOURCE_ATTRIBUTES"] = "zone=a%2Cb"
    tracing = [f"--distributed-tracing-address={address}", f"--distributed-tracing-instance-id={name}"]
    return MemberSpec(flags=["--election-timeout=5000", "--enable-distributed-tracing", *tracing, *flags], env=env)


@pytest.fixture
def collector(stack):
    # tmp_path can be too long for a Unix socket.
    return stack.enter_context(Collector(Path(stack.enter_context(tempfile.TemporaryDirectory()))))


@pytest.fixture
def cluster(collector, start_cluster):
    files = collector.certificates
    tls = {"CERTIFICATE": files.ca, "CLIENT_CERTIFICATE": files.client_cert, "CLIENT_KEY": files.client_key}
    over_tls = member_spec("m2", collector.tls_address, "--distributed-tracing-sampling-rate=1000000", **tls)
    over_socket = member_spec("m1", f"unix://{collector.socket}")
    return start_cluster([member_spec("m0", collector.address), over_socket, over_tls])


def traceparent(trace_id, sampled=True):
    return {"traceparent": f"00-{trace_id}-{CALLER_ID}-{int(sampled):02}"}


def put(member, key, headers):
    body = json.dumps({"key": encode(key), "value": encode(SECRET)}).encode()
    member.http.open(urllib.request.Request(f"{member.url}/v3/kv/put", body, headers), timeout=60).close()


def traced_put(member, key):
    """Returns the ID of a new trace."""
    trace_id = secrets.token_hex(16)
    put(member, key, traceparent(trace_id))
    return trace_id


def exported_put(member, collector, key):
    """Returns the spans of a put."""
    trace_id = traced_put(member, key)
    return wait_for(f"spans of {member.name}", lambda: collector.trace(trace_id))


def children(spans, parent_id):
    return [span for span in spans if span.parent_id == parent_id]


def check_write(spans, call, name):
    """Checks that the stages cover the operation of a call without gaps, and returns the operation."""
    assert call.attributes["rpc.response.status_code"] == "OK"
    assert [span.name for span in children(spans, call.id)] == [name]
    (operation,) = children(spans, call.id)
    stages = children(spans, operation.id)
    assert [stage.name for stage in stages] == STAGES
    starts, ends = [stage.start_ns for stage in stages], [stage.end_ns for stage in stages]
    assert [*starts, operation.end_ns] == [operation.start_ns, *ends]
    assert starts[STAGES.index("apply")] != ends[STAGES.index("apply")], "the member's timestamps are missing"
    return operation


def check_no_values(collector):
    assert SECRET not in collector.text() and encode(SECRET) not in collector.text()


def test_members_export_sampled_writes(cluster, collector):
    for member in cluster:
        put(member, f"unsampled-{member.name}", traceparent(secrets.token_hex(16), sampled=False))
        put(member, f"without-context-{member.name}", {})
        spans = exported_put(member, collector, "sampled")
        calls = children(spans, CALLER_ID)
        assert [call.name for call in calls] == ["etcdserverpb.KV/Put"]
        found = check_write(spans, calls[0], "put").attributes
        assert found == {"service.name": "etcd", "service.instance.id": member.name, "key": "sampled", "zone": "a,b"}
    # A member exports in order, so the spans of its earlier requests would have arrived.
    assert re.findall(r"unsampled-\w+|without-context-\w+", collector.text()) == ["without-context-m2"]
    check_no_values(collector)


def test_api_server_trace_continues(cluster, collector, start_control_plane):
    config = cluster.root / "tracing.yaml"
    kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "TracingConfiguration"}
    config.write_text(json.dumps({**kind, "endpoint": collector.address, "samplingRatePerMillion": 0}))
    plane, trace_id = start_control_plane(cluster, f"--tracing-config-file={config}"), secrets.token_hex(16)
    secret = {"metadata": {"name": "traced"}, "stringData": {"password": SECRET}}
    with plane.open("POST", "/api/v1/namespaces/default/secrets", secret, **traceparent(trace_id)) as response:
        assert response.status == 201

    def both_exported():
        spans = collector.trace(trace_id)
        return spans if children(spans, CALLER_ID) and any(span.name == "txn" for span in spans) else None

    spans = plane.wait_for("spans of the API server and of a member", both_exported, 60)
    by_id = {span.id: span for span in spans}
    path = [next(span for span in spans if span.name == "txn")]
    while path[-1].parent_id != CALLER_ID:
        path.append(by_id.get(path[-1].parent_id) or fail(f"the parent of {path[-1]} is not in the trace"))
    assert [span.attributes["service.name"] for span in path[:3]] == ["etcd", "etcd", "apiserver"]
    assert check_write(spans, path[1], "txn").attributes["success_first_key"] == "/registry/secrets/default/traced"
    check_no_values(collector)


def check_hung_collector(member, collector):
    collector.process.send_signal(signal.SIGSTOP)
    count, paused_at = 0, time.monotonic()
    with ThreadPoolExecutor(32) as pool:
        while member.metric(QUEUE_FULL) < 1:
            if count >= FLOOD_PUTS_MAX:
                if count - DISCARDED_PER_SECOND * (time.monotonic() - paused_at) < HELD_REQUESTS_MAX:
                    retryable("the puts were too slow to fill the export queue")
                fail(f"no span was dropped after {count} puts")
            list(pool.map(lambda number: traced_put(member, f"flood/{number}"), range(count, count + 512)))
            count += 512
    assert len(member.pairs("flood/", keys_only=True)) == count
    wait_for("an export to time out", lambda: member.metric(EXPORT_FAILED) > 0)
    exported = member.metric(EXPORTED)
    collector.process.send_signal(signal.SIGCONT)
    wait_for("the export to resume", lambda: member.metric(EXPORTED) > exported)


def fail_an_export(member):
    failed = member.metric(EXPORT_FAILED)
    traced_put(member, "dead")
    wait_for("an export to fail", lambda: member.metric(EXPORT_FAILED) > failed)


def test_collector_hangs_and_dies(cluster, collector):
    member, started_at = cluster[0], time.monotonic()
    exported_put(member, collector, "connected")
    check_hung_collector(member, collector)
    collector.kill()
    fail_an_export(member)
    assert member.stop() == 0
    # At least two exports have failed by now, and the member warns at most every 30 s.
    assert 1 <= member.log.read_text().count("dropped tracing spans") <= 1 + (time.monotonic() - started_at) // 30
    member.start()
    fail_an_export(member)
    collector.start()
    exported_put(member, collector, "alive")


def test_stopping_member_exports_or_abandons_spans(cluster, collector):
    exported_put(cluster[0], collector, "connected")
    trace_id = traced_put(cluster[1], "last")
    assert cluster[1].stop() == 0
    wait_for("the last spans of a member", lambda: collector.trace(trace_id), 20)
    collector.process.send_signal(signal.SIGSTOP)
    traced_put(cluster[0], "last")
    assert cluster[0].stop() == 0
    if "timed out exporting the last spans" not in cluster[0].log_tail():
        retryable(f"the export timed out before the member stopped:\n{cluster[0].log_tail()}")
