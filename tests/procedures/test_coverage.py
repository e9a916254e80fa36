"""Requires that the scenarios, which run first, have executed every step of each selected page."""

import pytest

from lib.manual import checked_pages, read_steps
from tests.fixtures.exit_codes import REPORTS


def pytest_generate_tests(metafunc):
    metafunc.parametrize("page", ["install", *(page.stem for page in checked_pages(metafunc.config.option.docs))])


@pytest.mark.alone
def test_all_steps_ran(page, options):
    reports = [report for report in REPORTS if "procedures/" in report.nodeid and report.when != "collect"]
    if not all(report.passed for report in reports):
        pytest.skip("the check for unused steps, because a scenario did not pass")
    executed = {name for report in reports for _, name in report.user_properties}
    for name, step in read_steps(options.docs).items():
        assert name in executed or not name.startswith(f"{page}:"), f"no scenario runs {name} ({step.location})"
