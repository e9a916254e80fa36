"""Upgrades a cluster of the release --old one member at a time, and rolls one back. Select that release's case.

The cluster version rises only when nothing holds it back, and a release that lacks it is refused from then on.
"""

import contextlib
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.binary import require_binary
from lib.cluster import Cluster
from lib.member import ALMADIA, Member, initial_cluster
from lib.outcome import fail, wait_for
from lib.witness import wait_until_protected

from .commands import LATEST_VERSION, ROOT_PASSWORD, Commands
from .stored import RELEASES, start_stored

pytestmark = [pytest.mark.isolated, pytest.mark.retry_timeouts]


@pytest.fixture
def old(options):
    return require_binary(options.old or pytest.skip("--old is not given; scripts/releases/build.sh makes a binary"))


def restart(member, binary, version_max=None):
    member.stop()
    Cluster.set_binary(member, binary)
    member.env = {"ALMADIA_MAX_CLUSTER_VERSION": str(version_max)} if version_max else {}
    member.spawn()


def values(member, prefix):
    return {key.decode(): pair["value"].decode() for key, pair in Commands([member]).read_all(prefix).items()}


def require_newcomer_is_refused(cli, old):
    """An added member of the earlier release learns why it cannot join, and gets no vote until it is upgraded."""
    with Member(old, "server", "--initial-cluster-state=existing", name="added") as added:
        added.cluster, added.log = initial_cluster([*cli.members, added]), cli.members[0].log.with_stem("added")
        cli("member", "add", added.name, "--peer-urls", added.peer)
        added.spawn()
        wait_for("the refusal in the log", lambda: "peer protocol" in added.log_tail(), on_timeout=fail)
        assert cli.json("status")["cluster"]["voters"] == 3
        restart(added, ALMADIA)
        wait_for("the upgraded member to vote", lambda: cli.json("status")["cluster"]["voters"] == 4, on_timeout=fail)


@pytest.mark.parametrize("name", ["060cd3b", "c171415"])
def test_from_version_2(name, old, almadia, sandbox, stack):
    """In each state of the upgrade each member leads once, and both clients write through every member."""
    members = start_stored(old, name, sandbox, stack)
    cli, written = Commands(members), {}

    def write_and_read(state):
        for member in members:
            for client in (old, almadia):
                key = f"together/{len(written)}"
                Commands([member], client)("put", key, state)
                written[key] = state
        for member in members:
            assert values(member, "together/") == written, f"{state}: {member.name} has lost an acknowledged write"

    write_and_read("all of the old release")
    for number, binary, version_max, state, reason in [
        (0, almadia, None, "one new member", "runs an earlier release"),
        (1, almadia, None, "two new members", "m2 runs an earlier release"),
        (2, almadia, 2, "all new", "m2 has --max-cluster-version 2"),
        (1, old, None, "one rolled back", "m1 runs an earlier release"),
        (1, almadia, None, "all new again", "m2 has --max-cluster-version 2"),
    ]:
        restart(members[number], binary, version_max)
        write_and_read(state)
        # The first member is of this release, and leads last: only such a leader reports a reason.
        for leader in reversed(members):
            cli("move-leader", leader.name)
            write_and_read(f"{state}, {leader.name} leads")
        cli.require_version(2, reason)
    restart(members[2], almadia)
    cli.require_provenance("together/0")
    write_and_read("the latest version")

    restart(members[1], old)
    wait_for("the earlier release to refuse newer data", lambda: not members[1].pid, on_timeout=fail)
    assert members[1].process.returncode == 1 and "newer" in members[1].log_tail()[-1000:]
    Commands(members[:1])("put", "without", "m1")
    restart(members[1], almadia)
    write_and_read("after a refused rollback")
    RELEASES[name].verify(cli, sandbox, False)
    require_newcomer_is_refused(cli, old)


@pytest.mark.parametrize("name", ["61ab31f", "0e849ff", "a597d03"])
def test_while_clients_write(name, old, almadia, sandbox, stack):
    """In each state of the upgrade each member leads once."""
    # a597d03 has stored no cluster of three, so it starts on its predecessor's and raises the version to its own.
    name, held = ("0e849ff", 7) if name == "a597d03" else (name, RELEASES[name].cluster_version)
    members = start_stored(old, name, sandbox, stack)
    cli, is_over, acknowledged = Commands(members), threading.Event(), {}
    if held > RELEASES[name].cluster_version:
        cli.require_version(held)

    def write(client):
        while not is_over.is_set():
            key = f"load/{uuid.uuid4()}"
            # A write that fails promises nothing. Each state below must acknowledge some.
            with contextlib.suppress(OSError):
                Commands(members, client).once("put", key, key)
                acknowledged[key] = key

    def require_writes():
        count = len(acknowledged)
        wait_for("the mixed cluster to accept writes", lambda: len(acknowledged) >= count + 10, on_timeout=fail)

    writers = stack.enter_context(ThreadPoolExecutor()).map(write, (old, almadia))
    stack.callback(is_over.set)
    require_writes()
    # The third member holds the version back until its second restart.
    new = almadia, LATEST_VERSION
    for number, settings in [(0, new), (1, new), (2, (almadia, held)), (1, (old, held)), (1, new), (2, new)]:
        restart(members[number], *settings)
        members[number].wait(ROOT_PASSWORD)
        for leader in members:
            cli("move-leader", leader.name)
            require_writes()
    is_over.set()
    list(writers)
    for member in members:
        assert not acknowledged.items() - values(member, "load/").items(), f"{member.name} lost acknowledged writes"
    RELEASES[name].verify(cli, sandbox, False)
    cli.require_version(LATEST_VERSION)
    if held < LATEST_VERSION:
        require_newcomer_is_refused(cli, old)


@pytest.mark.parametrize("name", ["a597d03"])
def test_pair(name, old, almadia, start_cluster):
    """In each state of the upgrade, and after a rollback, either member takes over."""
    (store,) = start_cluster(1)
    witness = f"--witness={store.url.replace('http', 'etcd')}/{name}"
    pair = start_cluster(2, binary=old, flags=[witness, "--max-cluster-version=7"])
    written = {}

    def write(member):
        key = f"pair/{len(written)}"
        wait_for("a write with one copy", lambda: member.put(key, key), on_timeout=fail)
        written[key] = key
        assert values(member, "pair/") == written

    for number, binary in (0, almadia), (1, almadia), (0, old):
        Cluster.set_binary(pair[number], binary)
        for failed, end in (number, Member.stop), (1 - number, Member.kill), (number, Member.kill):
            wait_until_protected(pair)
            end(pair[failed])
            write(pair[1 - failed])
            pair[failed].spawn()
