"""Tests `almadia migrate` from kine. The tests mostly wait, so --jobs=10 saves minutes."""

import base64
import functools
import hashlib
import itertools
import json
import signal
import time
import urllib.error
from contextlib import ExitStack

import pytest

from lib.binary import require_binary
from lib.client import decode
from lib.cluster import Certificates, Cluster, MemberSpec
from lib.control_plane import ControlPlane
from lib.member import ALMADIA
from lib.outcome import retryable
from lib.probe import repeated
from lib.process import Process
from tests.fixtures.commands import UNAVAILABLE, cli
from tests.kubernetes.objects import define

from .datastore import Kine, MariaDb, Postgres, Sqlite, temporary_directory
from .relay import Relay

pytestmark = pytest.mark.retry_timeouts

EVENT_TTL_SECONDS = 30
CONFIG_MAPS, EVENTS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/events"
# In an ImportBatch, the field is_final and the tag of the first lease.
FINAL_BATCH = b"\x28\x01\x32"


def start_target(stack, size=1, tls="none"):
    cluster = stack.enter_context(Cluster([MemberSpec(flags=["--election-timeout=5000"])] * size, tls=tls))
    cluster.start()
    return cluster


def start_kine(stack, scheme, key_count=0, is_old=False):
    """Returns kine on SQLite with these many small keys, in another order than their revisions, and some others."""
    database = Sqlite(stack)
    kine = Kine(stack, database, is_old)
    kine.start(scheme)
    kine.stop()
    keys = [(f"/registry/pods/{number * 7919 % key_count}", b"pod %d" % number, 0) for number in range(key_count)]
    database.create_keys([*keys, ("/bootstrap/1a2b", b"\0\xffcertificates", 0), ("/registry/events/a", b"", 3660)])
    kine.start(scheme)
    return kine


class Migration(Process):
    """A running `almadia migrate`."""

    def __init__(self, stack, source, target, *flags):
        command = [require_binary(ALMADIA), "migrate", f"--from={source}", f"--endpoints={target}", "--timeout=1m"]
        super().__init__([*command, *flags], temporary_directory(stack))
        stack.enter_context(self)

    def await_line(self, text):
        self.wait_for(f"migrate to print {text!r}", lambda: text in self.output(), 300)

    def ends(self, code, *texts):
        self.wait(code, *texts, timeout=300)


def check_copied(kine, target):
    """Compares the target with kine's table: keys, values, both revisions and TTLs."""
    copies = {
        decode(pair["key"]): (
            hashlib.md5(base64.b64decode(pair.get("value", ""))).hexdigest(),
            int(pair["create_revision"]),
            int(pair["mod_revision"]),
            int(pair.get("lease", 0)),
        )
        for pair in target[0].pairs()
    }
    originals = {
        name: (row.value_md5, row.id if row.created else row.create_revision, row.id, row.lease)
        for name, row in kine.live_rows().items()
    }
    assert copies == originals


def objects(plane):
    """Returns every stored object, except the Leases that API servers renew for themselves."""
    versions = [group["preferredVersion"]["groupVersion"] for group in plane.get("/apis")["groups"]]
    found = {}
    for group in ["/api/v1", *(f"/apis/{version}" for version in versions)]:
        for resource in plane.get(group)["resources"]:
            if "watch" in resource["verbs"] and resource["name"] != "leases":
                path = f"{group}/{resource['name']}"
                # The first list of a custom resource gets 429 until its cache is filled.
                for item in plane.wait_for(path, functools.partial(plane.get, path))["items"]:
                    found[f"{path}/{item['metadata'].get('namespace')}/{item['metadata']['name']}"] = item
    return found


def create_objects(plane):
    define(plane, "Toy", "Cluster")
    toy = {"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": "ball"}, "color": "red"}
    plane.request("POST", "/apis/example.com/v1/toys", toy)
    secret = {"metadata": {"name": "large"}, "stringData": {"key": "s" * 1_000_000}}
    plane.request("POST", "/api/v1/namespaces/default/secrets", secret)


def write_config_map(plane, number):
    """Creates and updates a ConfigMap. Every second call deletes an earlier one."""
    created = plane.request("POST", CONFIG_MAPS, {"metadata": {"name": f"map-{number}"}})
    plane.request("PUT", f"{CONFIG_MAPS}/map-{number}", created | {"data": {"number": str(number)}})
    if number % 2:
        plane.request("DELETE", f"{CONFIG_MAPS}/map-{number // 2}")


def run_kubernetes(stack, kine, target, is_idle):
    """Copies while an API server runs on kine. Returns its objects after it has stopped."""
    with ControlPlane(target, f"--event-ttl={EVENT_TTL_SECONDS}s", endpoints=kine.url) as plane:
        plane.start()
        create_objects(plane)
        numbers = itertools.count(1)
        write_config_map(plane, 0)
        with ExitStack() as writer:
            writer.enter_context(repeated(lambda: write_config_map(plane, next(numbers)), 0.1))
            Migration(stack, kine.url, target.endpoints).ends(0, "copied", "--cut-over")
            if is_idle:
                writer.close()
            Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "still writing to kine")
        plane.request("POST", EVENTS, {"metadata": {"name": "expiring"}, "involvedObject": {"namespace": "default"}})
        return objects(plane)


