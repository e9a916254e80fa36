#!/usr/bin/env python3
"""Floods a real kube-apiserver with ConfigMaps until the members' volumes are nearly full, while Leases are renewed.

ALMADIA names the binary, and ALMADIA_ETCD_BIN the etcd to compare with. Each volume is a tmpfs, which needs root or
unprivileged user namespaces. A failed renewal exits with 1, and a missed deadline with 75.
"""

import collections
import contextlib
import dataclasses
import datetime
import itertools
import math
import os
import random
import secrets
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path[:0] = [str(Path(__file__).resolve().parents[1] / name) for name in ("", "benchmarks")]
from lib.binary import default_to_release

default_to_release()
from harness import Options, Row, main, member_spec
from processes import MemberUsage, almadia

from lib.client import REQUEST_ERRORS
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.member import Member
from lib.outcome import fail, retryable, skip, wait_for

UNSHARE = ["unshare", "--user", "--map-root-user", "--mount"]
FLOOD_PREFIX = "/registry/configmaps/"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CONFIG_MAP_BYTES, FLOOD_CLIENTS = 100_000, 8
# Node heartbeats, and the lock of a controller's leader election.
LEASES = [("kube-node-lease", f"node{number}") for number in range(9)] + [("kube-system", "controller")]
RENEWAL_INTERVAL_SECONDS = 0.5
# A kubelet gives up a renewal after this.
REQUEST_TIMEOUT_SECONDS = 10
FILL_SECONDS_MAX, TOP_GOAL_SECONDS = 300, 5


@dataclasses.dataclass
class Observed:
    renewal_seconds: list[float] = dataclasses.field(default_factory=list)
    renewal_failures: list[str] = dataclasses.field(default_factory=list)
    # The flood's requests by "created", "updated" and "refused".
    flood: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    first_refusal: str = ""
    # The highest share of any volume that was in use.
    fullest: float = 0
    top_seconds: float = math.inf

    def __str__(self) -> str:
        return (
            f"{len(self.renewal_failures)} of {len(self.renewal_seconds):,} renewals failed, the slowest took "
            f"{max(self.renewal_seconds):.2f} s; volume up to {self.fullest:.0%} full; ConfigMaps: "
            + ", ".join(f"{self.flood[name]:,} {name}" for name in ("created", "updated", "refused"))
        )


def config_map_flood(options: Options) -> Iterator[Row]:
    """Lease renewals and `almadia top` beside ConfigMaps that fill the volume."""
    if subprocess.run([*UNSHARE, "mount", "-t", "tmpfs", "tmpfs", "/mnt"]).returncode:
        skip("a tmpfs cannot be mounted in a user namespace")
    volume_mib = options.size(512, 256)
    for name, binary in options.systems().items():
        with small_cluster(binary, volume_mib) as cluster, ControlPlane(cluster) as plane:
            if name != "etcd":
                almadia("quota", "preset", "kubernetes", f"--endpoints={cluster.endpoints}")
            plane.start()
            usage = MemberUsage(cluster)
            seen = observe(cluster, plane, options.size(20, 8), has_top=name != "etcd")
            if name == "etcd":
                exited_count = sum(1 for member in cluster if not member.pid)
                yield Row("The same on etcd", "", f"{seen}; {exited_count} members exited")
                continue
            cluster.check_running()
            yield Row(
                f"kube-apiserver with the preset, flooded with ConfigMaps on volumes of {volume_mib} MiB",
                f"no Lease renewal fails; `top` names the prefix within {TOP_GOAL_SECONDS} s",
                f"{seen}; named after {seen.top_seconds:.1f} s",
                usage.cpu(),
                usage.memory(),
                not seen.renewal_failures and seen.top_seconds <= TOP_GOAL_SECONDS,
            )
            check(seen)


def check(seen: Observed) -> None:
    if seen.renewal_failures:
        is_late = all("timed out" in reason.lower() for reason in seen.renewal_failures)
        (retryable if is_late else fail)(f"a Lease renewal failed: {seen.renewal_failures[0]}")
    if "space" not in seen.first_refusal:
        retryable(f"the flood was first refused for another reason than space: {seen.first_refusal}")
    if seen.top_seconds == math.inf:
        fail(f"`almadia top` never named {FLOOD_PREFIX} as the busiest prefix")


