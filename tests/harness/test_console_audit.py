"""A timeout in the console's drill is retried only if the cluster has every acknowledged write."""

import subprocess
import sys

import pytest

DRILL = """
import sys
from cluster import Cluster, text, timed_out
cluster = Cluster(*sys.argv[1:3], members=1)
member = cluster.members["almadia-0"]
steps = {
    "put": lambda: cluster.put(member.name, "key", "value"),
    "delete": lambda: cluster.post(member.name, "kv/deleterange", key=text("key")),
    "lose": lambda: member.call("kv/deleterange", key=text("key")),
    "auth": lambda: cluster.enable_auth(member.name, "secret"),
}
try:
    cluster.members.start()
    for step in sys.argv[3:]:
        steps[step]()
    timed_out("late")
finally:
    cluster.members.close()
"""
CASES = {"put put delete put auth": False, "put lose": True, "put lose put": True, "put lose auth": True}


@pytest.mark.parametrize(("steps", "is_lost"), CASES.items())
def test_timeout(steps, is_lost, almadia, tmp_path, pytestconfig):
    command = [sys.executable, "-B", "-c", DRILL, almadia, tmp_path, *steps.split()]
    done = subprocess.run(command, cwd=pytestconfig.rootpath / "scripts/console", capture_output=True, text=True)
    assert (done.returncode, "write is lost" in done.stderr) == (1 if is_lost else 75, is_lost), done.stderr
