"""Checks archives, history and undo against a real etcd, through faults."""

import json
import random

import pytest

from lib.client import encode
from lib.member import ALMADIA, Member
from lib.outcome import wait_for
from lib.probe import repeated
from lib.tools import install

from .etcd_site import Site

pytestmark = pytest.mark.retry_timeouts

FOLLOW = "almadia backup follow backups"


def test_only_undo_writes(stack, etcd):
    site = Site(stack, etcd)
    site.member.call("lease/grant", ID=1, TTL=3600)
    site.member.put("/app/a", "1", lease=1)
    for key, kind, metadata in [
        ("namespaces/shop", "Namespace", {"name": "shop", "uid": "1"}),
        ("configmaps/shop/a", "ConfigMap", {"name": "a", "namespace": "shop", "uid": "2"}),
    ]:
        site.member.put(f"/registry/{key}", json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata}))
    point = site.member.put("/app/b", "1")
    with site.unwritten():
        site.follow(FOLLOW).stop()
    site.run("etcdctl del /app/ --prefix; etcdctl del /registry/configmaps/shop/a")
    with site.unwritten():
        follower = site.follow(f"{FOLLOW} --snapshot-every 1s")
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
    assert list(site.member.get_prefix("/app/")) == ["/app/b"]
    min(site.root.glob("backups/archive/*.db")).unlink()
    site.run("almadia backup verify backups", "the first snapshot of timeline 1 is missing")
    site.run("truncate -s -32 backups/archive/*.db; almadia backup verify backups", "it is truncated", code=1)


def write_some(site, chance):
    """Writes transactions with an excluded key, puts with a new lease, and a deletion. Returns the last revision."""
    lease = site.member.call("lease/grant", TTL=600)["ID"]
    for _ in range(10):
        gone, *keys = (encode(f"/app/{number}") for number in chance.sample(range(12), 3))
        value = encode(str(chance.random()))
        puts = [{"key": key, "value": value, "lease": chance.choice([0, lease])} for key in [encode("/noise/"), *keys]]
        operations = [*({"request_put": put} for put in puts), {"request_delete_range": {"key": gone}}]
        site.member.call("kv/txn", success=operations)
    return site.member.put("/noise/", "")


def test_failures(stack, etcd):
    """With passwords and encryption, neither a killed job nor a killed member loses a change."""
    install("need_packages age-keygen=age")
    site, chance = Site(stack, etcd, 3), random.Random(1)
    site.run("""etcdctl user add root:secret; etcdctl user grant-role root root
        etcdctl user add app:app; etcdctl role add app; etcdctl user grant-role app app
        etcdctl role grant-permission app --prefix readwrite /app/; etcdctl auth enable; age-keygen -o key""")
    site.member.log_in("root", "secret")
    site.run(f"{FOLLOW} --user app:app", "permission denied", code=1)
    site.run(f"{FOLLOW} --user root:wrong", "authentication failed", code=1)
    site.env["ALMADIA_USER"] = "root:secret"
    command = f"{FOLLOW} --exclude /noise/ --recipient $(age-keygen -y key)"
    follower = site.follow(command)
    points = [write_some(site, chance)]
    follower.kill()
    write_some(site, chance)
    follower = site.follow(command)
    site.cluster[0].kill()
    site.member.wait()
    points.append(write_some(site, chance))
    site.catch_up(follower)
    follower.stop()

    def history(flags):
        lines = site.run(f"almadia history --prefix /app/ --values {flags} -o json").splitlines()
        return [json.loads(line) | {"time": None} for line in lines]

    live = history("--user app:app")
    assert len({change["revision"] for change in live}) == 30
    assert history("--from backups --identity key") == live
    site.run("almadia history /noise/ --user app:app", "permission denied", code=1)
    site.run("almadia backup verify backups --identity key", "are intact")
    for point, server in zip(points, [[etcd], [ALMADIA, "server"]], strict=True):
        with Member(*server) as restored:
            flags = " ".join(restored.identity())
            if ALMADIA not in server:
                flags = f"--etcd-snapshot point.db; etcdutl snapshot restore point.db {flags}"
            site.run(f"almadia backup restore backups --identity key --to-revision {point} {flags}", "TTL of 3600 s")
            restored.start("secret")
            assert (restored.revision(), restored.pairs("/app/")) == (point, site.member.pairs("/app/", revision=point))
    site.run(f"almadia undo --prefix /app/ --to-revision {points[0]} --delete-created --live-leases overwrite --yes"
             " --user app:app")
    assert site.member.get_prefix("/app/") == site.member.get_prefix("/app/", revision=points[0])


