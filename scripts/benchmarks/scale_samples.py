"""Samples the resources of members, and writes and reads files with one JSON record per line."""

import collections
import contextlib
import json
import os
import threading
import time
from pathlib import Path
from typing import Any

from processes import cpu_seconds, process_field, thread_cpu_seconds

from lib.client import REQUEST_ERRORS
from lib.cluster import Cluster
from lib.member import Member

Record = dict[str, Any]

# What a call or a read of /proc raises while the member is down, starting or exiting.
UNAVAILABLE = (*REQUEST_ERRORS, ValueError, LookupError)
CALL_TIMEOUT_SECONDS = 3
# These explain a high latency, so they keep their labels.
LABELLED_METRICS = ("almadia_write_stage_seconds", "almadia_background_seconds")


class Journal:
    """Appends each record to a file at once, so that a run that is killed keeps its samples."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()

    def add(self, kind: str, /, **fields: object) -> None:
        with self._lock, self._path.open("a") as file:
            file.write(json.dumps({"type": kind, "unix_seconds": time.time()} | fields, default=str) + "\n")


def read_records(*paths: Path) -> dict[str, list[Record]]:
    """Returns the records by type. A missing file and an incomplete line are skipped."""
    records = collections.defaultdict(list)
    for path in filter(Path.exists, paths):
        for line in path.read_text(errors="replace").splitlines():
            with contextlib.suppress(ValueError):
                record = json.loads(line)
                records[record["type"]].append(record)
    return records


def sample_all(cluster: Cluster, generator_pid: int, journal: Journal) -> None:
    for member in cluster:
        with contextlib.suppress(*UNAVAILABLE, AttributeError):  # Another thread may clear `member.process`.
            journal.add("sample", name=member.name, **_process_sample(member.pid), **_member_sample(member))
    for name, pid in {"generator": generator_pid, "script": os.getpid()}.items():
        with contextlib.suppress(*UNAVAILABLE):
            journal.add("sample", name=name, **_process_sample(pid))


def _process_sample(pid: int | None) -> Record:
    return {
        "unix_seconds": time.time(),
        "pid": pid,
        "rss_bytes": process_field(pid, "status", "VmRSS") << 10,
        "rss_peak_bytes": process_field(pid, "status", "VmHWM") << 10,
        "cpu_seconds": cpu_seconds(pid),
        "thread_cpu_seconds": thread_cpu_seconds(pid),
    }


def _member_sample(member: Member) -> Record:
    sample: Record = {"disk_bytes": _directory_bytes(member.data_dir)}
    with contextlib.suppress(OSError):
        sample["written_bytes"] = process_field(member.pid, "io", "write_bytes")
        sample["read_bytes"] = process_field(member.pid, "io", "read_bytes")
    with contextlib.suppress(*UNAVAILABLE):
        status = member.call("maintenance/status", CALL_TIMEOUT_SECONDS)
        sample |= {"term": int(status["raftTerm"]), "is_leader": status.get("leader") == status["header"]["member_id"]}
        metrics = _metrics(member)
        sample["peer_sent_bytes"] = metrics["etcd_network_peer_sent_bytes_total"]
        sample["client_sent_bytes"] = metrics["etcd_network_client_grpc_sent_bytes_total"]
        sample["metrics"] = {name: value for name, value in metrics.items() if name.startswith("almadia_") and value}
    return sample


def _metrics(member: Member) -> dict[str, float]:
    """Returns each metric as the sum over its labels, without the buckets of histograms."""
    sums: dict[str, float] = collections.defaultdict(float)
    for line in member.page("/metrics", CALL_TIMEOUT_SECONDS).splitlines():
        if line and not line.startswith("#") and "_bucket{" not in line:
            series, _, value = line.rpartition(" ")
            sums[series if series.startswith(LABELLED_METRICS) else series.partition("{")[0]] += float(value)
    return sums


def _directory_bytes(directory: Path) -> int:
    # By inode, because a backup or a snapshot gives every segment a second name.
    sizes: dict[int, int] = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(os.path.join(parent, name))
                sizes[status.st_ino] = status.st_blocks * 512
    return sum(sizes.values())
