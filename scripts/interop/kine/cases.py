"""Tests `almadia migrate` from kine; ../kine.sh runs it. The cases mostly wait, so they run at the same time."""

import base64
import functools
import hashlib
import itertools
import json
import signal
import subprocess
import sys
import threading
import time
import urllib.error
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from datastore import Database, Kine, MariaDb, Postgres, Row, Sqlite, almadia
from relay import Relay

from lib.cluster import Cluster, MemberSpec, Tls
from lib.control_plane import VERSION, ControlPlane, conda_program
from lib.member import ALMADIA
from lib.outcome import RETRYABLE, SKIPPED, fail, is_timeout, make_timeouts_retryable, retryable

EVENT_TTL_SECONDS = 30
CONFIG_MAPS, EVENTS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/events"
# In an ImportBatch, the field is_final and the tag of the first lease.
FINAL_BATCH = b"\x28\x01\x32"


def expect(what: str, actual: object, expected: object) -> None:
    if isinstance(actual, dict) and isinstance(expected, dict):
        for key in sorted(actual.keys() | expected.keys()):
            expect(f"{what}: {key}", actual.get(key), expected.get(key))
    elif actual != expected:
        fail(f"{what}: {actual!r:.1000} instead of {expected!r:.1000}")


def start_target(stack: ExitStack, size: int = 1, tls: Tls = "none") -> Cluster:
    cluster = stack.enter_context(Cluster([MemberSpec(flags=["--election-timeout=5000"])] * size, tls=tls))
    cluster.start()
    return cluster


def start_kine(stack: ExitStack, scheme: str, key_count: int = 0, program: str = "kine") -> Kine:
    """Returns kine on SQLite with these many small keys, in another order than their revisions, and some others."""
    database = Sqlite(stack)
    kine = Kine(stack, database, program)
    kine.start(scheme)
    kine.stop()
    keys = [(f"/registry/pods/{number * 7919 % key_count}", b"pod %d" % number, 0) for number in range(key_count)]
    database.create_keys([*keys, ("/bootstrap/1a2b", b"\0\xffcertificates", 0), ("/registry/events/a", b"", 3660)])
    kine.start(scheme)
    return kine


class Migration:
    """A running `almadia migrate`."""

    def __init__(self, stack: ExitStack, source: str, target: str, *flags: str) -> None:
        command = [ALMADIA, "migrate", f"--from={source}", f"--endpoints={target}", "--timeout=1m", *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        self.output = ""

    def await_line(self, text: str) -> None:
        for line in self.process.stdout or []:
            self.output += line
            if text in line:
                return
        fail(f"migrate ended without printing {text!r}: {self.output}")

    def ends(self, code: int, *texts: str) -> None:
        self.process.wait(timeout=300)
        self.output += "".join(self.process.stdout or [])
        if self.process.returncode != code or not all(text in self.output for text in texts):
            fail(f"expected code {code} and {texts}, but migrate ended with {self.process.returncode}: {self.output}")


def expect_copied(kine: Kine, target: Cluster) -> None:
    """Compares the target with kine's table: keys, values, both revisions and TTLs."""
    pairs = target[0].call("kv/range", key="AA==", range_end="AA==")["kvs"]
    copies = {
        base64.b64decode(pair["key"]).decode(): (
            hashlib.md5(base64.b64decode(pair.get("value", ""))).hexdigest(),
            int(pair["create_revision"]),
            int(pair["mod_revision"]),
            int(pair.get("lease", 0)),
        )
        for pair in pairs
    }
    originals = {
        name: (row.value_md5, row.id if row.created else row.create_revision, row.id, row.lease)
        for name, row in kine.live_rows().items()
    }
    expect("the copy", copies, originals)


def expect_unchanged(kine: Kine, before: list[Row]) -> None:
    expect("kine's table", dict(enumerate(kine.database.rows())), dict(enumerate(before)))


def objects(plane: ControlPlane) -> dict[str, Any]:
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


def create_objects(plane: ControlPlane) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"plural": "toys", "kind": "Toy"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": versions}
    definition = {"metadata": {"name": "toys.example.com"}, "spec": spec}
    plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    plane.wait_for("the custom resource", lambda: plane.get("/apis/example.com/v1/toys"))
    toy = {"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": "ball"}, "color": "red"}
    plane.request("POST", "/apis/example.com/v1/toys", toy)
    secret = {"metadata": {"name": "large"}, "stringData": {"key": "s" * 1_000_000}}
    plane.request("POST", "/api/v1/namespaces/default/secrets", secret)


