"""The generated drill of `almadia doctor`. See tests/README.md."""

import collections
import re
from pathlib import Path

from .plan import FAULTS
from .round import Round


def run_round(bed, plan, counts):
    Round(bed, plan, counts).run()
    # Many faults have no repair, so the testbed cannot read its writes back.
    bed.disks.clear()
    for member in bed.cluster:
        member.kill()


def test_almadia(bed, plan, record_property):
    record_property("Almadia", counts := collections.Counter(rounds=1))
    run_round(bed, plan, counts)


def test_etcd(bed, etcd, plan, record_property):
    record_property("etcd", counts := collections.Counter(rounds=1))
    bed.binary = etcd
    run_round(bed, plan, counts)


def test_every_limit_has_a_fault():
    reference = (Path(__file__).parents[2] / "docs/reference/flags.md").read_text()
    limits = set(re.findall(r"(?m)^### `(--max-[\w-]+|--[\w-]+-bytes)`", reference))
    injected = {flag.partition("=")[0] for fault in FAULTS for flag in fault.flags}
    # No request of an application can exceed these.
    assert limits - injected == {"--max-batch-delay", "--max-cluster-version", "--max-learners"}
