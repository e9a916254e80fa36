"""Measures memory, files and start of one member, in turn with a real etcd.

    ETCD_BIN=DIR/bin scripts/bench.py size history garbage volume restart large move in_place stream

history   10,000 keys of 1 KiB, overwritten and never compacted
garbage   the same at full speed, compacted every 30 s, then idle
volume    the same with default settings on a volume of 512 MiB, never compacted by a client; Almadia only
restart   keys of 100 B: time to the first answer after a kill; Almadia also restores a backup and adds a member
large     values of 1 KiB far beyond the memory budget, beside a small store; Almadia only
move      keys of 256 B: etcd's snapshot saved and restored by both; a live move under 500 puts a second
in_place  keys of 256 B: a start from etcd's directory against a restore and a start, by BASELINE if that names a program
stream    one RangeStream of 10,000 keys of 9 kB, read by curl and by etcd's Go client

Without ETCD_BIN only Almadia is measured. ALMADIA names the program, DATA_DIR a directory on a real disk.
"""

import argparse
import contextlib
import json
import multiprocessing
import os
import random
import resource
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import lib.member
import processes
from lib.member import ALMADIA

SERVERS = {"almadia": [ALMADIA, "server"]}
if "ETCD_BIN" in os.environ:
    SERVERS["etcd"] = [os.environ["ETCD_BIN"] + "/etcd", f"--quota-backend-bytes={16 << 30}"]
QUIET = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


class Member(lib.member.Member):
    def __init__(self, server, *flags, name="first"):
        super().__init__(*SERVERS[server], *flags, name=name)

    def memory(self, field="VmRSS"):
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split(field + ":")[1].split()[0]) >> 10

    def cpu_seconds(self):
        return processes.cpu_seconds(self.pid)

    def files(self):
        return int(subprocess.run(["du", "-sm", self.root / "data"], capture_output=True).stdout.split()[0])

    def is_busy(self):
        before = self.cpu_seconds()
        time.sleep(3)
        return self.cpu_seconds() - before > 0.2

    def read_bytes(self):
        return int(Path(f"/proc/{self.process.pid}/io").read_text().split("read_bytes:")[1].split()[0])

    def empty_page_cache(self):
        os.sync()
        for path in (self.root / "data/seg").iterdir():
            with contextlib.suppress(FileNotFoundError), open(path) as segment:
                os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def sizes(self):
        return f"memory {self.memory()} MiB (at most {self.memory('VmHWM')}), files {self.files()} MiB"

    def load(self, load, keys, value_bytes, seconds, *flags):
        flags = [*flags, f"--keys={keys}", f"--value-bytes={value_bytes}", f"--duration={seconds}s", "--clients=64", "--rounds=1"]
        return [ALMADIA, "bench", load, f"--endpoints={self.url}", f"--pids={self.process.pid}", "--timeout=2m", "-o", "json", *flags]

    def bench(self, *load):
        side = json.loads(subprocess.check_output(self.load(*load)))["loads"][0]["sides"][0]
        if side["failures"]:
            sys.exit(f"calls failed: {side['failures']}")
        return "{ops_per_second:.0f} a second, p99 {p99_ms:.1f} ms, CPU {server_cpu_us_per_op:.1f} us".format(**side["figures"])

    def overwrite_until(self, is_done):
        writer = subprocess.Popen(self.load("put", 10_000, 1024, 3600), **QUIET)
        try:
            while not is_done():
                if writer.poll() is not None:
                    sys.exit("the load has ended early")
                time.sleep(0.2)
        finally:
            writer.kill()
            writer.wait()


def history(server, options):
    with Member(server) as member:
        member.start()
        for revisions in options.revisions:
            member.overwrite_until(lambda: member.revision() >= revisions)
            yield f"{revisions} revisions: {member.sizes()}"
        member.start()
        yield f"restarted: {member.sizes()}"


