#!/usr/bin/env python3
"""Checks what earlier releases are promised: their commands, flags and metrics exist, and their data opens whole.

With --old, checks instead that members of an earlier release and of PROGRAM form one cluster, through an upgrade of
one member after the other and a rollback of one. The cluster version rises only when nothing holds it back, and the
earlier release is refused from then on. A release with cluster version 3 or later is upgraded while clients write.

Each directory beside this file holds what a release stored: the data directories of three members that were killed
while clients wrote, a backup, the expected contents, and the release's commands, flags and metrics. The stored members
have fixed addresses, so the checks run in a network namespace of their own.
"""

import argparse
import base64
import contextlib
import dataclasses
import functools
import hashlib
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
from lib.binary import require_binary
from lib.cluster import Cluster
from lib.member import ALMADIA, Member, bootstrap, initial_cluster, server_command
from lib.outcome import fail, make_timeouts_retryable, retryable

ROOT_PASSWORD = "rootpw"


def cli(program: str, members: Sequence[Member], *words: str, user: str = f"root:{ROOT_PASSWORD}") -> str:
    """Returns the output of a client command, and raises OSError with its message if it fails."""
    command = [program, *words, "--user", user, "--endpoints", ",".join(member.url for member in members)]
    done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    if done.returncode:
        # 3 and 5: no leader or no response in time.
        raise (TimeoutError if done.returncode in (3, 5) else OSError)(done.stderr.strip())
    return done.stdout


def patiently(program: str, members: Sequence[Member], *words: str) -> str:
    """Repeats a command that is safe to repeat while the cluster starts or elects a leader."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return cli(program, members, *words)
        except OSError as error:
            for member in members:
                member.report_exit()
            if time.monotonic() > deadline:
                (retryable if isinstance(error, TimeoutError) else fail)(f"{' '.join(words)}: {error}")
            time.sleep(0.1)


def read_all(program: str, members: Sequence[Member], prefix: str, *flags: str) -> dict[bytes, dict[str, Any]]:
    def field(pair: dict[str, Any], name: str) -> bytes:
        return str(pair[name]).encode() if name in pair else base64.b64decode(pair.get(f"{name}_base64", ""))

    response = json.loads(patiently(program, members, "get", "--prefix", prefix, *flags, "-o", "json"))
    return {field(pair, "key"): pair | {"value": field(pair, "value")} for pair in response["kvs"]}


def require_keys(found: dict[bytes, dict[str, Any]], expected: list[dict[str, Any]]) -> None:
    """Compares with pairs in etcd's JSON: revisions, version, lease, and the value where one is given."""
    for pair in expected:
        key = base64.b64decode(pair["key"])
        actual = found.get(key) or fail(f"the stored key {key!r} is lost")
        for name in ("create_revision", "mod_revision", "version"):
            if actual[name] != pair[name]:
                fail(f"{name} of {key!r} is {actual[name]}, not {pair[name]}")
        if "value" in pair and actual["value"] != base64.b64decode(pair["value"]):
            fail(f"the value of {key!r} differs")
        if ("lease" in pair) != ("lease" in actual):
            fail(f"the lease of {key!r} differs")


def require_output(program: str, members: Sequence[Member], command: str, *wanted: str) -> None:
    output = patiently(program, members, *command.split())
    if missing := [text for text in wanted if text not in output]:
        fail(f"`{command}` lacks {missing}: {output}")


def verify_060cd3b(program: str, members: Sequence[Member], is_backup: bool) -> None:
    directory = HERE / "060cd3b"
    expected = json.loads((directory / "expected.json").read_text())["kvs"]
    require_keys(read_all(program, members, ""), [{"value": ""} | pair for pair in expected])
    if is_backup:
        return
    lease = (directory / "expected.lease").read_text().split()[-1]
    member_ids = [line.split(",")[0] for line in (directory / "expected.members").read_text().splitlines()]
    require_output(program, members, f"lease ttl {lease} --keys", "leased/1", "leased/2", "leased/3")
    require_output(program, members, "members", *member_ids)
    require_output(program, members, "get key/7 --rev 350", "second-7")


