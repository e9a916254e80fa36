"""Gives each scenario its lab, and records which steps of the manual it ran."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from lib.binary import require_binary
from lib.manual import read_steps
from lib.resources import mount_tmpfs
from lib.tools import install

from .lab import Lab


def install_programs() -> None:
    install("need_packages ip=iproute2 age-keygen=age")
    install("unshare --map-root-user --net env PATH=$PATH:/usr/sbin ip link add switch type bridge")
    install("find_minio")


def pytest_itemcollected(item: pytest.Function) -> None:
    if "lab" in item.fixturenames:
        item.add_marker(pytest.mark.isolated(prepare=install_programs))
        item.add_marker(pytest.mark.retry_timeouts)


@pytest.fixture
def lab(request: pytest.FixtureRequest, sandbox: Path, almadia: str) -> Iterator[Lab]:
    steps, old_binary = read_steps(request.config.option.docs), require_binary(request.config.option.old or almadia)
    # In memory, because a member reports itself as unhealthy while other programs stall its disk.
    os.chdir(mount_tmpfs(sandbox, 4096))
    yield (lab := Lab(steps, almadia, old_binary))
    for machine in lab.machines:
        request.node.user_properties += [("step", name) for name in machine.executed_steps]
        if machine.log.exists():
            print(f"--- end of the log on {machine.name}", *machine.log.read_text().splitlines()[-15:], sep="\n")
