"""The drill of `almadia doctor`: each scenario causes an incident, expects its cause first, and then ends it."""

import base64
import contextlib
import functools
import itertools
import os
import shutil
import subprocess
from collections.abc import Iterator

from clients import encode, try_call
from doctor import Doctor
from scenario import Measurement, Scenario, errors, timeouts
from sync_delay import HANG
from testbed import Testbed, fill_volume, shifted_clock

from lib.cluster import Cluster, MemberSpec
from lib.member import LOOPBACK, Member, bootstrap
from lib.outcome import fail, wait_for

Results = Iterator[Measurement]


def begin(bed: Testbed, *options: str) -> tuple[Doctor, Member, Member, Member]:
    """Returns the doctor of a healthy cluster, the leader and two followers."""
    doctor = Doctor(bed, *options)
    wait_for("a healthy cluster", lambda: doctor.is_healthy("--ignore=frequent_elections"))
    leader, followers = bed.roles()
    return doctor, leader, followers[0], followers[1]


@contextlib.contextmanager
def running(doctor: Doctor, *words: str) -> Iterator[None]:
    command = [doctor.bed.binary, "--endpoints", doctor.endpoints, *words]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def wipe(member: Member) -> None:
    member.kill()
    shutil.rmtree(member.data_dir)
    member.spawn()


def delay_links(bed: Testbed, member: Member) -> None:
    for link in bed.network.outgoing(bed.index(member)):
        link.delay_seconds = 0.2


def healthy(bed: Testbed) -> Results:
    """nothing is wrong"""
    bed.start(volume_mib=None)
    doctor, *members = begin(bed)
    count = bed.scaled(100)
    yield timeouts(f"problems in {count} idle runs", doctor.false_alarms(count))
    with running(doctor, "bench", "mix", "--rate=300", "--clients=16", "--keys=200", "--duration=10m", "--target=any"):
        yield timeouts(f"problems in {count} runs under load", doctor.false_alarms(count))
    notes = {"busiest_client", "failure_tolerance", "backup", "undo_reach"}
    yield errors("missing notes", len(notes - set(doctor.kinds())))
    yield doctor.allows_only(*members)


def slow_disk(bed: Testbed) -> Results:
    """a follower's syncs take 300 ms on an idle cluster"""
    bed.start(slow_disks=True)
    doctor, _, slow, _ = begin(bed)
    bed.delay_syncs(0.3, [slow])
    yield doctor.names(("slow_disk", slow))
    yield doctor.allows_only(slow)
    bed.delay_syncs(0)
    yield doctor.ends()


def all_disks_slow(bed: Testbed) -> Results:
    """all syncs take 1.5 s"""
    bed.start(slow_disks=True)
    doctor, *members = begin(bed)
    bed.delay_syncs(1.5)
    yield doctor.names(*(("slow_disk", member) for member in members))
    bed.delay_syncs(0)
    yield doctor.ends()


def disk_hangs(bed: Testbed) -> Results:
    """the leader's disk hangs"""
    bed.start(slow_disks=True)
    doctor, leader, follower, _ = begin(bed)
    bed.writer([follower])
    bed.delay_syncs(HANG, [leader])
    yield doctor.names(("disk_stalled", leader))
    bed.delay_syncs(0)
    yield doctor.ends()


def disks_full(bed: Testbed) -> Results:
    """the volumes of a majority are full"""
    bed.start(volume_mib=256)
    doctor, leader, follower, _ = begin(bed)
    fillers = [fill_volume(leader), fill_volume(follower)]
    yield doctor.names(("disk_full", leader), ("disk_full", follower))
    doctor.follow_advice()
    for filler in fillers:
        filler.unlink()
    yield doctor.ends()


def checkpoints_fail(bed: Testbed) -> Results:
    """a follower cannot write checkpoints"""
    bed.start(slow_disks=True, budget_mib=64)
    doctor, leader, follower, _ = begin(bed)
    disk = bed.disks[bed.index(follower)]
    disk.directory, disk.fails = follower.data_dir / "seg", True
    bed.fill(leader, itertools.takewhile(lambda _: not disk.delayed_count, [b"data"] * 2000), 1 << 18)
    yield doctor.names(("unhealthy", follower))
    disk.fails = False
    yield doctor.ends()


def sync_fails(bed: Testbed) -> Results:
    """the leader exits after a failed sync"""
    bed.start(slow_disks=True)
    doctor, leader, follower, _ = begin(bed)
    bed.writer([follower])
    bed.disks[bed.index(leader)].fails = True
    yield doctor.names(("member_down", leader))
    yield doctor.allows_only(leader)
    bed.disks[bed.index(leader)].fails = False
    leader.start()
    yield doctor.ends()


