"""Checks archives, history and undo against a real etcd, through faults. Started by beside-etcd.sh."""

import contextlib
import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from etcd_guide import guide
from etcd_site import ETCD, Follower, Site, contents, encode, expect

from lib.member import ALMADIA, Member
from lib.outcome import make_timeouts_retryable, wait_for

FOLLOW = "almadia backup follow backups"


def only_undo_writes(stack: contextlib.ExitStack) -> None:
    site = Site(stack)
    site.member.call("lease/grant", ID=1, TTL=3600)
    site.put("/app/a", "1", lease=1)
    for key, kind, metadata in [
        ("namespaces/shop", "Namespace", {"name": "shop", "uid": "1"}),
        ("configmaps/shop/a", "ConfigMap", {"name": "a", "namespace": "shop", "uid": "2"}),
    ]:
        site.put(f"/registry/{key}", json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata}))
    point = site.put("/app/b", "1")
    with site.unwritten():
        Follower(site, FOLLOW).stop()
    site.run("etcdctl del /app/ --prefix; etcdctl del /registry/configmaps/shop/a")
    with site.unwritten():
        follower = Follower(site, f"{FOLLOW} --snapshot-every 1s")
        site.run("almadia backup create series; almadia backup verify backups --report")
        for source in ("", "--from backups", "--from series"):
            site.run(f"almadia history {source}", "delete /app/a", "unknown")
            site.run(f"almadia undo --prefix /app/ --to-revision {point} {source}", "--yes")
            site.run(f"almadia kube undo cm/a -n shop --to-revision {point} {source}", "--yes")
            site.run(f"almadia kube get cm/a -n shop --revision {point} {source}", "kind: ConfigMap")
            site.run(f"almadia kube deleted {source}; almadia kube history cm/a -n shop {source}", "configmap/a")
        site.run("almadia kube undo cm/a -n shop; almadia backup restore backups --etcd-snapshot copy.db")
        for command in ("history --since 1h", "undo /app/b --to-time 1s"):
            site.run(f"almadia {command}", "etcd does not record when", code=1)
        wait_for("a second snapshot", lambda: len(list(site.root.glob("backups/archive/*.db"))) > 1)
        follower.stop()
    site.run("almadia undo /app/b --yes")
    expect([pair["key"] for pair in contents(site.member)], [encode("/app/b")], "the keys after the undo")
    min(site.root.glob("backups/archive/*.db")).unlink()
    site.run("almadia backup verify backups", "the first snapshot of timeline 1 is missing")
    site.run("truncate -s -32 backups/archive/*.db; almadia backup verify backups", "it is truncated", code=1)


def write_some(site: Site, chance: random.Random) -> int:
    """Writes transactions with an excluded key, puts with a new lease, and a deletion. Returns the last revision."""
    lease = site.member.call("lease/grant", TTL=600)["ID"]
    for _ in range(10):
        gone, *keys = (encode(f"/app/{number}") for number in chance.sample(range(12), 3))
        value = encode(str(chance.random()))
        puts = [{"key": key, "value": value, "lease": chance.choice([0, lease])} for key in [encode("/noise/"), *keys]]
        operations = [*({"request_put": put} for put in puts), {"request_delete_range": {"key": gone}}]
        site.member.call("kv/txn", success=operations)
    return site.put("/noise/", "")


def failures(stack: contextlib.ExitStack) -> None:
    """With passwords and encryption, neither a killed job nor a killed member loses a change."""
    site, chance = Site(stack, 3), random.Random(1)
    site.run("""etcdctl user add root:secret; etcdctl user grant-role root root
        etcdctl user add app:app; etcdctl role add app; etcdctl user grant-role app app
        etcdctl role grant-permission app --prefix readwrite /app/; etcdctl auth enable; age-keygen -o key""")
    site.member.log_in("root", "secret")
    site.run(f"{FOLLOW} --user app:app", "permission denied", code=1)
    site.run(f"{FOLLOW} --user root:wrong", "authentication failed", code=1)
    site.env["ALMADIA_USER"] = "root:secret"
    command = f"{FOLLOW} --exclude /noise/ --recipient $(age-keygen -y key)"
    follower = Follower(site, command)
    points = [write_some(site, chance)]
    follower.kill()
    write_some(site, chance)
    follower = Follower(site, command)
    site.cluster[0].kill()
    site.member.wait()
    points.append(write_some(site, chance))
    follower.catch_up()
    follower.stop()

    def history(flags: str) -> list[Any]:
        return [change | {"time": None} for change in site.json(f"almadia history --prefix /app/ --values {flags}")]

    live = history("--user app:app")
    expect(len({change["revision"] for change in live}), 30, "revisions in etcd's history")
    expect(history("--from backups --identity key"), live, "the archived history")
    site.run("almadia history /noise/ --user app:app", "permission denied", code=1)
    site.run("almadia backup verify backups --identity key", "are intact")
    for point, server in zip(points, [[str(ETCD)], [ALMADIA, "server"]], strict=True):
        with Member(*server) as restored:
            flags = " ".join(restored.identity())
            if ALMADIA not in server:
                flags = f"--etcd-snapshot point.db; etcdutl snapshot restore point.db {flags}"
            site.run(f"almadia backup restore backups --identity key --to-revision {point} {flags}", "TTL of 3600 s")
            restored.start("secret")
            expect((restored.revision(), contents(restored)), (point, contents(site.member, point)), "the restore")
    site.run(f"almadia undo --prefix /app/ --to-revision {points[0]} --delete-created --live-leases overwrite --yes"
             " --user app:app")
    found, wanted = ({pair["key"]: pair["value"] for pair in contents(site.member, at)} for at in (0, points[0]))
    expect(found, wanted, "the keys after the undo")