def check_same_kubernetes(target, before, cut_over_at):
    revisions = [int(item["metadata"]["resourceVersion"]) for item in before.values()]
    with ControlPlane(target) as plane:
        plane.start()
        after = objects(plane)
        if time.monotonic() > cut_over_at + EVENT_TTL_SECONDS - 5:
            # The comparison with kine's table has covered them.
            print("SKIPPED: comparing Events through the API server, which started too slowly")
            before, after = (
                {name: item for name, item in side.items() if "/events/" not in name} for side in (before, after)
            )
        assert after == before
        assert "/apis/example.com/v1/toys/None/ball" in after
        with pytest.raises(urllib.error.HTTPError, match="HTTP Error 410"):
            plane.get(f"{CONFIG_MAPS}?resourceVersion={min(revisions)}&resourceVersionMatch=Exact")
        held = next(item for name, item in before.items() if "/configmaps/default/" in name)
        updated = plane.request("PUT", f"{CONFIG_MAPS}/{held['metadata']['name']}", held | {"data": {"on": "almadia"}})
        assert int(updated["metadata"]["resourceVersion"]) > max(revisions)
        while plane.get(f"{EVENTS}/expiring"):
            assert time.monotonic() <= cut_over_at + 3 * EVENT_TTL_SECONDS, "the Event is overdue"
            time.sleep(0.5)
        assert time.monotonic() > cut_over_at + EVENT_TTL_SECONDS - 5, "the Event expired early"


def cut_over_kubernetes(stack, kine, target, before, *flags):
    rows, started_at = kine.database.rows(), time.monotonic()
    Migration(stack, kine.url, target.endpoints, "--cut-over", *flags).ends(0, f"cut over at revision {rows[-1].id}")
    cut_over_at = time.monotonic()
    kine.stop()
    if cut_over_at - started_at > EVENT_TTL_SECONDS - 3:
        retryable("the cut-over took so long that kine may have expired the Event")
    assert kine.database.rows() == rows
    check_copied(kine, target)
    check_same_kubernetes(target, before, cut_over_at)


def test_sqlite(stack):
    """Kubernetes moves from SQLite, through a Unix socket without and with TLS; a busy API server is noticed."""
    kine, target = Kine(stack, Sqlite(stack)), start_target(stack)
    kine.start("unix")
    before = run_kubernetes(stack, kine, target, is_idle=False)
    files = Certificates(target.root, set())
    kine.start("unixs", [f"--server-cert-file={files.member_cert}", f"--server-key-file={files.member_key}"])
    Migration(stack, kine.url.replace("unixs:", "unix:"), target.endpoints).ends(1, "use a unixs:// URL")
    cut_over_kubernetes(stack, kine, target, before, f"--from-cacert={files.ca}")


def test_postgres(stack):
    """Kubernetes moves from PostgreSQL to three members; an idle API server is noticed."""
    kine, target = Kine(stack, Postgres(stack)), start_target(stack, 3)
    kine.start("http")
    before = run_kubernetes(stack, kine, target, is_idle=True)
    kine.start("unix")
    cut_over_kubernetes(stack, kine, target, before)


def cut_over_mixed_keys(stack, database, *more_keys):
    """Migrates several pages of keys whose order depends on the collation, after the empty database was refused."""
    kine, target = Kine(stack, database), start_target(stack)
    kine.start("unix")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "database is empty")
    # A closed target would reject even this deletion, which leaves it empty.
    cli(target, "del", "missing", retryable_codes=UNAVAILABLE)
    kine.stop()
    if isinstance(database, Postgres):
        database.use_legacy_collation()
    pods = [f"/registry/pods/{'aB_-z~'[number % 6]}{number}" for number in range(1500)]
    database.create_keys((key, b"v", 0) for key in [*pods, "/bootstrap/1a2b", "#first", "Zone", "~last", *more_keys])
    kine.start("unix")
    kine.put(pods[0], "updated")
    kine.delete(pods[1])
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "cut over")
    check_copied(kine, target)


def test_mariadb(stack):
    """All keys move from MariaDB, whose keys are ASCII; an empty database is refused."""
    cut_over_mixed_keys(stack, MariaDb(stack), "\x7f\x7fend")


def test_legacy_collation(stack):
    """All keys move from PostgreSQL with a linguistic collation; an empty database is refused."""
    cut_over_mixed_keys(stack, Postgres(stack), "über")