def frozen(bed: Testbed) -> Results:
    """the first endpoint is frozen"""
    bed.start()
    doctor = begin(bed)[0]
    bed.cluster[0].pause()
    yield doctor.names(("member_down", bed.cluster[0]))
    bed.cluster[0].resume()
    yield doctor.ends()


def wiped(bed: Testbed) -> Results:
    """the first endpoint has lost its data"""
    bed.start()
    doctor = begin(bed)[0]
    wipe(bed.cluster[0])
    bed.cluster[1].wait()
    yield doctor.names(("empty_data_directory", bed.cluster[0]))
    doctor.follow_advice()
    yield doctor.ends()


def power_cut(bed: Testbed) -> Results:
    """one member returns after a power cut, and root has a password"""
    bed.start(flags=["--bcrypt-cost=4"])
    doctor = begin(bed)[0]
    doctor.almadia("user", "add", "root:pw", "--timeout=60s")
    doctor.almadia("auth", "enable", "--timeout=60s")
    doctor.options = ["--user=root:pw"]
    for member in bed.cluster:
        member.kill()
    first, second, last = bed.cluster
    last.spawn()
    yield doctor.names(("no_quorum", first), ("member_down", first), ("member_down", second))
    yield doctor.allows_only()
    first.spawn()
    second.spawn()
    yield doctor.ends()
    doctor.almadia("auth", "disable", "--timeout=60s")


def quorum_lost(bed: Testbed) -> Results:
    """both followers are killed, and only the leader's endpoint is given"""
    bed.start()
    doctor, leader, one, other = begin(bed)
    doctor.endpoints = leader.url
    one.kill()
    other.kill()
    yield doctor.names(("no_quorum", one), ("member_down", one), ("member_down", other))
    bed.cluster.start()
    yield doctor.ends()


def cut_off(bed: Testbed) -> Results:
    """the leader's outgoing packets are lost"""
    bed.start(network=True)
    doctor, leader, _, _ = begin(bed)
    for link in bed.network.outgoing(bed.index(leader)):
        link.loss = 1
    yield doctor.names(("cut_off", leader))
    yield doctor.allows_only(leader)
    bed.network.heal()
    yield doctor.ends()


def followers_apart(bed: Testbed) -> Results:
    """the followers cannot reach each other"""
    bed.start(network=True)
    doctor, _, one, other = begin(bed)
    for link in bed.network.between(bed.index(one), bed.index(other)):
        link.loss = 1
    yield doctor.names(("cut_off", None))
    yield doctor.allows_only(one, other)
    bed.network.heal()
    yield doctor.ends()


def isolated(bed: Testbed) -> Results:
    """fault injection isolates a follower"""
    bed.start(flags=["--enable-fault-injection"])
    doctor, _, follower, _ = begin(bed)
    doctor.almadia("fault", "isolate", follower.name, "--timeout=60s")
    yield doctor.names(("isolated", follower))
    doctor.follow_advice()
    yield doctor.ends()


def slow_link(bed: Testbed) -> Results:
    """round trips to the leader take 200 ms"""
    bed.start(network=True)
    doctor, leader, _, _ = begin(bed)
    delay_links(bed, leader)
    yield doctor.names(("slow_link", leader))
    bed.network.heal()
    yield doctor.ends()


def dns(bed: Testbed) -> Results:
    """a follower cannot resolve its peers' names"""
    records = f"{LOOPBACK} m0.test m1.test m2.test\n"

    def use_names(cluster: Cluster) -> None:
        for member in cluster:
            (member.root / "hosts").write_text(records)
            (member.root / "nsswitch.conf").write_text("hosts: files\n")
            mount = 'for name in hosts nsswitch.conf; do mount --bind "$0/$name" "/etc/$name" || exit; done; exec "$@"'
            member.wrapper = ["unshare", "--mount", "sh", "-c", mount, str(member.root)]
            member.advertised_peer = member.peer.replace(LOOPBACK, f"{member.name}.test")
        bootstrap(cluster.members)

    bed.start(prepare=use_names)
    doctor, _, follower, _ = begin(bed)
    (follower.root / "hosts").write_text("")
    yield doctor.names(("dns", follower))
    yield doctor.allows_only()
    (follower.root / "hosts").write_text(records)
    yield doctor.ends()


