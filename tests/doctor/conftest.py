"""Generates the rounds of the drill, adds up their counts, and fails a run that has shown too little."""

import collections

import pytest

from .plan import draw

ROUNDS = {"almadia": 200, "etcd": 50}
# A run needs one of each for this many rounds.
REQUIRED = {
    "rounds in which clients suffered": 3,
    "stops allowed and carried out": 3,
    "stops refused": 5,
    "commands of advice run": 15,
}
# Fewer rounds are a replay.
ROUNDS_MIN = 8
COUNTS: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "plan" in metafunc.fixturenames:
        options, system = metafunc.config.option, "etcd" if "etcd" in metafunc.fixturenames else "almadia"
        seeds = range(options.seed, options.seed + (options.rounds or ROUNDS[system]))
        metafunc.parametrize("plan", [draw(seed, system) for seed in seeds], ids=str)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    for name, counts in report.user_properties:
        if report.when == "call" and isinstance(counts, collections.Counter):
            COUNTS[name].update(counts)


def shortfalls() -> list[str]:
    return [
        f"FAILED: too few {name} on {system}"
        for system, counts in COUNTS.items()
        for name, rounds in REQUIRED.items()
        if counts["rounds"] >= ROUNDS_MIN and counts[name] * rounds < counts["rounds"]
    ]


def pytest_sessionfinish(session: pytest.Session) -> None:
    if shortfalls():
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for system, counts in COUNTS.items():
        terminalreporter.line(f"{system}: " + ", ".join(f"{count} {name}" for name, count in counts.items()))
    for line in shortfalls():
        terminalreporter.line(line)