def test_disturbed(stack):
    """20,000 keys and large values arrive despite a compaction, a killed command and writes."""
    kine, target = start_kine(stack, "http", 20_000), start_target(stack)
    large = [(f"/registry/large/{number}", bytes([number]) * 2_000_000, 0) for number in range(3)]
    kine.database.create_keys([*large, ("#first", b"1", 0), ("zone", b"2", 0), ("über", b"3", 0)])
    kine.start("http")

    def compact():
        kine.delete("/registry/pods/9999")
        kine.put("/registry/pods/9998", "compacted")
        kine.cli("compact", str(kine.database.rows()[-1].id))

    source = Relay(stack, kine.url, "responses", lambda chunk, _: b"/registry/pods/102" in chunk, compact)
    sink = Relay(stack, target.endpoints, "requests", lambda _, total: total > 600_000, lambda: killed.process.kill())
    killed = Migration(stack, source.url, sink.url, "--cut-over")
    killed.ends(-signal.SIGKILL, "has been compacted")
    assert 1 < target[0].revision() < 20_000

    kine.delete("/registry/pods/0")
    kine.put("/registry/pods/7919", "updated")
    resumed = Migration(stack, kine.url, target.endpoints, "--cut-over")
    resumed.await_line("that no client writes")
    kine.put("/registry/late", "carried")
    resumed.ends(0, "copied new writes to kine (/registry/late)", "cut over")
    target[0].kill()
    target.start()
    check_copied(kine, target)

    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "already completed")
    kine.put("/registry/later", "reported")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "now differ (/registry/later)")


def test_late_write(stack):
    """A write while the target opens is reported, and an expiry in kine is no write."""
    kine, target = start_kine(stack, "http"), start_target(stack)
    kine.database.create_keys([("/registry/masterleases/10.0.0.1", b"endpoint", 8)])
    kine.start("http")
    sink = Relay(
        stack, target.endpoints, "requests", lambda chunk, _: FINAL_BATCH in chunk, lambda: kine.put("/registry/a", "b")
    )
    migration = Migration(stack, kine.url, sink.url, "--cut-over")
    migration.ends(1, "the new cluster lacks these writes (/registry/a)")
    assert "waiting again" not in migration.output(), "the expiry delayed the cut-over"
    kine.delete("/registry/a")
    check_copied(kine, target)


def test_write_during_comparison(stack):
    """A write during the final comparison is carried over."""
    kine, target = start_kine(stack, "http"), start_target(stack)
    lists = itertools.count(1)

    def is_second_list(chunk, _):
        return b"/bootstrap/" in chunk and next(lists) == 2

    source = Relay(stack, kine.url, "responses", is_second_list, lambda: kine.put("/registry/a", "b"))
    Migration(stack, source.url, target.endpoints, "--cut-over").ends(0, "copied new writes to kine (/registry/a)")
    check_copied(kine, target)


def test_outage(stack):
    """A kine that stops is reported while the command retries, and the next run finishes."""
    kine, target = start_kine(stack, "unix", 10), start_target(stack)
    waiting = Migration(stack, kine.url, target.endpoints, "--cut-over")
    waiting.await_line("that no client writes")
    kine.stop()
    waiting.await_line("retrying for up to")
    waiting.process.kill()
    kine.start("unix")
    Migration(stack, kine.url.replace("unix:", "unixs:"), target.endpoints).ends(1, "unix:// instead of unixs://")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "cut over")
    check_copied(kine, target)


def test_old_release(stack):
    """kine v0.13 moves to a cluster that requires client certificates, with --user."""
    kine, target = start_kine(stack, "unix", 2500, is_old=True), start_target(stack, tls="mutual")
    kine.put("/registry/pods/1", "updated")
    kine.delete("/registry/pods/2")
    files, rows = target.certificates, kine.database.rows()
    flags = [f"--cacert={files.ca}", f"--cert={files.client_cert}", f"--key={files.client_key}", "--user=root:secret"]
    migration = Migration(stack, kine.url, target.endpoints, "--cut-over", "--output=json", *flags)
    migration.ends(0)
    report = json.loads(migration.output()[migration.output().index("{") :])
    assert (report["cut_over"], report["revision"], report["keys"]) == (True, rows[-1].id, 2502)
    assert kine.database.rows() == rows
    check_copied(kine, target)


def test_refusals(stack):
    """A target with keys, with users or with another database's keys is refused and keeps its data."""
    kine, used, guarded = start_kine(stack, "unix", 10), start_target(stack), start_target(stack)
    cli(used, "put", "own", "key", retryable_codes=UNAVAILABLE)
    for words in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
        cli(guarded, *words.split(), retryable_codes=UNAVAILABLE)
    Migration(stack, kine.url, used.endpoints, "--cut-over").ends(1, "empty")
    Migration(stack, kine.url, guarded.endpoints, "--cut-over", "--user=root:secret").ends(1, "empty")
    Migration(stack, kine.url, guarded.endpoints, "--cut-over").ends(1, "log in with --user")
    cli(used, "put", "own", "still", retryable_codes=UNAVAILABLE)
    assert used[0].revision() == 3

    target = start_target(stack)
    Migration(stack, kine.url, target.endpoints).ends(0)
    for key_count in (5, 20):
        other = start_kine(stack, "unix", key_count)
        Migration(stack, other.url, target.endpoints, "--cut-over").ends(1, "restored or replaced", "To reopen it")
    check_copied(kine, target)
