"""Checks that no connection limit acts on the bursts of etcd's Go client. See docs/reference/connection-limits.md.

Needs Go. The default size needs a release build in ALMADIA, and about 8 GiB of memory.
"""

import re
import subprocess
import time

import pytest

from lib.outcome import RETRYABLE, fail, retryable
from lib.tools import SCRIPTS, go_program

pytestmark = pytest.mark.retry_timeouts

SCENARIOS = ["watches", "watch-streams", "keep-alive-once", "requests", "large-messages", "leases", "connections"]
ACTIONS = re.compile(r"^almadia_client_(?:limit_actions|handshakes_aborted)_total\S+ [1-9].*", re.MULTILINE)
SCENARIO_TIMEOUT_SECONDS = 600


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_burst(scenario, start_cluster, options):
    assert options.size >= 1000 and options.ttls >= 2
    client = go_program("bursts", SCRIPTS / "etcd/bursts")
    cluster = start_cluster(tls="server" if scenario == "connections" else "none")
    follower = cluster.follower()
    flags = [f"-endpoint={follower.url}", f"-size={options.size}", f"-ttl={options.ttl}", f"-ttls={options.ttls}"]
    flags += [f"-ca={cluster.certificates.ca}"] if cluster.certificates else []
    with subprocess.Popen([client, *flags, scenario], stdout=subprocess.PIPE, text=True) as process:
        try:
            if scenario == "leases" and process.stdout and process.stdout.readline():
                time.sleep(options.ttl / 2)
                replace_leader(cluster, follower)
            output, _ = process.communicate(timeout=SCENARIO_TIMEOUT_SECONDS + options.ttl * options.ttls)
        finally:
            process.kill()
    assert not ACTIONS.findall(follower.page("/metrics", 60))
    if process.returncode:
        (retryable if process.returncode == RETRYABLE else fail)(f"{scenario}\n{follower.log_tail()}")
    print(output, end="", flush=True)


def replace_leader(cluster, follower):
    """Kills the leader, and ensures that `follower` remains one."""

    def other_leader():
        while (leader := cluster.leader()) is follower:
            target = cluster.follower().call("maintenance/status")["header"]["member_id"]
            follower.call("maintenance/transfer-leadership", targetID=target)
        return leader

    other_leader().kill()
    other_leader()
