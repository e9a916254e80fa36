"""Injects what clients and operators do through the API: exhausted limits, floods and mistaken commands."""

import contextlib
import os
import resource

from lib.client import REQUEST_ERRORS, encode
from lib.grpc_client import Connection, message
from lib.member import Member, free_url
from lib.outcome import wait_for
from lib.resources import MIB

from ..judge import PREFIX, TIMEOUT_SECONDS, Refusal, Session
from ..site import APPLICATION, Site
from .fault import Repair, fault


def leak_watches(site: Site, victim: Member, count: int) -> Repair:
    """Each has a connection of its own. The leak continues, so that it also takes the slots that others free."""
    sessions: list[Session] = []

    def leak(_: Member) -> None:
        for _number in range(count - len(sessions)):
            with contextlib.suppress(Refusal, *REQUEST_ERRORS), contextlib.ExitStack() as stack:
                (session := stack.enter_context(Session(victim))).watch()
                sessions.append(session)
                stack.pop_all()
                continue
            break

    def repair() -> None:
        probe.stop(wait=True)
        for session in sessions:
            session.connection.close()

    probe = site.bed.probe([victim], leak, 1)
    return repair


@fault("member_not_started", excludes="pair five")
def member_never_started(site: Site, victim: Member) -> Repair:
    url = free_url(victim.peer.partition(":")[0])
    wait_for("the addition", lambda: site.root(victim).call("cluster/member/add", peerURLs=[url]))
    # The advice must end it.
    return lambda: None


@fault("requests_refused", flags="--max-leases=200", excludes="etcd")
def lease_leak(site: Site, victim: Member) -> None:
    client = site.root(victim)
    while client.try_call("lease/grant", TTL=600):
        pass


@fault("requests_throttled prefix_quota", excludes="etcd")
def prefix_full(site: Site, _: Member) -> None:
    client = site.root(site.cluster[0])
    wait_for("the quota", lambda: site.doctor.succeeds("quota", "set", "/tenant/", "--keys=1"))
    site.judge.add(site.cluster[0], lambda: client.put(f"/tenant/{os.urandom(4).hex()}", timeout=TIMEOUT_SECONDS))


@fault("requests_throttled", excludes="etcd")
def prefix_rate(site: Site, _: Member) -> None:
    client = site.root(site.cluster[0])
    wait_for("the quota", lambda: site.doctor.succeeds("quota", "set", "/rate/", "--writes-per-second=1"))
    site.judge.add(site.cluster[0], lambda: client.put("/rate/key", timeout=TIMEOUT_SECONDS))


@fault("access_denied", needs="auth")
def permission_revoked(site: Site, victim: Member) -> None:
    site.root(victim).call("auth/user/revoke", name=APPLICATION[0], role=APPLICATION[0])


@fault("access_denied requests_refused", needs="auth", excludes="etcd", flags="--max-failed-logins=3")
def password_changed(site: Site, victim: Member) -> None:
    site.root(victim).call("auth/user/changepw", name=APPLICATION[0], password="another")


