"""Lists the commands whose cost to etcd `bench.py beside-etcd` measures. A test requires every command to be here."""

import dataclasses

from .long_history import PODS, SETTINGS

# In place of a phrase: the last revision has reached the archive or the target.
CAUGHT_UP = "(caught up)"


@dataclasses.dataclass(frozen=True)
class Command:
    """`says` must be in its output. A command that runs until it is stopped has done its work once it says that."""

    line: str
    says: str
    is_endless: bool = False
    is_writing: bool = False


# `archive` ends before the long history, at the revision {point}.
# {target} is an empty cluster of Almadia, and {copy} that cluster as the previous command has left it.
MEASURED = (
    Command("snapshot save saved.db", "verified"),
    Command("backup create series", "stored"),
    Command("backup follow new", "stored a snapshot", is_endless=True),
    Command("backup follow archive", CAUGHT_UP, is_endless=True),
    Command("backup verify archive --report", "intact"),
    Command(f"history {SETTINGS} --values", "delete"),
    Command(f"undo --prefix {PODS} --to-revision {{recent}}", "revision"),
    Command(f"undo {SETTINGS} --to-revision {{point}} --from archive", "--yes"),
    Command("kube changes --kind cm", "configmap/settings"),
    Command("kube deleted", "configmap/settings"),
    Command("kube history cm/settings -n shop", "delete"),
    Command("kube get cm/settings -n shop --revision {point}", "kind: ConfigMap"),
    Command("kube undo cm/settings -n shop", "--yes"),
    Command("doctor", ""),
    Command("make-mirror {target} --prefix /registry/", CAUGHT_UP, is_endless=True),
    Command("make-mirror {target} --prefix /registry/services/ --rev {point}", CAUGHT_UP, is_endless=True),
    Command("migrate --from {etcd} --endpoints {target}", "initial copy complete", is_endless=True),
    Command("migrate --from {etcd} --endpoints {copy} --verify", "SAME"),
    Command("kube undo cm/settings -n shop --settle 1s --yes", "1 restored", is_writing=True),
    Command("migrate --from {etcd} --endpoints {copy} --cut-over", "cut over", is_writing=True),
)

EXEMPT = {
    "it sends the requests that the user names, as etcdctl does": """
        put, get, del, txn, watch, lock, elect, lease grant, lease revoke, lease keep-alive, lease ttl, lease list,
        status, health, endpoint status, endpoint health, endpoint hashkv, hashkv, members, member add, member remove,
        member update, member promote, member list, move-leader, compact, defrag, alarm list, alarm disarm,
        downgrade validate, downgrade enable, downgrade cancel, auth enable, auth disable, auth status, user add,
        user get, user list, user delete, user passwd, user grant-role, user revoke-role, role add, role get, role list,
        role delete, role grant, role revoke""",
    "it writes a few keys of its own, or generates load on purpose": """
        witness check, check, bench failover, bench kubernetes""",
    "etcd does not implement its call": """
        retention status, retention set, retention erase, log, du, top, quota set, quota list, quota delete,
        quota preset, quota apply, fault isolate, fault heal, fault status, fault crash""",
    "it reads no data from a running store": """
        server, demo, verify, snapshot status, snapshot restore, backup list, backup restore, cert ca, cert server,
        cert peer, cert client, cert revoke, cert show, version, completions""",
}