def verify_c171415(program: str, members: Sequence[Member], is_backup: bool) -> None:
    """The expected files hold etcdctl's output: keys and values at revision 20 and at the end, then three hashes."""
    directory = HERE / "c171415"
    old_keys, keys = map(json.loads, (directory / "expected.keys").read_text().splitlines())
    text = (directory / "expected.txt").read_text()
    pairs = re.findall(rb"^(key/\d)\n(.*)", text.encode(), re.MULTILINE)
    old_values, values = dict(pairs[: len(old_keys)]), dict(pairs[len(old_keys) :])
    # All values together exceed what one response may read from disk.
    found = read_all(program, members, "", "--keys-only")
    for prefix in ("key/", "large/77", "large/200"):
        found |= read_all(program, members, prefix)
    found |= read_all(program, members, "large/1", "--limit=1")
    if is_backup:
        # This key was written after the backup.
        del values[b"key/8"]
        keys = [pair for pair in keys if base64.b64decode(pair["key"]) != b"key/8"]
    for state, wanted_keys, wanted_values in [
        (found, keys, values),
        (read_all(program, members, "", "--rev=20"), old_keys, old_values),
    ]:
        require_keys(state, wanted_keys)
        if wrong := [key for key, value in wanted_values.items() if state[key]["value"] != value]:
            fail(f"the values of {wrong} differ")
    hashes = re.findall(r"^([0-9a-f]{64}) ", text, re.MULTILINE)
    for key, wanted in zip((b"large/1", b"large/77", b"large/200"), hashes, strict=True):
        if hashlib.sha256(b"%s\n%s\n" % (key, found[key]["value"])).hexdigest() != wanted:
            fail(f"the value of {key!r} differs")
    if not is_backup:
        require_output(program, members, "lease list", *re.findall(r"^[0-9a-f]{16}$", text, re.MULTILINE))
        require_output(program, members, "members", *re.findall(r"^([0-9a-f]{16}),", text, re.MULTILINE))


def packed_files(release: str) -> dict[str, str]:
    """Returns the expected contents of a release that packs them with its data."""
    with tarfile.open(HERE / release / "data.tar.xz") as archive:
        files = {Path(file.name).name: archive.extractfile(file) for file in archive if "expected/" in file.name}
        return {name: file.read().decode() for name, file in files.items() if file}


def require_history(program: str, members: Sequence[Member], release: str, *flags: str) -> None:
    history = patiently(program, members, "history", "--prefix", "/app/", "--values", "-o", "json", *flags)
    for found, wanted in zip(history.splitlines(), packed_files(release)["history"].splitlines(), strict=True):
        if not json.loads(wanted).items() <= json.loads(found).items():
            fail(f"the history has {found}, not {wanted}")


def verify_packed(release: str, program: str, members: Sequence[Member], is_backup: bool) -> None:
    """The expected files are packed with the data. The backup is an archive, restored to a point."""
    expected = packed_files(release)
    found, wanted = read_all(program, members, "/app/"), json.loads(expected["then" if is_backup else "now"])
    require_keys(found, wanted)
    if [int(pair.get("lease", "0"), 16) for pair in found.values()] != [pair.get("lease", 0) for pair in wanted]:
        fail(f"there are additional keys or other leases: {found}")
    if is_backup:
        return
    large = read_all(program, members, "large/7", "--limit=1")[b"large/7"]["value"]
    if hashlib.sha256(b"large/7\n%s\n" % large).hexdigest() != expected["large"].split()[0]:
        fail("the value of large/7 differs")
    require_history(program, members, release)
    require_output(program, members, "history --events", "ana")
    require_output(program, members, "quota list", "/full/")
    patiently(program, members, "put", "/full/2", "x")
    try:
        cli(program, members, "put", "/full/3", "x")
        fail("the quota of /full/ is not enforced")
    except OSError as error:
        if "quota" not in str(error):
            raise


@dataclasses.dataclass(frozen=True)
class Release:
    name: str
    first_port: int
    verify: Callable[[str, Sequence[Member], bool], None]
    # The command that restores the backup; it runs beside the unpacked data.
    restore: Sequence[str]
    flags: Sequence[str] = ()
    # From version 3 on, the data has times and authors.
    cluster_version: int = 2
    # The directory of an unencrypted archive in the unpacked data.
    archive: str | None = None


