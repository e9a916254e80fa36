#!/usr/bin/env python3
"""Verifies a running migration from a real etcd, and checks that etcd serves the same data from each kind of export.

ALMADIA_ETCD_BIN names etcd 3.6 or later, with etcdutl beside it.
"""

import base64
import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA, Member
from lib.outcome import fail, make_timeouts_retryable, retryable, wait_for

ETCD = Path(os.environ["ALMADIA_ETCD_BIN"])
PASSWORD = "secret"
ENV = {"ALMADIA_USER": f"root:{PASSWORD}", "ALMADIA_TIMEOUT": "60s"}
FLAGS = ["--bcrypt-cost=4"]


def almadia(*words: object, says: str = "", code: int = 0) -> str:
    done = subprocess.run([ALMADIA, *map(str, words)], env=ENV, capture_output=True, text=True, check=False)
    if done.returncode != code or says not in done.stdout + done.stderr:
        end = retryable if done.returncode in (3, 5) else fail
        end(f"{words}: expected code {code} and `{says}`, got {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextlib.contextmanager
def running(*words: object) -> Iterator[None]:
    with subprocess.Popen([ALMADIA, *map(str, words)], env=ENV) as process:
        try:
            yield
        finally:
            process.terminate()
    if process.returncode:
        fail(f"{words} exited with code {process.returncode}")


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def write(member: Member, name: str, batches: int = 1) -> None:
    """Adds a user, a role, a lease and keys, and overwrites and deletes keys."""
    member.call("auth/user/add", name=name, password=PASSWORD)
    member.call("auth/role/add", name=name)
    member.call("auth/role/grant", name=name, perm={"permType": "READ", "key": encode(name)})
    member.call("auth/user/grant", user=name, role=name)
    lease = member.call("lease/grant", TTL=3600 + len(name))["ID"]
    for batch in range(batches):
        puts = [{"key": encode(f"{name}/{batch}/{number}"), "value": encode(name)} for number in range(100)]
        member.call("kv/txn", success=[{"request_put": put} for put in puts])
    member.call("kv/deleterange", key=encode(f"{name}/0/1"), range_end=encode(f"{name}/0/5"))
    member.call("kv/put", key=encode("last"), value=encode(name), lease=lease)


def state(member: Member) -> dict[str, Any]:
    def keys(revision: int) -> Any:
        return member.call("kv/range", key="AA==", range_end="AA==", revision=revision)["kvs"]

    revision = member.revision()
    leases = [member.call("lease/timetolive", keys=True, **lease) for lease in member.call("lease/leases")["leases"]]
    users, roles = member.call("auth/user/list")["users"], member.call("auth/role/list")["roles"]
    return {
        "revision": revision,
        "keys": keys(revision),
        "history": [keys(2), keys(revision - 2)],
        "leases": {lease["ID"]: (lease["grantedTTL"], lease.get("keys")) for lease in leases},
        "users": {name: member.call("auth/user/get", name=name)["roles"] for name in users},
        "roles": {name: member.call("auth/role/get", role=name)["perm"] for name in roles if name != "root"},
    }


def files(*roots: Path) -> dict[Path, tuple[int, bytes]]:
    return {
        path: (path.stat().st_mtime_ns, hashlib.sha256(path.read_bytes() if path.is_file() else b"").digest())
        for root in roots
        for path in (root, *root.rglob("*"))
    }


def check_export(what: str, wanted: dict[str, Any], *source: object) -> None:
    with Member(str(ETCD)) as etcd:
        file = etcd.root / "export.db"
        almadia("backup", "restore", *source, "--etcd-snapshot", file)
        restore = [str(ETCD.with_name("etcdutl")), "snapshot", "restore", str(file), *etcd.identity()]
        subprocess.run(restore, env={}, check=True, capture_output=True)
        etcd.start(PASSWORD)
        for part, found in state(etcd).items():
            if found != wanted[part]:
                fail(f"{what}: {part}: expected {str(wanted[part])[:1000]}, found {str(found)[:1000]}")
        for user in wanted["users"]:
            etcd.log_in(user, PASSWORD)
    print(f"{what}: etcd serves the same {len(wanted['keys'])} keys at revision {wanted['revision']}", flush=True)


def refused(member: Member, says: str, *flags: object) -> None:
    file = member.root / "refused.db"
    almadia("backup", "restore", member.data_dir, "--etcd-snapshot", file, *flags, says=says, code=1)
    if left := list(member.root.glob("refused.db*")):
        fail(f"a refused export has left {left}")


def migrate(etcd: Member, member: Member) -> None:
    def catch_up() -> None:
        wait_for("the copy", lambda: member.revision() == etcd.revision())

    command = ["migrate", "--from", etcd.url, "--endpoints", member.url]
    write(etcd, "root", batches=15)
    with running(*command):
        catch_up()
        almadia(*command, "--verify", says="lag: 0 revisions")
        # The comparison must not have superseded the copy.
        write(etcd, "followed")
        catch_up()
        almadia("status", "--endpoints", member.url, says="warning: a migration")
        almadia("health", "--endpoints", member.url)
        almadia("hashkv", "--endpoints", f"{etcd.url},{member.url}", says="NOT COMPARABLE", code=1)
    count = len(state(etcd)["keys"])
    write(etcd, "lagging")
    almadia(*command, "--verify", says=f" {count} keys, identical in both clusters\nlag: 3 revisions")
    member.stop()
    refused(member, "unfinished migration")
    member.start()
    etcd.call("auth/enable")
    almadia(*command, "--cut-over")
    member.log_in("root", PASSWORD)


def backups(member: Member) -> None:
    series, archive = member.root / "series", member.root / "archive"

    def catch_up() -> None:
        def restorable() -> list[int]:
            return [one["to_revision"] for one in json.loads(almadia("backup", "list", archive, "-o=json"))]

        wait_for("the archive", lambda: member.revision() in restorable())

    almadia("backup", "create", series, "--endpoints", member.url)
    check_export("a backup", state(member), series)
    archive.mkdir()
    with running("backup", "follow", archive, "--endpoints", member.url):
        catch_up()
        write(member, "archived")
        point = state(member)
        write(member, "later")
        catch_up()
    check_export("a point of an archive", point, archive, "--to-revision", point["revision"])


def sole_member(member: Member, wal: Path) -> None:
    refused(member, "its member is running")
    write(member, "only-in-wal")
    wanted = state(member)
    member.kill()
    # A power cut can lose this file, and with it the knowledge that the last write is committed.
    (wal / "wal/COMMITTED").unlink(missing_ok=True)
    before = files(member.data_dir, wal)
    check_export("a killed member with --wal-dir", wanted, member.data_dir)
    bump = ["--etcd-snapshot", member.root / "bumped.db", "--bump-revision=1000", "--mark-compacted"]
    almadia("backup", "restore", member.data_dir, *bump, says=f"revision {wanted['revision'] + 1000} ")
    refused(member, "need an archive", "--to-revision=2")
    refused(member, "outside it", "--etcd-snapshot", member.data_dir / "inside.db")
    if files(member.data_dir, wal) != before:
        fail("the export has changed the member's directories")
    moved = wal.rename(member.root / "moved")
    refused(member, "set --from-wal-dir")
    check_export("a moved WAL directory", wanted, member.data_dir, "--from-wal-dir", moved)


def three_members() -> None:
    with Cluster([MemberSpec(flags=FLAGS)] * 3) as cluster:
        cluster.start()
        stopped, killed = cluster[0], cluster[1]
        write(stopped, "root")
        stopped.call("auth/enable")
        stopped.wait(PASSWORD)
        killed.wait(PASSWORD)
        wanted = state(stopped)
        stopped.stop()
        killed.kill()
        check_export("a stopped member of three", wanted, stopped.data_dir)
        check_export("a killed member of three", wanted, killed.data_dir, "--include-unconfirmed")
        shutil.rmtree(stopped.data_dir / "wal")
        refused(stopped, "WAL is missing")


def main() -> None:
    make_timeouts_retryable()
    with Member(str(ETCD), *FLAGS) as etcd, Member(ALMADIA, "server", *FLAGS) as member:
        wal = member.root / "separate"
        member.command.append(f"--wal-dir={wal}")
        etcd.start()
        member.start()
        migrate(etcd, member)
        backups(member)
        sole_member(member, wal)
    three_members()


if __name__ == "__main__":
    main()