def test_compaction(stack, etcd):
    site = Site(stack, etcd)
    follower = site.follow(FOLLOW)
    point = site.member.put("/app/a", "archived")
    site.run("etcdctl del /app/a")
    follower.stop()
    # A compaction up to the end of the archive loses nothing, and neither does a change of the settings.
    site.compact()
    site.follow(FOLLOW).stop()
    between, follow = site.member.put("/app/a", "between"), f"{FOLLOW} --exclude /noise/"
    site.member.put("/app/a", "later")
    site.follow(follow, timeline=2).stop()
    site.run(f"almadia backup restore backups --to-revision {between} --data-dir between")
    missed = site.member.put("/app/a", "missed")
    last = site.member.put("/app/a", "last")
    site.compact()
    site.follow(follow, timeline=3).check_gap("compaction")
    site.run("almadia backup list backups", "after a gap", "other settings")
    site.run("almadia history /app/a", f"up to revision {last} is compacted", f"reaches back to revision {last} (no")
    site.run(f"almadia undo /app/a --to-revision {missed}", f"nearest restorable point is revision {last}", code=1)
    site.run(f"almadia undo /app/a --to-revision {missed} --from backups", "is in a gap", code=1)
    site.run(f"almadia undo /app/a --to-revision {point} --from backups --yes")
    site.run("etcdctl get /app/a", "archived")


def test_concurrent_compaction(stack, etcd):
    site, key = Site(stack, etcd), "/registry/configmaps/shop/a"
    site.member.put(key, json.dumps({"metadata": {"uid": "1"}, "data": "saved"}))
    # Each resource takes a request, which a compaction can precede.
    for number in range(30):
        site.member.put(f"/registry/example.com/kind{number}/shop/a", json.dumps({"metadata": {}}))
    site.run(f"etcdctl snapshot save saved.db; etcdctl del {key}")
    with repeated(lambda: site.member.call("kv/compaction", revision=site.member.put("/noise/")), 0):
        site.run("almadia kube undo cm/a -n shop --from saved.db --settle 1s --yes", "1 restored")
    site.run(f"etcdctl get {key}", "saved")


def test_restored_etcd(stack, etcd):
    """A restored etcd repeats the ID, revisions, keys and versions. Only the values differ."""
    site = Site(stack, etcd)
    site.member.put("/app/a", "saved")
    site.run("etcdctl snapshot save saved.db")
    follower = site.follow(FOLLOW)
    point = site.member.put("/app/a", "first life")
    follower.stop()
    site.restore("saved.db")
    site.member.put("/app/a", "second life")
    follower = site.follow(FOLLOW, timeline=2)
    follower.check_gap("the cluster was restored")
    undo = f"almadia undo /app/a --to-revision {point} --from backups --yes"
    site.run(undo, "is ambiguous", code=1)

    # Now under the running job, with a bumped revision.
    site.run("almadia backup restore saved.db --etcd-snapshot bumped.db --bump-revision 1000 --mark-compacted")
    site.restore("bumped.db")
    site.catch_up(follower, timeline=3)
    site.run(f"{undo} --timeline 1; etcdctl get /app/a", "first life")
    site.catch_up(follower, timeline=3)

    site.restore("saved.db", "--initial-cluster-token other")
    follower.wait(1)
    site.run(undo, "archive of another cluster", "add --timeline", code=1)
    site.run(f"{undo} --timeline 2; etcdctl get /app/a", "second life")