# The highest cluster version of the program under test.
LATEST_VERSION = 7

RELEASES = [
    Release("060cd3b", 47000, verify_060cd3b, ["snapshot", "restore", str(HERE / "060cd3b/backup.almadia")]),
    # It holds more values than this budget.
    Release("c171415", 47100, verify_c171415, ["backup", "restore", "backups"], ["--memory-budget-bytes=64MiB"]),
    Release(
        "61ab31f",
        28100,
        functools.partial(verify_packed, "61ab31f"),
        ["backup", "restore", "encrypted", "--identity=test-identity", "--to-revision=66"],
        cluster_version=3,
        archive="plain",
    ),
    # It has separate WAL directories, a replaced token secret and compacted values.
    Release(
        "0e849ff",
        28100,
        functools.partial(verify_packed, "0e849ff"),
        ["backup", "restore", "archive", "--to-revision=96"],
        ["--memory-budget-bytes=64MiB"],
        cluster_version=4,
        archive="archive",
    ),
]


@contextlib.contextmanager
def stored_cluster(program: str, release: Release) -> Iterator[tuple[list[Member], Path]]:
    """Starts three members on a copy of the release's data."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with tarfile.open(HERE / release.name / "data.tar.xz") as archive:
            archive.extractall(directory, filter="data")
        members = []
        for number in range(3):
            port = release.first_port + 10 * number
            member = Member(*server_command(program), *release.flags, name=f"m{number}", ports=(port, port + 1))
            member.data_dir = directory / "data" / member.name
            if (wal_dir := directory / "wal" / member.name).exists():
                member.command.append(f"--wal-dir={wal_dir}")
            members.append(stack.enter_context(member))
        bootstrap(members)
        for member in members:
            member.spawn()
        yield members, directory


def metric_names(directory: Path) -> set[str]:
    """A line is a name, with or without a type before it and labels after it."""
    return set(re.findall(r"^(?:\w+ )?(\w+)", (directory / "metric-names.txt").read_text(), re.MULTILINE))


def check_surface(program: str) -> None:
    """--help ends the program before it does anything, and an unknown flag is rejected before that."""

    def is_rejected(line: str) -> bool:
        words = line.split()
        if words and words[-1] == "VALUE":
            words = [*words[:-2], f"{words[-2]}=1"]
        command = [program, *words, "--help"]
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
        return bool(done.returncode and re.search("unexpected argument|unrecognized subcommand|unknown", done.stderr))

    # A reworded error would otherwise turn this check off.
    for line in ("never-released", "get --never-released", "server --never-released VALUE"):
        if not is_rejected(line):
            fail(f"`{line}` is not recognized as missing")
    # The lists of a release have only the commands, flags and metrics that it added.
    lines = {line for release in RELEASES for line in (HERE / release.name / "surface.txt").read_text().splitlines()}
    gone = [line for line in sorted(lines) if is_rejected(line)]
    # A test of the server keeps this list equal to what members export.
    metrics = metric_names(HERE.parents[1] / "docs/operating")
    for release in RELEASES:
        gone += sorted(metric_names(HERE / release.name) - metrics)
    if gone:
        fail("these were released and no longer exist:\n" + "\n".join(gone))
    print(f"releases: all commands, flags and metrics of {len(RELEASES)} releases exist")


def version_is(program: str, members: Sequence[Member], version: int, reason: str = "") -> None:
    """Waits until each member of this release reports this cluster version, and the leader this reason for it."""
    deadline = time.monotonic() + 60
    while True:
        statuses = json.loads(patiently(program, members, "status", "-o", "json"))["members"]
        versions = {status["cluster_version"] for status in statuses if "cluster_version" in status}
        holds = [status.get("cluster_version_hold") or "" for status in statuses]
        if any(found > version for found in versions):
            fail(f"the cluster version is {max(versions)}, not {version}")
        if versions == {version} and any(reason in hold for hold in holds):
            return
        if time.monotonic() > deadline:
            fail(f"the cluster versions are {versions} with the reasons {holds}, not {version} with {reason!r}")
        time.sleep(0.1)


def require_provenance(program: str, members: Sequence[Member], old_key: str) -> None:
    """A revision from before version 3 has no time and no author, and a later one has both."""
    version_is(program, members, LATEST_VERSION)
    patiently(program, members, "put", "new", "value")
    old, new = (patiently(program, members, "history", key) for key in (old_key, "new"))
    if "unknown" not in old or "root" in old:
        fail(f"the history of {old_key} does not show an unknown time and author: {old}")
    if "unknown" in new or "root" not in new:
        fail(f"the history of a new key lacks its time or author: {new}")


def require_read_only_user(program: str, members: Sequence[Member]) -> None:
    require_output(program, members, "role get reader", "key/")
    cli(program, members, "get", "key/1", user="ana:anapw")
    with contextlib.suppress(OSError):
        cli(program, members, "put", "key/1", "x", user="ana:anapw")
        fail("the read-only user ana may write now")


def check_data(program: str, release: Release) -> None:
    with stored_cluster(program, release) as (members, directory):
        release.verify(program, members, False)
        require_output(program, members, "user list", "ana", "root")
        if release.archive:
            require_history(program, members, release.name, f"--from={directory / release.archive}")
        if release.cluster_version < 3:
            require_read_only_user(program, members)
            require_provenance(program, members, "key/7")
        with Member(*server_command(program), name="restored") as restored:
            restore = [program, *release.restore, *restored.identity()]
            subprocess.run(restore, cwd=directory, stdout=subprocess.DEVNULL, check=True)
            restored.start(ROOT_PASSWORD)
            release.verify(program, [restored], True)
    print(f"releases: what {release.name} stored opens whole")


def require_refusal(member: Member) -> None:
    """Waits until a member of the earlier release exits with an error."""
    try:
        code = member.process.wait(60) if member.process else 0
    except subprocess.TimeoutExpired:
        fail(f"the earlier release runs on data of a later cluster version:\n{member.log_tail()}")
    if code != 1 or "newer" not in member.log_tail()[-1000:]:
        fail(f"the earlier release exited with code {code} and does not name the cause:\n{member.log_tail()}")


def require_newcomer_is_refused(program: str, old: str, members: Sequence[Member]) -> None:
    """An added member of the earlier release learns why it cannot join, and gets no vote until it is upgraded."""

    def voters() -> int:
        return int(json.loads(patiently(program, members, "status", "-o", "json"))["cluster"]["voters"])

    def wait_until(what: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 60
        while not holds():
            if time.monotonic() > deadline:
                fail(f"timed out waiting until {what}:\n{added.log_tail()}")
            time.sleep(0.1)

    with Member(*server_command(old), "--initial-cluster-state=existing", name="added") as added:
        added.cluster = initial_cluster([*members, added])
        patiently(program, members, "member", "add", added.name, "--peer-urls", added.peer)
        added.spawn()
        wait_until("the earlier release logs its refusal", lambda: "peer protocol" in added.log_tail())
        if voters() != len(members):
            fail("a member of the earlier release has become a voter")
        added.stop()
        Cluster.set_binary(added, program)
        added.spawn()
        wait_until("the upgraded member votes", lambda: voters() == len(members) + 1)


def check_mixed_cluster(program: str, old: str, release: Release) -> None:
    """In each state of the upgrade each member leads once, and both clients write through every member."""
    written: dict[bytes, bytes] = {}

    def write_and_read(state: str) -> None:
        for member in members:
            for client in (old, program):
                key = f"together/{len(written)}"
                patiently(client, [member], "put", key, state)
                written[key.encode()] = state.encode()
        for member in members:
            if {key: pair["value"] for key, pair in read_all(program, [member], "together/").items()} != written:
                fail(f"{state}: {member.name} has lost an acknowledged write")

    def restart(member: Member, binary: str, holds_back: bool = False) -> None:
        member.stop()
        Cluster.set_binary(member, binary)
        member.env = {"ALMADIA_MAX_CLUSTER_VERSION": "2"} if holds_back else {}
        member.spawn()

    with stored_cluster(old, release) as (members, _):
        write_and_read("all of the old release")
        for number, binary, holds_back, state, reason in [
            (0, program, False, "one new member", "runs an earlier release"),
            (1, program, False, "two new members", "m2 runs an earlier release"),
            (2, program, True, "all new", "m2 has --max-cluster-version 2"),
            (1, old, False, "one rolled back", "m1 runs an earlier release"),
            (1, program, False, "all new again", "m2 has --max-cluster-version 2"),
        ]:
            restart(members[number], binary, holds_back)
            write_and_read(state)
            # The first member is of this release, and leads last: only such a leader reports a reason.
            for leader in reversed(members):
                patiently(program, members, "move-leader", leader.name)
                write_and_read(f"{state}, {leader.name} leads")
            version_is(program, members, 2, reason)
        restart(members[2], program)
        require_provenance(program, members, "together/0")
        write_and_read("the latest version")

        restart(members[1], old)
        require_refusal(members[1])
        patiently(program, [members[0]], "put", "without", "m1")
        restart(members[1], program)
        write_and_read("after a refused rollback")
        release.verify(program, members, False)
        require_newcomer_is_refused(program, old, members)
    print(f"releases: members of {release.name} and of this release run together: {len(written)} writes")


def check_rolling_upgrade(program: str, old: str, release: Release) -> None:
    """Upgrades each member and rolls one back while clients write. In each state each member leads once."""
    is_over = threading.Event()
    acknowledged: set[bytes] = set()

    def write(client: str) -> None:
        while not is_over.is_set():
            key = f"load/{uuid.uuid4()}"
            # A write that fails promises nothing. Each state below must acknowledge some.
            with contextlib.suppress(OSError):
                cli(client, members, "put", key, key)
                acknowledged.add(key.encode())

    def require_writes() -> None:
        count, deadline = len(acknowledged), time.monotonic() + 60
        while len(acknowledged) < count + 10:
            if time.monotonic() > deadline:
                fail("the mixed cluster accepts no writes")
            time.sleep(0.1)

    with stored_cluster(old, release) as (members, _), ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, client) for client in (old, program)]
        try:
            require_writes()
            # The third member holds the version back until its second restart.
            upgraded, held = (program, LATEST_VERSION), release.cluster_version
            held_back = [(0, upgraded), (1, upgraded), (2, (program, held)), (1, (old, held)), (1, upgraded)]
            for number, (binary, version) in [*held_back, (2, upgraded)]:
                members[number].stop()
                members[number].env = {"ALMADIA_MAX_CLUSTER_VERSION": str(version)}
                Cluster.set_binary(members[number], binary)
                members[number].start(ROOT_PASSWORD)
                for leader in members:
                    patiently(program, members, "move-leader", leader.name)
                    require_writes()
        finally:
            is_over.set()
        for writer in writers:
            writer.result()
        for member in members:
            intact = {key for key, pair in read_all(program, [member], "load/").items() if pair["value"] == key}
            if lost := acknowledged - intact:
                fail(f"{member.name} has lost or altered {len(lost)} acknowledged writes")
        release.verify(program, members, False)
        version_is(program, members, LATEST_VERSION)
        if release.cluster_version < LATEST_VERSION:
            require_newcomer_is_refused(program, old, members)
    print(f"releases: a rolling upgrade from {release.name} kept all {len(acknowledged)} acknowledged writes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=require_binary, nargs="?", default=ALMADIA)
    parser.add_argument("--old", type=os.path.abspath, help="a binary of an earlier release; build.sh makes one")
    parser.add_argument("--release", choices=[release.name for release in RELEASES], help="only this release's data")
    arguments = parser.parse_args()
    if "RELEASES_NAMESPACE" not in os.environ:
        unshare = ["unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], {**os.environ, "RELEASES_NAMESPACE": "1"})
    make_timeouts_retryable()
    releases = [release for release in RELEASES if arguments.release in (None, release.name)]
    if arguments.old:
        check = check_rolling_upgrade if releases[0].cluster_version >= 3 else check_mixed_cluster
        check(arguments.program, arguments.old, releases[0])
        return
    if not arguments.release:
        check_surface(arguments.program)
    for release in releases:
        check_data(arguments.program, release)


if __name__ == "__main__":
    main()
