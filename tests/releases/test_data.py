"""Checks that the data directories, backups, archives and bundles of earlier releases open whole."""

import json
import re

import pytest

from lib.cluster import Cluster
from lib.member import Member, bootstrap
from lib.outcome import wait_for
from lib.process import run
from lib.resources import shifted_clock
from lib.tools import install
from lib.witness import witness_state

from .commands import ROOT_PASSWORD, Commands
from .stored import RELEASES, require_keys, start_stored, unpack

pytestmark = [pytest.mark.isolated, pytest.mark.retry_timeouts]


@pytest.mark.parametrize("name", RELEASES)
def test_cluster_and_backup(name, almadia, sandbox, stack):
    release = RELEASES[name]
    cli = Commands(start_stored(almadia, name, sandbox, stack))
    release.verify(cli, sandbox, False)
    cli.require_output("user list", "ana", "root")
    if release.archive:
        cli.require_history((sandbox / "expected/history").read_text(), f"--from={sandbox / release.archive}")
    if release.cluster_version < 3:
        cli.require_output("role get reader", "key/")
        reader = Commands(cli.members, user="ana:anapw")
        reader.once("get", "key/1")
        with pytest.raises(OSError):
            reader.once("put", "key/1", "x")
        cli.require_provenance("key/7")
    (restored,) = stack.enter_context(Cluster(1))
    run(almadia, *release.restore, *restored.identity(), cwd=sandbox)
    restored.start(ROOT_PASSWORD)
    release.verify(Commands([restored]), sandbox, True)


@pytest.mark.isolated(prepare=lambda: install("need_packages faketime=faketime"))
def test_a597d03(almadia, sandbox, stack):
    """A pair that was killed while only `a` had the last write, its witness, an archive of etcd, and a bundle."""
    unpack("a597d03", sandbox)
    expected = {file.name: file.read_text() for file in (sandbox / "expected").iterdir()}
    # The retained history expires after 30 days, so the members run on the day after it was written.
    clock = shifted_clock("@2027-01-03 00:00:00")

    def member(name, port, *flags):
        stored = stack.enter_context(Member(almadia, "server", *flags, name=name, ports=(port, port + 1), env=clock))
        stored.data_dir, stored.log = sandbox / "data" / name, sandbox / f"{name}.log"
        stack.callback(stored.report_exit)
        return stored

    member("witness", 28220).start()
    a, b = (member(name, port, "--witness=etcd://127.0.0.1:28220/site") for name, port in [("a", 28200), ("b", 28210)])
    bootstrap([a, b])
    b.spawn()
    wait_for("the stale member to wait", lambda: witness_state(b) == "waiting" or b.try_call("kv/range", 1, key="AA=="))
    with pytest.raises(OSError):
        b.get("/app/alone", timeout=5)
    a.start()
    wait_for("a protected pair", lambda: witness_state(b) == "protected")
    found, wanted = Commands([b], user=None).read_all("/app/"), json.loads(expected["now"])
    require_keys(found, wanted)
    assert len(found) == len(wanted)
    cli = Commands([a], user=None)
    cli.require_history(expected["history"], f"--to-revision={int(expected['revision'])}")
    b.put("/app/new", "value")
    cli.require_history(expected["etcd-history"], f"--from={sandbox}/etcd-archive")
    findings = run(almadia, "doctor", "--from", sandbox / "bundle", code=None).stdout
    assert re.search("degraded|one copy|sole voter", findings, re.IGNORECASE)