def write_config_maps(plane: ControlPlane, stop: threading.Event) -> None:
    """Creates and updates ConfigMaps, and deletes every second one later."""
    with plane.one_connection():
        for number in itertools.count():
            created = plane.request("POST", CONFIG_MAPS, {"metadata": {"name": f"map-{number}"}})
            plane.request("PUT", f"{CONFIG_MAPS}/map-{number}", created | {"data": {"number": str(number)}})
            if number % 2:
                plane.request("DELETE", f"{CONFIG_MAPS}/map-{number // 2}")
            if stop.wait(0.1):
                return


def run_kubernetes(stack: ExitStack, kine: Kine, target: Cluster, is_idle: bool) -> dict[str, Any]:
    """Copies while an API server runs on kine. Returns its objects after it has stopped."""
    flags = [f"--event-ttl={EVENT_TTL_SECONDS}s"]
    with Cluster(1) as unused, ControlPlane(unused, controllers=False, flags=flags, endpoints=kine.url) as plane:
        plane.start()
        create_objects(plane)
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_config_maps, plane, stop)
            try:
                Migration(stack, kine.url, target.endpoints).ends(0, "copied", "--cut-over")
                if is_idle:
                    stop.set()
                Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "still writing to kine")
            finally:
                stop.set()
            writer.result()
        plane.request("POST", EVENTS, {"metadata": {"name": "expiring"}, "involvedObject": {"namespace": "default"}})
        return objects(plane)


def expect_same_kubernetes(target: Cluster, before: dict[str, Any], cut_over_at: float) -> None:
    revisions = [int(item["metadata"]["resourceVersion"]) for item in before.values()]
    with ControlPlane(target, controllers=False) as plane:
        plane.start()
        after = objects(plane)
        if time.monotonic() > cut_over_at + EVENT_TTL_SECONDS - 5:
            # The comparison with kine's table has covered them.
            print("interop: SKIPPED: comparing Events through the API server, which started too slowly", flush=True)
            before, after = (
                {name: item for name, item in side.items() if "/events/" not in name} for side in (before, after)
            )
        expect("objects", after, before)
        expect("the custom resource was compared", "/apis/example.com/v1/toys/None/ball" in after, True)
        try:
            plane.get(f"{CONFIG_MAPS}?resourceVersion={min(revisions)}&resourceVersionMatch=Exact")
            fail("a resourceVersion without history was served")
        except urllib.error.HTTPError as error:
            expect("the status for an old resourceVersion", error.code, 410)
        held = next(item for name, item in before.items() if "/configmaps/default/" in name)
        updated = plane.request("PUT", f"{CONFIG_MAPS}/{held['metadata']['name']}", held | {"data": {"on": "almadia"}})
        expect("the revision has grown", int(updated["metadata"]["resourceVersion"]) > max(revisions), True)
        while plane.get(f"{EVENTS}/expiring"):
            expect("the Event is overdue", time.monotonic() > cut_over_at + 3 * EVENT_TTL_SECONDS, False)
            time.sleep(0.5)
        expect("the Event had its TTL", time.monotonic() > cut_over_at + EVENT_TTL_SECONDS - 5, True)


def cut_over_kubernetes(stack: ExitStack, kine: Kine, target: Cluster, before: dict[str, Any], *flags: str) -> None:
    rows, started_at = kine.database.rows(), time.monotonic()
    Migration(stack, kine.url, target.endpoints, "--cut-over", *flags).ends(0, f"cut over at revision {rows[-1].id}")
    cut_over_at = time.monotonic()
    kine.stop()
    if cut_over_at - started_at > EVENT_TTL_SECONDS - 3:
        retryable("the cut-over took so long that kine may have expired the Event")
    expect_unchanged(kine, rows)
    expect_copied(kine, target)
    expect_same_kubernetes(target, before, cut_over_at)


def sqlite(stack: ExitStack) -> None:
    """Kubernetes moves from SQLite, through a Unix socket without and with TLS; a busy API server is noticed"""
    kine, target = Kine(stack, Sqlite(stack)), start_target(stack)
    kine.start("unix")
    before = run_kubernetes(stack, kine, target, is_idle=False)
    files = stack.enter_context(Cluster(1, tls="server")).certificates or fail("no certificates")
    kine.start("unixs", [f"--server-cert-file={files.member_cert}", f"--server-key-file={files.member_key}"])
    Migration(stack, kine.url.replace("unixs:", "unix:"), target.endpoints).ends(1, "use a unixs:// URL")
    cut_over_kubernetes(stack, kine, target, before, f"--from-cacert={files.ca}")