def compaction(stack: contextlib.ExitStack) -> None:
    site = Site(stack)
    follower = Follower(site, FOLLOW)
    point = site.put("/app/a", "archived")
    site.run("etcdctl del /app/a")
    follower.stop()
    # A compaction up to the end of the archive loses nothing, and neither does a change of the settings.
    site.compact()
    Follower(site, FOLLOW).stop()
    between, follow = site.put("/app/a", "between"), f"{FOLLOW} --exclude /noise/"
    site.put("/app/a", "later")
    Follower(site, follow, timeline=2).stop()
    site.run(f"almadia backup restore backups --to-revision {between} --data-dir between")
    missed = site.put("/app/a", "missed")
    last = site.put("/app/a", "last")
    site.compact()
    Follower(site, follow, timeline=3).expect_gap("compaction")
    site.run("almadia backup list backups", "after a gap", "other settings")
    site.run("almadia history /app/a", f"up to revision {last} is compacted", f"reaches back to revision {last} (no")
    site.run(f"almadia undo /app/a --to-revision {missed}", f"nearest restorable point is revision {last}", code=1)
    site.run(f"almadia undo /app/a --to-revision {missed} --from backups", "is in a gap", code=1)
    site.run(f"almadia undo /app/a --to-revision {point} --from backups --yes")
    site.run("etcdctl get /app/a", "archived")


def concurrent_compaction(stack: contextlib.ExitStack) -> None:
    site, key = Site(stack), "/registry/configmaps/shop/a"
    site.put(key, json.dumps({"metadata": {"uid": "1"}, "data": "saved"}))
    # Each resource takes a request, which a compaction can precede.
    for number in range(30):
        site.put(f"/registry/example.com/kind{number}/shop/a", json.dumps({"metadata": {}}))
    site.run(f"etcdctl snapshot save saved.db; etcdctl del {key}")
    with ThreadPoolExecutor(1) as pool:
        undo = pool.submit(site.run, "almadia kube undo cm/a -n shop --from saved.db --settle 1s --yes", "1 restored")
        while not undo.done():
            site.member.call("kv/compaction", revision=site.put("/noise/", ""))
        undo.result()
    site.run(f"etcdctl get {key}", "saved")


def restored_etcd(stack: contextlib.ExitStack) -> None:
    """A restored etcd repeats the ID, revisions, keys and versions. Only the values differ."""
    site = Site(stack)
    site.put("/app/a", "saved")
    site.run("etcdctl snapshot save saved.db")
    follower = Follower(site, FOLLOW)
    point = site.put("/app/a", "first life")
    follower.stop()
    site.restore("saved.db")
    site.put("/app/a", "second life")
    follower = Follower(site, FOLLOW, timeline=2)
    follower.expect_gap("the cluster was restored")
    undo = f"almadia undo /app/a --to-revision {point} --from backups --yes"
    site.run(undo, "is ambiguous", code=1)

    # Now under the running job, with a bumped revision.
    site.run("almadia backup restore saved.db --etcd-snapshot bumped.db --bump-revision 1000 --mark-compacted")
    site.restore("bumped.db")
    follower.catch_up(timeline=3)
    site.run(f"{undo} --timeline 1; etcdctl get /app/a", "first life")
    follower.catch_up(timeline=3)

    site.restore("saved.db", "--initial-cluster-token other")
    expect(follower.process.wait(60), 1, "the exit code beside another cluster")
    site.run(undo, "archive of another cluster", "add --timeline", code=1)
    site.run(f"{undo} --timeline 2; etcdctl get /app/a", "second life")


def main() -> None:
    make_timeouts_retryable()
    known = guide, only_undo_writes, failures, compaction, concurrent_compaction, restored_etcd
    cases = {case.__name__: case for case in known}
    for name in sys.argv[1:] or cases:
        began = time.monotonic()
        with contextlib.ExitStack() as stack:
            cases[name](stack)
        print(f"beside etcd: {name} passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