def garbage(server, options):
    with Member(server) as member:
        member.start()
        for period in range(1, options.seconds // 30 + 1):
            end, files, before = time.monotonic() + 30, [], member.revision()
            member.overwrite_until(lambda: files.append(member.files()) or time.monotonic() > end)
            revision = member.revision()
            member.call("kv/compaction", revision=revision)
            yield f"{30 * period} s: {(revision - before) >> 10} MiB written, files {min(files)} to {max(files)} MiB"
        for seconds in [5, 10, 15, 20]:
            time.sleep(5)
            yield f"idle for {seconds} s: {member.sizes()}"


def volume(server, options):
    if server != "almadia":
        return
    with Member(server) as member:
        data = member.root / "data"
        data.mkdir()
        mount = 'mount -t tmpfs -o size=512m tmpfs "$0" && exec "$@"'
        member.command[:0] = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", mount, data]
        member.start()
        figures = member.bench("put", 10_000, 1024, options.seconds, "--rate=10000")
        compactions = (member.root / "log").read_text().count("completed automatic compaction")
        yield f"{member.revision() >> 10} MiB written, none refused, {compactions} compactions: {figures}"


def restart(server, options):
    for keys in options.keys:
        with Member(server) as member:
            member.start()
            member.bench("get", keys, 100, 1)
            yield f"{keys} keys: {member.sizes()}"
            seconds = min(member.start() for _ in range(2))
            yield f"{keys} keys: first answer after {seconds:.2f} s, {member.sizes()}"
            if server == "almadia":
                yield from restore_and_join(member)


def restore_and_join(member):
    backup = member.root / "backup"
    timed(ALMADIA, "snapshot", "save", backup, f"--endpoints={member.url}")
    _, memory = timed(ALMADIA, "snapshot", "restore", backup, f"--data-dir={member.root}/restored")
    yield f"restore: memory at most {memory} MiB"
    with Member("almadia", "--initial-cluster-state=existing", name="second") as second:
        member.call("cluster/member/add", peerURLs=[second.peer])
        second.cluster += "," + member.cluster
        seconds = second.start()
        time.sleep(3)
        yield f"new member: first answer after {seconds:.1f} s, {second.sizes()}"


def large(server, options):
    if server != "almadia":
        return
    budget = f"--memory-budget-bytes={options.budget_mib << 20}"
    keys, working_set = options.gigabytes * 10**9 // 1024, options.budget_mib * 50
    with Member(server, budget) as small, Member(server, budget) as member:
        small.start()
        member.start()
        yield f"{keys} keys, random gets: {member.bench('get', keys, 1024, 5)}; {member.sizes()}"
        small.bench("get", working_set, 1024, 1)
        for load in ["get", "get", "put", "put"]:
            for name, side in [("small", small), ("large", member)]:
                yield f"{name} store, {load} of {working_set} keys: {side.bench(load, working_set, 1024, 4, '--no-preload', '--warm-up=2s')}"
        # Until merges and key files are done.
        deadline = time.monotonic() + 600
        while member.is_busy() and time.monotonic() < deadline:
            pass
        member.empty_page_cache()
        yield f"the disk alone: {disk_reads_per_second(list((member.root / 'data/seg').glob('*.seg'))):.0f} random reads of a block a second"
        member.empty_page_cache()
        yield f"random gets, page cache emptied: {member.bench('get', keys, 1024, 5, '--no-preload')}"
        yield f"random puts: {member.bench('put', keys, 1024, 5, '--no-preload')}; {member.sizes()}"
        member.empty_page_cache()
        yield f"first answer after {member.start():.1f} s and {member.read_bytes() >> 20} MiB from the disk, {member.sizes()}"


def read_blocks(paths, count=4000):
    files = [(os.open(path, os.O_RDONLY), path.stat().st_size) for path in paths]
    for file, size in random.choices(files, k=count):
        os.pread(file, 17_000, random.randrange(size))
    return count


def disk_reads_per_second(paths, readers=16):
    with multiprocessing.get_context("fork").Pool(readers) as pool:
        begun = time.monotonic()
        return sum(pool.map(read_blocks, [paths] * readers, chunksize=1)) / (time.monotonic() - begun)


def timed(*command):
    begun = time.monotonic()
    _, status, usage = os.wait4(subprocess.Popen(command, **QUIET).pid, 0)
    if status:
        sys.exit(f"{command[:3]} has failed")
    return time.monotonic() - begun, usage.ru_maxrss >> 10


def move(server, options):
    if server != "etcd":
        return
    etcdctl, etcdutl = (f"{os.environ['ETCD_BIN']}/{name}" for name in ["etcdctl", "etcdutl"])
    for keys in options.keys:
        with Member("etcd") as source:
            source.start()
            source.bench("get", keys, 256, 1)
            timed(etcdctl, "snapshot", "save", source.root / "saved", f"--endpoints={source.url}")
            for side, tool in [("almadia", ALMADIA), ("etcd", etcdutl)]:
                with Member(side) as member:
                    seconds, memory = timed(tool, "snapshot", "restore", source.root / "saved", *member.identity())
                    yield f"{keys} keys, {side} restores in {memory} MiB and answers after {seconds + member.start():.1f} s, {member.sizes()}"
                    seconds, _ = timed(etcdctl, "snapshot", "save", member.root / "saved", f"--endpoints={member.url}")
                    yield f"{keys} keys, {side} saves {(member.root / 'saved').stat().st_size >> 20} MiB in {seconds:.1f} s, {member.sizes()}"
            with Member("almadia") as target, contextlib.ExitStack() as stack:
                target.start()
                stack.callback(subprocess.Popen(source.load("put", keys, 256, 3600, "--no-preload", "--rate=500"), **QUIET).kill)
                begun, before = time.monotonic(), source.revision()
                said = subprocess.check_output([ALMADIA, "migrate", "--cut-over", f"--from={source.url}", f"--endpoints={target.url}"], text=True)
                yield f"{said.splitlines()[0]}; {source.revision() - before} puts in {time.monotonic() - begun:.0f} s, {target.sizes()}"


def in_place(server: str, options: argparse.Namespace) -> Iterator[str]:
    """All ways in turns, three times. Each ends with the first answer; memory is the peak of its largest process."""
    if server != "etcd":
        return
    etcdctl, etcdutl = (f"{os.environ['ETCD_BIN']}/{name}" for name in ["etcdctl", "etcdutl"])
    baseline = os.environ.get("BASELINE", ALMADIA)

    def children_cpu_seconds() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    def measure(way: str, source: Member) -> tuple[float, float, int]:
        with Member("almadia") as member:
            seconds, cpu, memory = 0.0, 0.0, 0
            if way == "snapshot restore and a start":
                member.command[0] = baseline
                cpu -= children_cpu_seconds()
                seconds, memory = timed(baseline, "snapshot", "restore", source.root / "saved", *member.identity())
                cpu += children_cpu_seconds()
            elif way == "start from etcdutl's directory":
                timed(etcdutl, "snapshot", "restore", source.root / "saved", *member.identity())
                os.sync()
            else:
                shutil.copytree(source.root / "data", member.root / "data")
                os.sync()
            seconds += member.start()
            cpu += member.cpu_seconds()
            memory = max(memory, member.memory("VmHWM"))
            if member.revision() != revision:
                sys.exit(f"{way}: the member has other data")
            return seconds, cpu, memory

    ways = ["snapshot restore and a start", "start from etcdutl's directory", "start from a stopped etcd's directory"]
    for keys in options.keys:
        with Member("etcd") as source:
            source.start()
            source.bench("get", keys, 256, 1)
            timed(etcdctl, "snapshot", "save", source.root / "saved", f"--endpoints={source.url}")
            revision = source.revision()
            source.stop()
            rounds = [[measure(way, source) for way in ways] for _ in range(3)]
            for way, results in zip(ways, zip(*rounds)):
                seconds, cpu, memory = (statistics.median(figures) for figures in zip(*results))
                yield f"{keys} keys, {way}: median {seconds:.2f} s, CPU {cpu:.2f} s, memory at most {memory} MiB"


def stream(server, options):
    """All sides in turns: the speed of a shared machine changes from one second to the next."""
    if server != "almadia":
        return
    with contextlib.ExitStack() as stack:
        members = {side: stack.enter_context(Member(side)) for side in SERVERS}
        for member in members.values():
            member.start()
            member.bench("get", 10_000, 9000, 1)
        for client in [curl_stream, etcdctl_stream] if "etcd" in SERVERS else [curl_stream]:
            if any(len(subprocess.check_output(client(member))) < 10_000 * 9000 for member in members.values()):
                sys.exit(f"{client.__name__} has not received all keys")
            before = [member.cpu_seconds() for member in members.values()]
            rounds = [[timed(*client(member))[0] for member in members.values()] for _ in range(21)]
            for (side, member), cpu, seconds in zip(members.items(), before, zip(*rounds)):
                cpu = (member.cpu_seconds() - cpu) / len(rounds)
                yield f"{client.__name__} from {side}: median {1000 * statistics.median(seconds):.0f} ms, CPU of the member {1000 * cpu:.0f} ms"


def curl_stream(member):
    # A RangeRequest for all keys, in gRPC's framing.
    (member.root / "request").write_bytes(bytes([0, 0, 0, 0, 6, 0x0A, 1, 0, 0x12, 1, 0]))
    return ["curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", "--header", "content-type: application/grpc", "--header", "te: trailers",
            "--data-binary", f"@{member.root}/request", f"{member.url}/etcdserverpb.KV/RangeStream"]


def etcdctl_stream(member):
    return [f"{os.environ['ETCD_BIN']}/etcdctl", f"--endpoints={member.url}", "get", "--stream", "--prefix", "", "--write-out=protobuf"]


def main():
    parts = {part.__name__: part for part in [history, garbage, volume, restart, large, move, in_place, stream]}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=parts)
    parser.add_argument("--revisions", type=int, nargs="+", default=[300_000, 1_000_000, 3_000_000], help="history")
    parser.add_argument("--seconds", type=int, default=120, help="garbage, volume")
    parser.add_argument("--keys", type=int, nargs="+", default=[1_000_000, 10_000_000], help="restart, move, in_place")
    parser.add_argument("--gigabytes", type=int, default=20, help="large")
    parser.add_argument("--budget-mib", type=int, default=1024, help="large")
    options = parser.parse_args()
    if "etcd" not in SERVERS:
        print("etcd SKIPPED: ETCD_BIN is not set", file=sys.stderr)
    for part in options.parts:
        for server in SERVERS:
            for line in parts[part](server, options):
                print(f"{part}, {server}: {line}", flush=True)
