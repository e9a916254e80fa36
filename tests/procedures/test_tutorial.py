"""Follows docs/tutorial.md, and checks every line of output that the page shows."""

import re

from lib.manual import Step
from lib.outcome import fail

from .lab import find
from .machine import Machine, stop


def test_first_steps(lab):
    machine = lab.admin
    machine.start(lab["tutorial:start"])
    lab.wait_for_log(machine, "ready to serve client requests")
    # Changes have an author only from then on. Unlike a reader, this script could write earlier.
    lab.wait_for_log(machine, "the cluster version is raised")
    for name in ("put", "change"):
        run_and_compare(machine, lab[f"tutorial:{name}"])
    # The watch names its first revision, so it prints the same whether it starts before or after the change.
    find(r"^4\s+PUT\s+/app/color\s+blue$", run_and_compare(machine, lab["tutorial:watch"]))
    for name in ("delete", "history", "plan", "undo", "backup"):
        run_and_compare(machine, lab[f"tutorial:{name}"])

    stop(machine)
    run_and_compare(machine, lab["tutorial:restore"])
    machine.start(lab["tutorial:start"])
    lab.wait_for_log(machine, "ready to serve client requests")
    run_and_compare(machine, lab["tutorial:read-restored"])
    stop(machine)


def run_and_compare(machine: Machine, step: Step) -> str:
    """Returns the output, which must contain the page's lines in order. Ignores spacing; `...` matches any text."""
    output = machine.run(step)
    remaining = (" ".join(line.split()) for line in output.splitlines())
    for shown in step.output:
        pattern = ".*".join(map(re.escape, " ".join(shown.split()).split("...")))
        if shown != "..." and not any(re.fullmatch(pattern, line) for line in remaining):
            fail(f"{step.location}: step {step.name} did not print `{shown}`")
    return output
