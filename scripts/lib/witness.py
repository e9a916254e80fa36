"""Reads the witness state of members from their metrics."""

import contextlib
import re
import time

from .client import REQUEST_ERRORS
from .cluster import Cluster
from .member import Member
from .outcome import wait_for


def state_in(metrics: str) -> str | None:
    match = re.search(r'^almadia_witness_state\{state="(\w+)"\} 1$', metrics, re.MULTILINE)
    return match[1] if match else None


def witness_state(member: Member) -> str | None:
    """Returns None if the member has no witness, or does not respond."""
    # Callers poll, and constant scrapes would load the members that they measure.
    time.sleep(0.2)
    with contextlib.suppress(*REQUEST_ERRORS):
        return state_in(member.page("/metrics", 5))
    return None


def all_report(cluster: Cluster, state: str) -> bool:
    cluster.check_running()
    return all(witness_state(member) == state for member in cluster)


def wait_until_protected(cluster: Cluster) -> None:
    wait_for("a protected pair", lambda: all_report(cluster, "protected"))
