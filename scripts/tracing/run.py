#!/usr/bin/env python3
"""Tests distributed tracing with a real OpenTelemetry Collector and a real kube-apiserver.

The collector works, hangs and dies in turn. ALMADIA names the binary. Needs Go, micromamba and openssl.
"""

import base64
import contextlib
import http.client
import json
import re
import secrets
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from collector import Collector, Span, build

from lib.cluster import Cluster, MemberSpec
from lib.control_plane import ControlPlane
from lib.member import LOOPBACK, Member
from lib.outcome import fail, make_timeouts_retryable, retryable, wait_for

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


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        fail(f"{what}: expected {expected!r}, found {found!r}")


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def traceparent(trace_id: str, sampled: bool = True) -> dict[str, str]:
    return {"traceparent": f"00-{trace_id}-{CALLER_ID}-{int(sampled):02}"}


def put(member: Member, key: str, headers: dict[str, str]) -> None:
    body = json.dumps({"key": encode(key), "value": encode(SECRET)}).encode()
    member.http.open(urllib.request.Request(f"{member.url}/v3/kv/put", body, headers), timeout=60).close()


def traced_put(member: Member, key: str) -> str:
    """Returns the ID of a new trace."""
    trace_id = secrets.token_hex(16)
    put(member, key, traceparent(trace_id))
    return trace_id


def metric(member: Member, name: str) -> int:
    with member.http.open(f"{member.url}/metrics", timeout=60) as response:
        found = re.search(rf"^{re.escape(name)} (\d+)$", response.read().decode(), re.MULTILINE)
    return int(found[1]) if found else fail(f"{member.name} has no metric {name}")


def children(spans: list[Span], parent_id: str) -> list[Span]:
    return [span for span in spans if span.parent_id == parent_id]


def check_write(spans: list[Span], call: Span, name: str) -> Span:
    """Checks that the stages cover the operation of a call without gaps, and returns the operation."""
    expect("status", call.attributes["rpc.response.status_code"], "OK")
    expect("operations", [span.name for span in children(spans, call.id)], [name])
    (operation,) = children(spans, call.id)
    stages = children(spans, operation.id)
    expect("stages", [stage.name for stage in stages], STAGES)
    starts, ends = [stage.start_ns for stage in stages], [stage.end_ns for stage in stages]
    expect("bounds of the stages", [*starts, operation.end_ns], [operation.start_ns, *ends])
    if stages[STAGES.index("apply")].end_ns == stages[STAGES.index("apply")].start_ns:
        fail(f"the member's timestamps are missing in {stages}")
    return operation


def check_no_values(collector: Collector) -> None:
    text = collector.text()
    expect("values in spans", [value for value in (SECRET, encode(SECRET)) if value in text], [])


def check_members(cluster: Cluster, collector: Collector) -> None:
    for member in cluster:
        put(member, f"unsampled-{member.name}", traceparent(secrets.token_hex(16), sampled=False))
        put(member, f"without-context-{member.name}", {})
        trace_id = traced_put(member, "sampled")
        spans = wait_for(f"spans of {member.name}", lambda: collector.trace(trace_id))  # noqa: B023
        calls = children(spans, CALLER_ID)
        expect("children of the caller's span", [call.name for call in calls], ["etcdserverpb.KV/Put"])
        found = check_write(spans, calls[0], "put").attributes
        expected = {"service.name": "etcd", "service.instance.id": member.name, "key": "sampled", "zone": "a,b"}
        expect("attributes", found, expected)
    # A member exports in order, so the spans of its earlier requests would have arrived.
    found_keys = re.findall(r"unsampled-\w+|without-context-\w+", collector.text())
    expect("other requests with spans", found_keys, ["without-context-m2"])
    check_no_values(collector)
    print("ok: the leader and the followers export the stages of sampled writes, over TCP, TLS and a Unix socket")


def check_api_server(cluster: Cluster, collector: Collector) -> None:
    config = cluster.root / "tracing.yaml"
    kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "TracingConfiguration"}
    config.write_text(json.dumps({**kind, "endpoint": collector.address, "samplingRatePerMillion": 0}))
    with ControlPlane(cluster, controllers=False, flags=[f"--tracing-config-file={config}"]) as plane:
        plane.start()
        plane.wait_for("the namespace", lambda: plane.get("/api/v1/namespaces/default"))
        trace_id = secrets.token_hex(16)
        headers = {"Authorization": f"Bearer {plane.token}", "Content-Type": "application/json"}
        body = json.dumps({"metadata": {"name": "traced"}, "stringData": {"password": SECRET}})
        connection = http.client.HTTPSConnection(LOOPBACK, plane.port, context=plane.tls, timeout=60)
        with contextlib.closing(connection):
            connection.request("POST", "/api/v1/namespaces/default/secrets", body, headers | traceparent(trace_id))
            expect("status of the API server", connection.getresponse().status, 201)

        def both_exported() -> list[Span] | None:
            spans = collector.trace(trace_id)
            return spans if children(spans, CALLER_ID) and any(span.name == "txn" for span in spans) else None

        spans = plane.wait_for("spans of the API server and of a member", both_exported, 60)
    by_id = {span.id: span for span in spans}
    path = [next(span for span in spans if span.name == "txn")]
    while path[-1].parent_id != CALLER_ID:
        path.append(by_id.get(path[-1].parent_id) or fail(f"the parent of {path[-1]} is not in the trace"))
    services = [span.attributes["service.name"] for span in path]
    expect("services from the operation up to the caller", services[:3], ["etcd", "etcd", "apiserver"])
    key = check_write(spans, path[1], "txn").attributes["success_first_key"]
    expect("key", key, "/registry/secrets/default/traced")
    check_no_values(collector)
    print(f"ok: kube-apiserver's trace continues: {' > '.join(span.name for span in reversed(path))}")


