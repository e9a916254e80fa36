"""Measures `kube deleted` on an archive of node heartbeats and short-lived Deployments, all within the listed hour."""

import asyncio
import random
import time
import urllib.parse
from collections.abc import Iterator

from follower import Follower
from harness import Options, Row, note, running
from processes import almadia

from lib.bucket import Bucket
from lib.client import encode
from lib.grpc_client import message
from lib.outcome import fail

GOAL_SECONDS, GOAL_MIB = 10, 256
NODES, PODS, POD_VERSIONS, HEARTBEATS = 5000, 3, 4, 81
# The revisions of one Deployment's life: its objects are written and deleted, and nodes renew their Leases meanwhile.
LIFE_REVISIONS = 2 * 2 + PODS * (POD_VERSIONS + 1) + HEARTBEATS
CONNECTIONS = 400
OBJECT_BYTES, LEASE_BYTES = 2000, 450
FILLER = " ".join(random.Random(1).choices([f"field-{number}" for number in range(60)], k=OBJECT_BYTES)).encode()


def kube_deleted(options: Options) -> Iterator[Row]:
    """`kube deleted --since 1h` with an archive of 5 million revisions."""
    lives = range(options.size(5_000_000, 4000) // LIFE_REVISIONS)
    wave, began = options.size(2000, 40), time.monotonic()
    with running(1) as cluster, Bucket(cluster[0].root) as store:
        member = cluster[0]
        with Follower(cluster, store) as follower:
            follower.wait_until_archived(member.revision())
            for first in lives[::wave]:
                asyncio.run(write(member.url, lives[first : first + wave]))
                follower.wait_until_archived(revision := member.revision())
                member.call("kv/compaction", revision=revision)
        member.kill()
        note(f"kube-deleted: wrote up to revision {revision:,} in {time.monotonic() - began:.0f} s")
        cost = almadia("kube", "deleted", "--since=1h", f"--from={store.location}", env=store.env)
        stored_mib = store.stored_mib()
    listed = [line.split()[-1] for line in cost.output.splitlines()[1:]]
    groups = [listed[first : first + PODS + 2] for first in range(0, len(listed), PODS + 2)]
    if sorted(groups) != sorted([f"{kind.lower()}/{name}" for kind, name in family(life)] for life in lives):
        fail(f"the list does not have each Deployment followed by its dependents:\n{cost.output[:2000]}")
    title = f"Archive of {revision:,} revisions, {stored_mib:,.0f} MiB: kube deleted ({len(listed):,} objects)"
    yield cost.row(title, GOAL_SECONDS, GOAL_MIB)


def family(life: int) -> list[tuple[str, str]]:
    owners = [("Deployment", f"web-{life}"), ("ReplicaSet", f"web-{life}-r")]
    return owners + [("Pod", f"web-{life}-r-{number}") for number in range(PODS)]


async def write(url: str, lives: range) -> None:
    """Pipelines the requests of each connection, because Python could not handle the responses one by one in time."""
    address = urllib.parse.urlsplit(url)
    nodes = range(min(NODES, len(lives) * HEARTBEATS))
    heartbeats = [put("Lease", "kube-node-lease", f"node-{node}", LEASE_BYTES) for node in nodes]

    def batch(own: range) -> list[bytes]:
        objects = [(kind, f"team-{life % 100}", name) for life in own for kind, name in family(life)]
        requests = [put(*one, OBJECT_BYTES) for one in objects for _ in range(POD_VERSIONS if one[0] == "Pod" else 1)]
        requests += random.Random(own.start).choices(heartbeats, k=HEARTBEATS * len(own))
        # By kind, so that the order of the deletions is not that of their groups.
        objects.sort(key=lambda one: ["Deployment", "ReplicaSet", "Pod"].index(one[0]))
        requests += [request("deleterange", f'{{"key":"{key(*one)}"}}') for one in objects]
        return requests

    async def send(requests: list[bytes]) -> None:
        requests[-1] = requests[-1].replace(b"\r\n", b"\r\nConnection: close\r\n", 1)
        reader, writer = await asyncio.open_connection(address.hostname, address.port)
        writer.write(b"".join(requests))
        responses = await reader.read()
        writer.close()
        if responses.count(b"HTTP/1.1 200 ") != len(requests):
            fail(f"not all writes succeeded: {responses[-500:]!r}")

    # Before the first connection is opened, because the member closes a connection that stays silent.
    batches = [batch(lives[first::CONNECTIONS]) for first in range(min(CONNECTIONS, len(lives)))]
    await asyncio.gather(*map(send, batches))


def put(kind: str, namespace: str, name: str, size: int) -> bytes:
    """The UID of an object is its padded name, and its owner's name is its own without the last part."""
    uid, owner = (text.encode().rjust(36, b"0") for text in (name, name.rpartition("-")[0]))
    content = message((1, b"content"), (2, f"{time.time_ns()} ".encode() + FILLER[: size - 200]))
    metadata = message((1, name.encode()), (3, namespace.encode()), (5, uid), (12, content), (13, message((4, owner))))
    value = stored_object(kind, message((1, metadata)))
    return request("put", f'{{"key":"{key(kind, namespace, name)}","value":"{encode(value)}"}}')


def key(kind: str, namespace: str, name: str) -> str:
    return encode(f"/registry/{kind.lower()}s/{namespace}/{name}")


def stored_object(kind: str, body: bytes) -> bytes:
    groups = {"Lease": b"coordination.k8s.io/", "ClusterRole": b"rbac.authorization.k8s.io/"}
    version = groups.get(kind, b"apps/" if kind in ("Deployment", "ReplicaSet") else b"") + b"v1"
    return b"k8s\0" + message((1, message((1, version), (2, kind.encode()))), (2, body))


def request(call: str, body: str) -> bytes:
    return f"POST /v3/kv/{call} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