def certificate(bed: Testbed) -> Results:
    """a follower restarts with an expired peer certificate"""
    bed.start(tls="server")
    files = bed.cluster.certificates or fail("the cluster has no certificates")
    doctor, _, follower, _ = begin(bed, f"--cacert={files.ca}")
    own = follower.root / "peer.crt"
    sign = ["openssl", "req", "-x509", "-key", files.member_key, "-CA", files.ca, "-CAkey", files.ca_key, "-days", "1"]
    sign += ["-subj", "/O=members", "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{LOOPBACK}"]
    subprocess.run([*map(str, sign), "-out", str(own)], check=True, env=os.environ | shifted_clock("-2d"))
    follower.kill()
    follower.command.append(f"--peer-cert-file={own}")
    follower.spawn()
    yield doctor.names(("certificate_expired", follower))
    shutil.copy(files.member_cert, own)
    yield doctor.ends()


def flood(bed: Testbed) -> Results:
    """a client writes as fast as it can"""
    bed.start()
    doctor = begin(bed)[0]
    with running(doctor, "bench", "put", "--clients=256", "--keys=1000", "--no-preload", "--duration=10m"):
        yield doctor.names(("heavy_client", None))
        doctor.follow_advice()
        yield doctor.ends()


def quota(bed: Testbed) -> Results:
    """the storage quota is reached"""
    bed.start(flags=["--quota-backend-bytes=1000000"])
    doctor, leader, _, _ = begin(bed)
    for number in range(3):
        try_call(leader, "kv/put", key=encode(b"large/%d" % number), value=encode(bytes(600_000)))
    yield doctor.names(("quota_reached", None))
    doctor.almadia("del", "--prefix", "large/")
    yield doctor.ends()


def memory(bed: Testbed) -> Results:
    """keys fill the memory budget"""
    bed.start(budget_mib=32)
    doctor, leader, _, _ = begin(bed)
    for _ in range(1000):
        puts = [{"request_put": {"key": encode(b"long/" + os.urandom(4000))}} for _ in range(100)]
        if not try_call(leader, "kv/txn", success=puts):
            break
    yield doctor.names(("memory_full", None))
    doctor.almadia("del", "--prefix", "long/", "--timeout=60s")
    for member in bed.cluster:
        member.command.append("--memory-budget-bytes=1GiB")
        member.start()
    yield doctor.ends()


