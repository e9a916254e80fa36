"""Measures Almadia as the store of a large Kubernetes cluster, and prints Markdown tables.

  soak          three members with mutual TLS, through a backup, leader changes, restarts and a member's replacement:
                latency, gaps, memory and disk
  backup        the same with fewer but larger objects: the duration of a backup, and latency with and without it
  large-member  one member whose data is much larger than its memory budget, and its restart with a warm page cache
  write-cost    three members without TLS at 13,000 puts/s: p99, and the CPU time of each thread, of which all but
                `client` count as serial

The figures of an operation include up to 10 s after its end, and those of a compaction the first fifth of the time
until the next one. The rest is the steady state. Memory and disk count as flat if their peak in the last two compaction
intervals is at most 10 % above their peak in the second and third.

DATA_DIR names a directory on a real disk. A wrong result exits with 1, and a missed goal with 75.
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