def postgres(stack: ExitStack) -> None:
    """Kubernetes moves from PostgreSQL to three members; an idle API server is noticed"""
    kine, target = Kine(stack, Postgres(stack)), start_target(stack, 3)
    kine.start("http")
    before = run_kubernetes(stack, kine, target, is_idle=True)
    kine.start("unix")
    cut_over_kubernetes(stack, kine, target, before)


def cut_over_mixed_keys(stack: ExitStack, database: Database, *more_keys: str) -> None:
    """Migrates several pages of keys whose order depends on the collation, after the empty database was refused."""
    kine, target = Kine(stack, database), start_target(stack)
    kine.start("unix")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "database is empty")
    # A closed target would reject even this deletion, which leaves it empty.
    almadia("del", "missing", f"--endpoints={target.endpoints}")
    kine.stop()
    if isinstance(database, Postgres):
        database.use_legacy_collation()
    pods = [f"/registry/pods/{'aB_-z~'[number % 6]}{number}" for number in range(1500)]
    database.create_keys((key, b"v", 0) for key in [*pods, "/bootstrap/1a2b", "#first", "Zone", "~last", *more_keys])
    kine.start("unix")
    kine.put(pods[0], "updated")
    kine.delete(pods[1])
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "cut over")
    expect_copied(kine, target)


def mariadb(stack: ExitStack) -> None:
    """all keys move from MariaDB, whose keys are ASCII; an empty database is refused"""
    cut_over_mixed_keys(stack, MariaDb(stack), "\x7f\x7fend")


def legacy_collation(stack: ExitStack) -> None:
    """all keys move from PostgreSQL with a linguistic collation; an empty database is refused"""
    cut_over_mixed_keys(stack, Postgres(stack), "über")


def disturbed(stack: ExitStack) -> None:
    """20,000 keys and large values arrive despite a compaction, a killed command and writes"""
    kine, target = start_kine(stack, "http", 20_000), start_target(stack)
    assert isinstance(kine.database, Sqlite)
    large = [(f"/registry/large/{number}", bytes([number]) * 2_000_000, 0) for number in range(3)]
    kine.database.create_keys([*large, ("#first", b"1", 0), ("zone", b"2", 0), ("über", b"3", 0)])
    kine.start("http")

    def compact() -> None:
        kine.delete("/registry/pods/9999")
        kine.put("/registry/pods/9998", "compacted")
        almadia("compact", str(kine.database.rows()[-1].id), f"--endpoints={kine.url}")

    source = Relay(stack, kine.url, "responses", lambda chunk, _: b"/registry/pods/102" in chunk, compact)
    sink = Relay(stack, target.endpoints, "requests", lambda _, total: total > 600_000, lambda: killed.process.kill())
    killed = Migration(stack, source.url, sink.url, "--cut-over")
    killed.ends(-signal.SIGKILL, "has been compacted")
    expect("a part was copied", 1 < target[0].revision() < 20_000, True)

    kine.delete("/registry/pods/0")
    kine.put("/registry/pods/7919", "updated")
    resumed = Migration(stack, kine.url, target.endpoints, "--cut-over")
    resumed.await_line("that no client writes")
    kine.put("/registry/late", "carried")
    resumed.ends(0, "copied new writes to kine (/registry/late)", "cut over")
    target[0].kill()
    target.start()
    expect_copied(kine, target)

    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "already completed")
    kine.put("/registry/later", "reported")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(1, "now differ (/registry/later)")


def late_write(stack: ExitStack) -> None:
    """a write while the target opens is reported, and an expiry in kine is no write"""
    kine, target = start_kine(stack, "http"), start_target(stack)
    assert isinstance(kine.database, Sqlite)
    kine.database.create_keys([("/registry/masterleases/10.0.0.1", b"endpoint", 8)])
    kine.start("http")
    sink = Relay(
        stack, target.endpoints, "requests", lambda chunk, _: FINAL_BATCH in chunk, lambda: kine.put("/registry/a", "b")
    )
    migration = Migration(stack, kine.url, sink.url, "--cut-over")
    migration.ends(1, "the new cluster lacks these writes (/registry/a)")
    expect("the expiry delayed the cut-over", "waiting again" in migration.output, False)
    kine.delete("/registry/a")
    expect_copied(kine, target)