def alarm(bed: Testbed) -> Results:
    """a tool has raised the NOSPACE alarm"""
    bed.start()
    doctor, leader, _, _ = begin(bed)
    member_id = leader.call("maintenance/status")["leader"]
    leader.call("maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=member_id)
    yield doctor.names(("alarm", None))
    doctor.follow_advice()
    yield doctor.ends()


def never_started(bed: Testbed) -> Results:
    """a member was added by mistake"""
    bed.start()
    doctor, leader, _, _ = begin(bed)
    wait_for("the addition", functools.partial(leader.call, "cluster/member/add", peerURLs=[f"http://{LOOPBACK}:9"]))
    yield doctor.names(("member_not_started", None))
    doctor.follow_advice()
    yield doctor.ends()


def elections(bed: Testbed) -> Results:
    """the leader freezes four times"""
    bed.start()
    doctor = begin(bed)[0]
    for _ in range(4):
        leader = bed.cluster.leader()
        leader.pause()
        bed.cluster.leader()
        leader.resume()
        bed.cluster.wait()
    yield doctor.names(("frequent_elections", None))


def migration(bed: Testbed) -> Results:
    """a migration was not cut over"""
    bed.start(1)
    doctor, source = Doctor(bed), bed.cluster.endpoints
    target = bed.enter_context(Cluster([MemberSpec(binary=bed.binary)]))
    target.start()
    doctor.endpoints = target.endpoints
    with running(doctor, "migrate", "--from", source):
        yield doctor.names(("migration", None))
    doctor.almadia("migrate", "--from", source, "--cut-over")
    yield doctor.ends()


def backup(bed: Testbed) -> Results:
    """a backup job cannot write to its destination"""
    bed.start()
    doctor = begin(bed)[0]
    doctor.almadia("backup", "create", str(bed.cluster[0].log / "below-a-file"), check=False)
    yield doctor.names(("backup_failing", None))
    doctor.almadia("backup", "create", str(bed.directory / "backups"))
    yield doctor.ends()
    with running(doctor, "backup", "follow", str(bed.directory / "archive")):
        wait_for("the continuous backup", lambda: "a continuous backup is" in doctor.almadia("doctor").stdout)


def slow_disk_and_dead_member(bed: Testbed) -> Results:
    """the leader is killed while a follower's disk is slow"""
    bed.start(slow_disks=True)
    doctor, leader, slow, _ = begin(bed)
    bed.delay_syncs(0.3, [slow])
    leader.kill()
    yield doctor.names(("member_down", leader), ("slow_disk", slow))
    bed.delay_syncs(0)
    leader.start()
    yield doctor.ends()


def clock_and_full_disk(bed: Testbed) -> Results:
    """one follower's clock is wrong, and the other's volume is full"""
    bed.start(volume_mib=256)
    doctor, _, early, full = begin(bed)
    early.env = shifted_clock("+30s")
    early.start()
    filler = fill_volume(full)
    yield doctor.names(("disk_full", full), ("clock_skew", early))
    filler.unlink()
    early.env = {}
    early.start()
    yield doctor.ends()


def wiped_and_slow_link(bed: Testbed) -> Results:
    """of five members, one has lost its data and one has a slow link"""
    bed.start(5, network=True)
    doctor, _, lost, far = begin(bed)
    wipe(lost)
    delay_links(bed, far)
    yield doctor.names(("empty_data_directory", lost), ("slow_link", far))
    doctor.follow_advice()
    bed.network.heal()
    yield doctor.ends()


def bundle(bed: Testbed) -> Results:
    """a bundle is taken from a cluster full of secrets"""
    secret, key, name = "PLANTED", "/KEYNAME/a", "m\u202e<b>"

    def plant(cluster: Cluster) -> None:
        cluster[0].name = name
        bootstrap(cluster.members)
        for member in cluster:
            member.env = {
                "ETCD_INITIAL_CLUSTER_TOKEN": f"{secret}-token",
                "AWS_SECRET_ACCESS_KEY": f"{secret}-aws",
                "OTEL_EXPORTER_OTLP_HEADERS": f"authorization={secret}-header",
            }

    flags = [f"--cors=https://user:{secret}-url@a.test", f"--distributed-tracing-address=http://a.test/{secret}-path"]
    bed.start(flags=[*flags, "--bcrypt-cost=4", "--slow-request-threshold=1us"], tls="server", prepare=plant)
    files = bed.cluster.certificates or fail("the cluster has no certificates")
    doctor = Doctor(bed, f"--cacert={files.ca}", "--timeout=60s")
    wait_for("retention", lambda: "cluster version: 2" not in doctor.almadia("status").stdout)
    root, user = f"--user=root:{secret}-root", f"--user=ana:{secret}-ana"
    for words in (
        f"quota set {key} --keys 1",
        f"retention set --duration 1h --prefix {key} --erase",
        f"user add root:{secret}-root",
        f"user add ana:{secret}-ana",
        "auth enable",
        f"put {key} {secret}-value {root}",
    ):
        doctor.almadia(*words.split())
    path = bed.directory / "bundle.json"

    def take(*words: str) -> str:
        path.unlink(missing_ok=True)
        printed = doctor.almadia("doctor", "--bundle", str(path), *words, check=False).stdout
        if secret in printed or name in printed or "m\\u{202e}<b>" not in printed:
            fail(f"the output has a secret, or lacks the escaped name: {printed!r}")
        return path.read_text()

    def found(text: str, *words: str) -> int:
        """JSON has bytes in base64."""
        return sum(word in text or base64.b64encode(word.encode())[:8].decode() in text for word in words)

    named, limited, full = take(root, "--key-names"), take(user), take(root)
    private_key = files.member_key.read_text().splitlines()[2]
    yield errors("secrets", found(named + limited + full, secret, private_key, "PRIVATE KEY", "$2b$", "$2a$"))
    yield errors("key names without a request, or none with it", found(limited + full, key) + 1 - found(named, key))
    privileged = ['"settings"', '"links"', '"activity"', '"slow_requests"', '"kind": "started"']
    yield errors("missing parts", sum(full.count(part) != 3 for part in [*privileged, '"metrics"', '"status"']))
    yield errors("root's parts in another user's bundle", found(limited, *privileged))
    doctor.almadia("auth", "disable", root)
    doctor.almadia("quota", "set", key, "--keys", "100")
    doctor.is_healthy("--from", str(path))
    yield errors("findings that --from lacks", len({"prefix_quota", "certificate_expiring"} - set(doctor.kinds())))


DISKS = [slow_disk, all_disks_slow, disk_hangs, disks_full, checkpoints_fail, sync_fails, quota, memory, alarm]
MEMBERS = [frozen, wiped, power_cut, quorum_lost, never_started, elections, migration, backup, flood]
NETWORKS = [cut_off, followers_apart, isolated, slow_link, dns, certificate]
PAIRS = [slow_disk_and_dead_member, clock_and_full_disk, wiped_and_slow_link]

SCENARIOS = [
    Scenario(
        f"doctor-{run.__name__.replace('_', '-')}",
        str(run.__doc__),
        run,
        runs_alone=run in (healthy, flood, memory, checkpoints_fail),
        runs_on_etcd=False,
    )
    for run in [*DISKS, *MEMBERS, *NETWORKS, *PAIRS, bundle, healthy]
]
