"""Runs generated histories of amplifying writes, and checks memory, restarts, durability and recovery."""

import dataclasses

import pytest

from lib.resources import memory_goal_mib
from tests.fixtures.measurements import Measurement

from .plan import draw_fill, draw_history
from .run import HistoryRun

pytestmark = [pytest.mark.isolated, pytest.mark.retry_timeouts]


def pytest_generate_tests(metafunc):
    draw, count = (draw_fill, 200) if metafunc.function is test_fill else (draw_history, 52)
    options = metafunc.config.option
    seeds = sorted({*range(1, count + 1), *map(int, filter(str.isdigit, options.cases))})
    plans = [dataclasses.replace(plan, budget_mib=options.budget or plan.budget_mib) for plan in map(draw, seeds)]
    metafunc.parametrize("plan", plans, ids=seeds)


def test_history(plan, sandbox, record_property):
    print(plan)
    with HistoryRun(plan, sandbox) as history:
        history.run()
    goal_mib = memory_goal_mib(plan.budget_mib)
    record_property("peak memory", Measurement(history.peak_mib, "MiB", goal_mib))
    assert history.peak_mib <= goal_mib, f"{history.peak_place} took {history.peak_mib} MiB, more than {goal_mib} MiB"


def test_fill(plan, sandbox, record_property):
    """Only fills one member's volume, then deletes and compacts."""
    test_history(plan, sandbox, record_property)
