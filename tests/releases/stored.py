"""Starts members on what an earlier release has stored, and compares their contents with what it had.

Each directory of scripts/releases holds the data directories of members that were killed while clients wrote, a backup
and the expected contents. The stored members have fixed addresses, so the tests need a network of their own.
"""

import base64
import contextlib
import dataclasses
import hashlib
import json
import re
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from lib.cluster import Cluster, MemberSpec
from lib.member import Member

from .commands import Commands, Pairs

STORED = Path(__file__).parents[2] / "scripts/releases"


def require_keys(found: Pairs, expected: list[dict[str, Any]]) -> None:
    """Compares with pairs in etcd's JSON: revisions, version, lease, and the value where one is given."""
    for pair in expected:
        key = base64.b64decode(pair["key"])
        assert key in found, f"the stored key {key!r} is lost"
        for name in ("create_revision", "mod_revision", "version"):
            assert found[key][name] == pair[name], (key, name)
        assert "value" not in pair or found[key]["value"] == base64.b64decode(pair["value"]), key
        assert ("lease" in pair) == ("lease" in found[key]), key


def verify_060cd3b(cli: Commands, _: Path, is_backup: bool) -> None:
    directory = STORED / "060cd3b"
    expected = json.loads((directory / "expected.json").read_text())["kvs"]
    require_keys(cli.read_all(""), [{"value": ""} | pair for pair in expected])
    if is_backup:
        return
    lease = (directory / "expected.lease").read_text().split()[-1]
    member_ids = [line.split(",")[0] for line in (directory / "expected.members").read_text().splitlines()]
    cli.require_output(f"lease ttl {lease} --keys", "leased/1", "leased/2", "leased/3")
    cli.require_output("members", *member_ids)
    cli.require_output("get key/7 --rev 350", "second-7")


def verify_c171415(cli: Commands, _: Path, is_backup: bool) -> None:
    """The expected files hold etcdctl's output: keys and values at revision 20 and at the end, then three hashes."""
    directory = STORED / "c171415"
    old_keys, keys = map(json.loads, (directory / "expected.keys").read_text().splitlines())
    text = (directory / "expected.txt").read_text()
    pairs = re.findall(rb"^(key/\d)\n(.*)", text.encode(), re.MULTILINE)
    old_values, values = dict(pairs[: len(old_keys)]), dict(pairs[len(old_keys) :])
    # All values together exceed what one response may read from disk.
    found = cli.read_all("", "--keys-only")
    for prefix in ("key/", "large/77", "large/200"):
        found |= cli.read_all(prefix)
    found |= cli.read_all("large/1", "--limit=1")
    if is_backup:
        # This key was written after the backup.
        del values[b"key/8"]
        keys = [pair for pair in keys if base64.b64decode(pair["key"]) != b"key/8"]
    old = cli.read_all("", "--rev=20")
    for state, wanted_keys, wanted_values in [(found, keys, values), (old, old_keys, old_values)]:
        require_keys(state, wanted_keys)
        for key, value in wanted_values.items():
            assert state[key]["value"] == value, f"the value of {key!r} differs"
    hashes = re.findall(r"^([0-9a-f]{64}) ", text, re.MULTILINE)
    for key, wanted in zip((b"large/1", b"large/77", b"large/200"), hashes, strict=True):
        assert hashlib.sha256(b"%s\n%s\n" % (key, found[key]["value"])).hexdigest() == wanted, key
    if not is_backup:
        cli.require_output("lease list", *re.findall(r"^[0-9a-f]{16}$", text, re.MULTILINE))
        cli.require_output("members", *re.findall(r"^([0-9a-f]{16}),", text, re.MULTILINE))


def verify_packed(cli: Commands, unpacked: Path, is_backup: bool) -> None:
    """The expected files are packed with the data. The backup is an archive, restored to a point."""
    expected = {file.name: file.read_text() for file in (unpacked / "expected").iterdir()}
    found, wanted = cli.read_all("/app/"), json.loads(expected["then" if is_backup else "now"])
    require_keys(found, wanted)
    assert [int(pair.get("lease", "0"), 16) for pair in found.values()] == [pair.get("lease", 0) for pair in wanted]
    if is_backup:
        return
    large = cli.read_all("large/7", "--limit=1")[b"large/7"]["value"]
    assert hashlib.sha256(b"large/7\n%s\n" % large).hexdigest() == expected["large"].split()[0]
    cli.require_history(expected["history"])
    cli.require_output("history --events", "ana")
    cli.require_output("quota list", "/full/")
    cli("put", "/full/2", "x")
    with pytest.raises(OSError) as rejection:
        cli.once("put", "/full/3", "x")
    if "quota" not in str(rejection.value):
        raise rejection.value


@dataclasses.dataclass(frozen=True)
class Release:
    first_port: int
    verify: Callable[[Commands, Path, bool], None]
    # The command that restores the backup; it runs beside the unpacked data.
    restore: Sequence[str]
    flags: Sequence[str] = ()
    # From version 3 on, the data has times and authors.
    cluster_version: int = 2
    # The directory of an unencrypted archive in the unpacked data.
    archive: str | None = None


RELEASES = {
    "060cd3b": Release(47000, verify_060cd3b, ["snapshot", "restore", str(STORED / "060cd3b/backup.almadia")]),
    # It holds more values than this budget.
    "c171415": Release(47100, verify_c171415, ["backup", "restore", "backups"], ["--memory-budget-bytes=64MiB"]),
    "61ab31f": Release(
        28100,
        verify_packed,
        ["backup", "restore", "encrypted", "--identity=test-identity", "--to-revision=66"],
        cluster_version=3,
        archive="plain",
    ),
    # It has separate WAL directories, a replaced token secret and compacted values.
    "0e849ff": Release(
        28100,
        verify_packed,
        ["backup", "restore", "archive", "--to-revision=96"],
        ["--memory-budget-bytes=64MiB"],
        cluster_version=4,
        archive="archive",
    ),
}


def unpack(name: str, directory: Path) -> None:
    with tarfile.open(STORED / name / "data.tar.xz") as archive:
        archive.extractall(directory, filter="data")


def start_stored(binary: str, name: str, directory: Path, stack: contextlib.ExitStack) -> list[Member]:
    unpack(name, directory)
    ports = (RELEASES[name].first_port + 10 * number for number in range(3))
    specs = [MemberSpec(binary, RELEASES[name].flags, ports=(port, port + 1)) for port in ports]
    cluster = stack.enter_context(Cluster(specs, directory=directory))
    for member in cluster:
        member.data_dir = directory / "data" / member.name
        if (wal_dir := directory / "wal" / member.name).exists():
            member.command.append(f"--wal-dir={wal_dir}")
        member.spawn()
    return cluster.members
