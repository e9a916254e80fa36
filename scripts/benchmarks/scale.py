"""Measures Almadia as the store of a large Kubernetes cluster, and prints Markdown tables.

  soak          three members with TLS, through a backup, leader changes, restarts and a member's replacement
  backup        the same cluster, with only the backup
  large-member  one member whose data is much larger than its memory budget, and its restart
  write-cost    the latency of puts at a fixed rate, and the CPU time of each thread

DATA_DIR names a directory on a real disk. A wrong result exits with 1, and a missed goal with 75.
docs/guides/bench.md explains the measurements.
"""

from harness import note
from scale_options import parse_options
from scale_report import report
from scale_run import SCHEDULES, under_load
from write_cost import write_cost

from lib.outcome import make_timeouts_retryable, retryable

BENCHMARKS = dict.fromkeys(SCHEDULES, under_load) | {"write-cost": write_cost}


def main() -> None:
    make_timeouts_retryable()
    missed = []
    for options in parse_options(__doc__):
        note(f"{options.name}: results are in {options.out}")
        rows = report(options.out) if options.report_only else BENCHMARKS[options.name](options)
        missed += [row.measurement for row in rows if row.is_met is False and not options.short]
    if missed:
        retryable("missed the goal of: " + "; ".join(missed))