def write_during_comparison(stack: ExitStack) -> None:
    """a write during the final comparison is carried over"""
    kine, target = start_kine(stack, "http"), start_target(stack)
    lists = itertools.count(1)

    def is_second_list(chunk: bytes, _: int) -> bool:
        return b"/bootstrap/" in chunk and next(lists) == 2

    source = Relay(stack, kine.url, "responses", is_second_list, lambda: kine.put("/registry/a", "b"))
    Migration(stack, source.url, target.endpoints, "--cut-over").ends(0, "copied new writes to kine (/registry/a)")
    expect_copied(kine, target)


def outage(stack: ExitStack) -> None:
    """a kine that stops is reported while the command retries, and the next run finishes"""
    kine, target = start_kine(stack, "unix", 10), start_target(stack)
    waiting = Migration(stack, kine.url, target.endpoints, "--cut-over")
    waiting.await_line("that no client writes")
    kine.stop()
    waiting.await_line("retrying for up to")
    waiting.process.kill()
    kine.start("unix")
    Migration(stack, kine.url.replace("unix:", "unixs:"), target.endpoints).ends(1, "unix:// instead of unixs://")
    Migration(stack, kine.url, target.endpoints, "--cut-over").ends(0, "cut over")
    expect_copied(kine, target)


def old_release(stack: ExitStack) -> None:
    """kine v0.13 moves to a cluster that requires client certificates, with --user"""
    kine, target = start_kine(stack, "unix", 2500, "kine-old"), start_target(stack, tls="mutual")
    kine.put("/registry/pods/1", "updated")
    kine.delete("/registry/pods/2")
    files, rows = target.certificates or fail("no certificates"), kine.database.rows()
    flags = [f"--cacert={files.ca}", f"--cert={files.client_cert}", f"--key={files.client_key}", "--user=root:secret"]
    migration = Migration(stack, kine.url, target.endpoints, "--cut-over", "--output=json", *flags)
    migration.ends(0)
    report = json.loads(migration.output[migration.output.index("{") :])
    expect("the report", (report["cut_over"], report["revision"], report["keys"]), (True, rows[-1].id, 2502))
    expect_unchanged(kine, rows)
    expect_copied(kine, target)


def refusals(stack: ExitStack) -> None:
    """a target with keys, with users or with another database's keys is refused and keeps its data"""
    kine, used, guarded = start_kine(stack, "unix", 10), start_target(stack), start_target(stack)
    almadia("put", "own", "key", f"--endpoints={used.endpoints}")
    for words in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
        almadia(*words.split(), f"--endpoints={guarded.endpoints}")
    Migration(stack, kine.url, used.endpoints, "--cut-over").ends(1, "empty")
    Migration(stack, kine.url, guarded.endpoints, "--cut-over", "--user=root:secret").ends(1, "empty")
    Migration(stack, kine.url, guarded.endpoints, "--cut-over").ends(1, "log in with --user")
    almadia("put", "own", "still", f"--endpoints={used.endpoints}")
    expect("the revision of the used target", used[0].revision(), 3)

    target = start_target(stack)
    Migration(stack, kine.url, target.endpoints).ends(0)
    for key_count in (5, 20):
        other = start_kine(stack, "unix", key_count)
        Migration(stack, other.url, target.endpoints, "--cut-over").ends(1, "restored or replaced", "To reopen it")
    expect_copied(kine, target)


def run(case: Callable[[ExitStack], None]) -> None:
    with ExitStack() as stack:
        case(stack)
    print(f"interop: OK: {case.__doc__}", flush=True)


def main() -> None:
    make_timeouts_retryable()
    # Without unwinding, the programs would keep running.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    databases = sqlite, postgres, mariadb, legacy_collation
    every_case = *databases, disturbed, late_write, write_during_comparison, outage, old_release, refusals
    cases = {case.__name__: case for case in every_case}
    chosen = [cases.get(name) or fail(f"there is no case {name}") for name in sys.argv[1:] or cases]
    conda_program("kube-apiserver", f"kubernetes-server={VERSION}")
    with ThreadPoolExecutor(len(chosen)) as pool:
        errors = [error for future in [pool.submit(run, case) for case in chosen] if (error := future.exception())]
    if errors:
        # A wrong result in one case must not be retried because another case missed a deadline.
        raise min(errors, key=lambda error: getattr(error, "code", None) in (SKIPPED, RETRYABLE) or is_timeout(error))


if __name__ == "__main__":
    main()