@fault(flags="--max-answer-bytes=2097152", excludes="etcd tls auth")
def responses_unread(site: Site, victim: Member) -> None:
    def read() -> None:
        with Connection(victim.url, TIMEOUT_SECONDS) as connection:
            connection.call("KV/Range", message((1, b"/large")))

    victim.put("/large", bytes(MIB // 2))
    stalled = site.bed.enter_context(Connection(victim.url))
    for _ in range(40):
        stalled.send("KV/Range", message((1, b"/large")))
    site.judge.add(victim, read)


@fault(excludes="tls auth")
def watchers_stall(site: Site, victim: Member) -> None:
    stalled = site.bed.enter_context(Connection(victim.url))
    for _ in range(12):
        stalled.send("Watch/Watch", message((1, message((1, b"/watched")))), end_stream=False)
    site.bed.fill(victim, [b"/watched"] * 8, 100_000)


# A busy machine may not reach the rate of a heavy client.
@fault(excludes="etcd network syncs five")
def flood(site: Site, _: Member) -> Repair:
    load = ["--rate=1500", "--clients=128", "--keys=100", "--value-bytes=8", "--no-preload", "--duration=15s"]
    return site.bed.enter_context(site.doctor.running("bench", "put", *load)).kill


@fault("quota_reached", flags="--quota-backend-bytes=8000000")
def quota_full(site: Site, victim: Member) -> Repair:
    client = site.root(victim)
    # On etcd, history fills it.
    keys = (encode("/full/" + ("" if "etcd" in site.features else str(number))) for number in range(1000))
    wait_for("the quota", lambda: not client.try_call("kv/put", key=next(keys), value=encode(bytes(400_000))))
    return lambda: site.doctor.almadia("del", "--prefix", "/full/")


@fault("memory_full", flags="--memory-budget-bytes=32MiB", excludes="etcd network five")
def memory_full(site: Site, victim: Member) -> None:
    client = site.root(victim)
    with contextlib.suppress(*REQUEST_ERRORS):
        for _ in range(1000):
            client.put_all({f"/long/{os.urandom(2000).hex()}": "" for _ in range(50)})


@fault("alarm", on_etcd="quota_reached")
def alarm_raised(site: Site, victim: Member) -> Repair:
    client = site.root(victim)
    client.call("maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=client.status()["leader"])
    return lambda: None


@fault("isolated@", flags="--enable-fault-injection", excludes="etcd")
def isolated(site: Site, victim: Member) -> Repair:
    site.doctor.almadia("fault", "isolate", victim.name)
    return lambda: None


@fault("requests_refused@", flags="--max-request-bytes=600000")
def request_too_large(site: Site, victim: Member) -> None:
    client, value = site.root(victim), encode(bytes(610_000))
    site.judge.add(victim, lambda: client.call("kv/put", TIMEOUT_SECONDS, key=encode("/large"), value=value))


@fault("requests_refused@", flags="--max-txn-ops=64")
def transaction_too_long(site: Site, victim: Member) -> None:
    client, reads = site.root(victim), [{"request_range": {"key": encode(PREFIX)}}] * 65
    site.judge.add(victim, lambda: client.call("kv/txn", TIMEOUT_SECONDS, success=reads))


@fault("requests_refused@", flags="--max-watches-per-stream=2", excludes="etcd auth")
def stream_full_of_watches(site: Site, victim: Member) -> None:
    def watch() -> None:
        with Session(victim) as session:
            session.watch(3)

    site.judge.add(victim, watch)


@fault("requests_refused@ limit_near@", flags="--max-concurrent-streams=16", excludes="etcd tls auth")
def connection_full_of_streams(site: Site, victim: Member) -> None:
    def read() -> None:
        # A gRPC client would wait for a stream until its deadline.
        if not connection.has_free_stream():
            raise TimeoutError

    connection = site.bed.enter_context(Connection(victim.url))
    for _ in range(16):
        connection.send("Watch/Watch", message((1, message((1, b"/key")))), end_stream=False)
    site.judge.add(victim, read)


@fault(flags="--max-cancelled-requests=1 --max-concurrent-streams=16", excludes="etcd tls auth")
def requests_cancelled(site: Site, victim: Member) -> None:
    def cancel_and_read() -> None:
        with Connection(victim.url, TIMEOUT_SECONDS) as connection:
            for _ in range(24):
                connection.send("KV/Range", message((1, b"/key")), cancel=True)
            connection.call("KV/Range", message((1, b"/key")))

    site.judge.add(victim, cancel_and_read)


@fault("requests_refused@", flags="--max-unfinished-bytes=4194304 --client-body-timeout=1s", excludes="etcd")
def uploads_stall(site: Site, victim: Member) -> None:
    def upload() -> None:
        with Session(victim) as session:
            session.connection.request("POST", "/v3/kv/put", b" " * (MIB + MIB // 4), {"Content-Length": "1400000"})
            raise Refusal(session.connection.getresponse().read().decode())

    site.judge.add(victim, upload)


@fault("requests_refused@", flags="--max-watches=20", excludes="etcd auth")
def watch_leak(site: Site, victim: Member) -> Repair:
    return leak_watches(site, victim, 20)


@fault("connections_refused@", flags="--max-client-connections=40", excludes="etcd auth")
def connection_leak(site: Site, victim: Member) -> Repair:
    return leak_watches(site, victim, 40)


@fault()
def no_file_descriptors(_: Site, victim: Member) -> None:
    assert victim.pid
    resource.prlimit(victim.pid, resource.RLIMIT_NOFILE, (3, 3))