def check_hung_collector(member: Member, collector: Collector) -> None:
    collector.pause()
    count, paused_at = 0, time.monotonic()
    with ThreadPoolExecutor(32) as pool:
        while not metric(member, QUEUE_FULL):
            if count >= FLOOD_PUTS_MAX:
                if count - DISCARDED_PER_SECOND * (time.monotonic() - paused_at) < HELD_REQUESTS_MAX:
                    retryable("the puts were too slow to fill the export queue")
                fail(f"no span was dropped after {count} puts")
            list(pool.map(lambda number: traced_put(member, f"flood/{number}"), range(count, count + 512)))
            count += 512
    stored = member.call("kv/range", key=encode("flood/"), range_end=encode("flood0"), count_only=True)
    expect("keys written while the collector hung", int(stored["count"]), count)
    wait_for("an export to time out", lambda: metric(member, EXPORT_FAILED))
    exported = metric(member, EXPORTED)
    collector.resume()
    wait_for("the export to resume", lambda: metric(member, EXPORTED) > exported)
    print(f"ok: {count} puts succeed while the collector hangs; dropped spans are counted")


def check_dead_collector(member: Member, collector: Collector, started_at: float) -> None:
    collector.kill()
    failed = metric(member, EXPORT_FAILED)
    traced_put(member, "dead")
    wait_for("an export to fail", lambda: metric(member, EXPORT_FAILED) > failed)
    expect("exit code", member.stop(), 0)
    # At least two exports have failed by now, and the member warns at most every 30 s.
    warnings = member.log.read_text().count("dropped tracing spans")
    if not 1 <= warnings <= 1 + (time.monotonic() - started_at) // 30:
        fail(f"the member logged {warnings} warnings about dropped spans")
    member.start()
    failed = metric(member, EXPORT_FAILED)
    traced_put(member, "dead")
    wait_for("an export to fail after the restart", lambda: metric(member, EXPORT_FAILED) > failed)
    collector.start()
    trace_id = traced_put(member, "alive")
    wait_for("spans at the new collector", lambda: collector.trace(trace_id))
    print("ok: a member serves, stops and starts without a collector, and exports again when there is one")


def check_shutdown(cluster: Cluster, collector: Collector) -> None:
    trace_id = traced_put(cluster[1], "last")
    expect("exit code", cluster[1].stop(), 0)
    wait_for("the last spans of a member", lambda: collector.trace(trace_id), 20)
    collector.pause()
    traced_put(cluster[0], "last")
    expect("exit code", cluster[0].stop(), 0)
    if "timed out exporting the last spans" not in cluster[0].log_tail():
        retryable(f"the export timed out before the member stopped:\n{cluster[0].log_tail()}")
    print("ok: a stopping member exports its last spans, and abandons them if the collector hangs")


def member_spec(name: str, address: str, *flags: str, **files: Path) -> MemberSpec:
    env = {f"OTEL_EXPORTER_OTLP_{option}": str(path) for option, path in files.items()}
    env["OTEL_RESOURCE_ATTRIBUTES"] = "zone=a%2Cb"
    tracing = [f"--distributed-tracing-address={address}", f"--distributed-tracing-instance-id={name}"]
    return MemberSpec(flags=["--election-timeout=5000", "--enable-distributed-tracing", *tracing, *flags], env=env)


def main() -> None:
    make_timeouts_retryable()
    binary = build()
    with tempfile.TemporaryDirectory() as directory, Collector(binary, Path(directory)) as collector:
        files = collector.certificates
        tls = {"CERTIFICATE": files.ca, "CLIENT_CERTIFICATE": files.client_cert, "CLIENT_KEY": files.client_key}
        specs = [
            member_spec("m0", collector.address),
            member_spec("m1", f"unix://{collector.socket}"),
            member_spec("m2", collector.tls_address, "--distributed-tracing-sampling-rate=1000000", **tls),
        ]
        with Cluster(specs) as cluster:
            collector.start()
            started_at = time.monotonic()
            cluster.start()
            check_members(cluster, collector)
            check_api_server(cluster, collector)
            check_hung_collector(cluster[0], collector)
            check_dead_collector(cluster[0], collector, started_at)
            check_shutdown(cluster, collector)


if __name__ == "__main__":
    main()