@contextlib.contextmanager
def small_cluster(binary: str, volume_mib: int) -> Iterator[Cluster]:
    with Cluster([member_spec(binary)] * 3) as cluster:
        for member in cluster:
            member.data_dir.mkdir()
            mount = f'mount -t tmpfs -o size={volume_mib}m,mode=700 tmpfs "$0" && exec "$@"'
            member.wrapper += [*UNSHARE, "sh", "-c", mount, str(member.data_dir)]
        cluster.start()
        yield cluster


def used_share(member: Member) -> float:
    with contextlib.suppress(OSError):
        volume = os.statvfs(f"/proc/{member.pid}/root{member.data_dir}")
        return 1 - volume.f_bavail / volume.f_blocks
    return 0


def observe(cluster: Cluster, plane: ControlPlane, full_seconds: int, *, has_top: bool) -> Observed:
    """Creates ConfigMaps until one is refused, and then goes on creating and overwriting them."""
    seen, stop, threads = Observed(), threading.Event(), []

    def spawn(work: Callable[..., None], *arguments: object) -> None:
        threads.append(threading.Thread(target=work, args=(plane, seen, stop, *arguments), daemon=True))
        threads[-1].start()

    try:
        for namespace, name in LEASES:
            spawn(renew, *create_lease(plane, namespace, name))
        time.sleep(1)
        began, full_at = time.monotonic(), math.inf
        for number in range(FLOOD_CLIENTS):
            spawn(flood, number)
        while time.monotonic() < full_at + full_seconds:
            seen.fullest = max(seen.fullest, *map(used_share, cluster))
            if seen.first_refusal:
                full_at = min(full_at, time.monotonic())
            elif time.monotonic() > began + FILL_SECONDS_MAX:
                retryable(f"the flood did not fill the volume within {FILL_SECONDS_MAX} s")
            if has_top and seen.top_seconds == math.inf and is_flood_on_top(cluster):
                seen.top_seconds = time.monotonic() - began
            time.sleep(0.2)
    finally:
        stop.set()
    for thread in threads:
        thread.join()
    return seen


def create_lease(plane: ControlPlane, namespace: str, name: str) -> tuple[str, Any]:
    wait_for(f"the namespace {namespace}", lambda: plane.get(f"/api/v1/namespaces/{namespace}"))
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
    spec = {"holderIdentity": name, "leaseDurationSeconds": 40}
    return f"{path}/{name}", plane.request("POST", path, {"metadata": {"name": name}, "spec": spec})


def renew(plane: ControlPlane, seen: Observed, stop: threading.Event, path: str, lease: Any) -> None:
    while not stop.wait(RENEWAL_INTERVAL_SECONDS):
        began = time.monotonic()
        lease["spec"]["renewTime"] = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        try:
            lease = plane.request("PUT", path, lease, REQUEST_TIMEOUT_SECONDS)
        except REQUEST_ERRORS as error:
            seen.renewal_failures.append(str(error))
        seen.renewal_seconds.append(time.monotonic() - began)


def flood(plane: ControlPlane, seen: Observed, stop: threading.Event, number: int) -> None:
    """Every fourth request overwrites a ConfigMap, and every second one once the store is full."""
    created: list[str] = []
    for count in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
        is_update = created and count % (2 if seen.first_refusal else 4) == 0
        name = random.choice(created) if is_update else f"flood-{number}-{count}"
        body = {"metadata": {"name": name}, "data": {"value": secrets.token_urlsafe(CONFIG_MAP_BYTES * 3 // 4)}}
        try:
            if is_update:
                plane.request("PUT", f"{CONFIG_MAPS}/{name}", body, REQUEST_TIMEOUT_SECONDS)
            else:
                plane.request("POST", CONFIG_MAPS, body, REQUEST_TIMEOUT_SECONDS)
                created.append(name)
            seen.flood["updated" if is_update else "created"] += 1
        except REQUEST_ERRORS as error:
            seen.flood["refused"] += 1
            seen.first_refusal = seen.first_refusal or str(error)
            stop.wait(0.02)


def is_flood_on_top(cluster: Cluster) -> bool:
    """Whether the first row names the flood's prefix, and not only its parent."""
    top = almadia("top", "--once", "--output=json", f"--endpoints={cluster.endpoints}").json()
    return any(row["prefix"].startswith(FLOOD_PREFIX) for row in top["prefixes"][:1])


if __name__ == "__main__":
    main(__doc__, {"config-maps": config_map_flood})
