#!/usr/bin/env python3
"""Runs a suite of benchmarks: scripts/bench.py SUITE [ARGUMENT...]. Each suite has its own --help.

  figures       one build beside etcd; writes the tables and plots of docs/benchmarks.md
  versus-etcd   any workload of `almadia bench` beside etcd
  tls           any workload of `almadia bench` with and without TLS
  latency       puts at fixed rates, and beside background work
  delays        round trips and latency between zones and between regions, with emulated links and disks
  fairness      overload, quotas and `almadia du`
  undo          continuous backup, restore to a point, history and undo
  beside-etcd   what each command costs an etcd with a long history, and its other clients
  growth        the cost of restarts, deletions and other events with ten times the watchers, leases, users, ...
  scale         the store of a large Kubernetes cluster, through backups and failures
  size          memory, files and start of one member; finds etcd in the directory ETCD_BIN
  small-device  idle CPU time, idle memory and daily writes

ALMADIA names the binary (default: target/release/almadia), ALMADIA_ETCD_BIN the etcd to compare with, and DATA_DIR a
directory on a real disk with 10 GiB free. A wrong result exits with 1, and a missed goal with 75.
"""

import sys
from collections.abc import Callable
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent / "benchmarks"))
from lib.binary import default_to_release

default_to_release()
import beside_etcd
import costs
import delays
import figures
import growth
import harness
import latency
import scale
import size
import small_device
import versus
from deletion import deletion
from disk_usage import disk_usage
from full_day import full_day
from kube_deleted import kube_deleted
from large_archive import large_archive
from large_snapshot import large_snapshot
from lost_disks import lost_disks
from pair import pair
from put_cost import put_cost
from restore_points import restore_points
from retained_history import retained_history
from tenants import tenants
from write_flood import write_flood


def table(description: str, *benchmarks: harness.Benchmark, **renamed: harness.Benchmark) -> Callable[[], None]:
    """Returns a suite that prints one table. The command line selects benchmarks by the names of their functions."""
    by_name = {benchmark.__name__.replace("_", "-"): benchmark for benchmark in benchmarks}
    return lambda: harness.main(f"{description}\n`bench.py --help` lists the common variables.", by_name | renamed)


SUITES: dict[str, Callable[[], None]] = {
    "figures": figures.main,
    "versus-etcd": versus.etcd,
    "tls": versus.tls,
    "latency": table(
        "Measures the latency of puts. ALMADIA_ETCDCTL_BIN names the etcdctl that takes snapshots.\n"
        "With PLOT_DIR, gnuplot draws latency against rate into that directory.",
        latency.three_members, latency.one_member, latency.closed_loop, latency.background, deletion, tenants, pair,
        put_cost,
    ),
    "delays": delays.main,
    "fairness": table(
        "Measures fairness under overload, quotas and `almadia du`. kubernetes/flood.py floods a real API server.",
        write_flood, tenants, costs.idle_cost, costs.quota_cost, du=disk_usage,
    ),
    "undo": table(
        "Measures continuous backup, restore to a point, history and undo against a real MinIO.",
        lost_disks, restore_points, large_archive, kube_deleted, costs.author_cost, costs.follower_cost,
        large_snapshot, retained_history, full_day,
    ),
    "beside-etcd": beside_etcd.main,
    "growth": growth.main,
    "scale": scale.main,
    "size": size.main,
    "small-device": table(
        "Measures idle CPU, idle memory, and daily writes at 3 puts/s, as the mean per member with default settings.\n"
        "Writes are those of the whole block device, so nothing else may use it; a day is extrapolated from 30 s.",
        small_device.one_member, small_device.three_members,
    ),
}


def main(suite: str) -> None:
    if suite in ("--help", "-h"):
        print(__doc__)
        return
    if suite not in SUITES:
        sys.exit(f"bench.py: the first argument must be a suite: {', '.join(SUITES)}")
    # For usage and error messages.
    sys.argv[0] = f"bench.py {suite}"
    try:
        SUITES[suite]()
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    # A link such as bench-undo.py selects the suite by its name.
    main(Path(sys.argv[0]).stem.partition("-")[2] or (sys.argv.pop(1) if sys.argv[1:] else ""))
