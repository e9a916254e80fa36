"""Prints the selected histories for --plan."""

import pytest


def pytest_report_collectionfinish(config: pytest.Config, items: list[pytest.Function]) -> list[str]:
    return [str(item.callspec.params["plan"]) for item in items if config.option.plan]
