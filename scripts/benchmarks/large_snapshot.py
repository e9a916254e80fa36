"""Measures `kube get` on a large snapshot file of each format, while no server runs."""

import os
import random
from collections.abc import Iterator

from harness import QUOTA_FLAG, Options, Row, running
from kube_deleted import stored_object
from processes import almadia

from lib.client import encode
from lib.grpc_client import message
from lib.outcome import fail

GOAL_SECONDS, GOAL_MIB = 10, 256
# Two objects fill a page of etcd's format, and their random content keeps Almadia's from being much smaller.
CONTENT_BYTES, OBJECT_BYTES, BATCH = 1850, 1900, 100


def large_snapshot(options: Options) -> Iterator[Row]:
    """`kube get` of one Secret from a snapshot of 2 GB."""
    count = options.size(2_000_000_000, 10_000_000) // OBJECT_BYTES
    for system, binary in options.systems().items():
        with running(1, binary, [QUOTA_FLAG]) as cluster:
            member = cluster[0]
            for written in range(0, count, BATCH):
                member.put_all({f"/registry/secrets/shop/s{at}": secret(at) for at in range(written, written + BATCH)})
                # etcd fills its pages less.
                if system == "etcd" and int(member.call("maintenance/status")["dbSize"]) >= count * OBJECT_BYTES:
                    break
            formats = ["etcd"] if system == "etcd" else ["almadia", "etcd"]
            for name in formats:
                flags = [f"--format={name}", f"--endpoints={member.url}", "--timeout=5m"]
                almadia("snapshot", "save", member.root / name, *flags)
            member.kill()
            os.sync()
            for name in formats:
                file, wanted = member.root / name, written // 2
                for cache in ("not cached", "cached"):
                    if cache == "not cached":
                        with file.open("rb") as opened:
                            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                    cost = almadia("kube", "get", f"secret/s{wanted}", "-n", "shop", f"--from={file}", "-o", "json")
                    if encode(content(wanted)) not in cost.output:
                        fail(f"the Secret has other content: {cost.output[:500]}")
                    title = f"Snapshot of {system}, format {name}, {file.stat().st_size / 1e6:,.0f} MB, {cache}"
                    yield cost.row(f"{title}: kube get", GOAL_SECONDS, GOAL_MIB)


def content(number: int) -> bytes:
    return random.Random(number).randbytes(CONTENT_BYTES)


def secret(number: int) -> bytes:
    metadata, data = message((1, b"s%d" % number), (3, b"shop")), message((1, b"data"), (2, content(number)))
    return stored_object("Secret", message((1, metadata), (2, data)))
