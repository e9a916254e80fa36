#!/usr/bin/env python3
"""Checks that no connection limit acts on the bursts of etcd's Go client. See docs/reference/connection-limits.md.

Needs Go. The default size needs a release build in ALMADIA, and about 8 GiB of memory.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(SCRIPTS))

from lib.cluster import Cluster
from lib.member import Member
from lib.outcome import RETRYABLE, fail, make_timeouts_retryable, retryable, skip

SCENARIOS = ["watches", "watch-streams", "keep-alive-once", "requests", "large-messages", "leases", "connections"]
ACTIONS = re.compile(r"^almadia_client_(?:limit_actions|handshakes_aborted)_total\S+ [1-9].*", re.MULTILINE)
SCENARIO_TIMEOUT_SECONDS = 600


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=100_000, help="number of leases or watches; scales the other loads")
    parser.add_argument("--ttl", type=int, default=20, help="TTL of the leases in seconds")
    parser.add_argument("--ttls", type=int, default=5, help="number of TTLs for which the leases are kept alive")
    parser.add_argument("scenarios", nargs="*", default=SCENARIOS, help=", ".join(SCENARIOS))
    options = parser.parse_args()
    if options.size < 1000 or options.ttls < 2 or set(options.scenarios) - set(SCENARIOS):
        parser.error("--size must be at least 1000, --ttls at least 2, and each scenario one that --help lists")
    if not shutil.which("go"):
        skip("Go is not installed")
    make_timeouts_retryable()
    with tempfile.TemporaryDirectory() as directory:
        client = f"{directory}/bursts"
        subprocess.run(["go", "build", "-trimpath", "-o", client, "./bursts"], cwd=SCRIPTS / "etcd", check=True)
        for scenario in options.scenarios:
            with Cluster(3, tls="server" if scenario == "connections" else "none") as cluster:
                cluster.start()
                run(cluster, client, scenario, options)


def run(cluster: Cluster, client: str, scenario: str, options: argparse.Namespace) -> None:
    leader = cluster.leader()
    follower = next(member for member in cluster if member is not leader)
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
    cluster.check_running()
    with follower.http.open(f"{follower.url}/metrics", timeout=60) as page:
        if actions := ACTIONS.findall(page.read().decode()):
            fail(f"{scenario}: limits have acted: {actions}")
    if process.returncode:
        (retryable if process.returncode == RETRYABLE else fail)(f"{scenario}\n{follower.log_tail()}")
    print(output, end="", flush=True)


def replace_leader(cluster: Cluster, follower: Member) -> None:
    """Kills the leader, and ensures that `follower` remains one."""

    def other_leader() -> Member:
        while (leader := cluster.leader()) is follower:
            other = next(member for member in cluster.responsive() if member is not follower)
            target = other.call("maintenance/status")["header"]["member_id"]
            follower.call("maintenance/transfer-leadership", targetID=target)
        return leader

    other_leader().kill()
    other_leader()


if __name__ == "__main__":
    main()
