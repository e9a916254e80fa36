"""Runs `almadia bench --versus` on two clusters: Almadia and etcd, or TLS and plain text."""

import contextlib
import inspect
import json
import os
import platform
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from harness import QUOTA_FLAG, machine

from lib import launch
from lib.binary import require_binary
from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA, LOOPBACK, bootstrap, server_command
from lib.outcome import fail

SCRIPTS = Path(__file__).resolve().parents[1]
FULL_SIZES = {"--revisions": 1_000_000, "--leases": 100_000, "--leases-due": 10_000, "--behind": 500_000}
# In the network namespace of lib/delay.py, the second address reaches the first after a delay.
DIRECT_HOST, DELAYED_HOST = "192.0.2.1", "192.0.2.2"


def tls() -> None:
    """Compares a cluster with mutual TLS for clients and peers with one in plain text.

    The arguments are those of `almadia bench` (default: put --clients 64).

    MEMBERS    members of each cluster (default: 3)
    RATIO_MAX  fail if TLS multiplies the CPU time of an operation by more than this (the goal is 1.3)
    """
    arguments = bench_arguments(tls, "put", "--clients", "64")
    size, limit = int(setting("MEMBERS", 3)), setting("RATIO_MAX", float("inf"))
    with Cluster(size, tls="mutual") as secure, Cluster(size) as plain:
        print(conditions(arguments, size, ALMADIA), flush=True)
        report = json.loads(compare({"tls": secure, "plain": plain}, [*arguments, *secure.client_flags, "-o", "json"]))
    print("| load | clients | TLS: CPU µs/op | plain: CPU µs/op | TLS over plain | throughput TLS over plain |")
    print("|---" * 6 + "|")
    over = []
    for cell in report["loads"]:
        cpu, plain_cpu = (side["figures"]["server_cpu_us_per_op"] for side in cell["sides"])
        rate, plain_rate = (side["figures"]["ops_per_second"] for side in cell["sides"])
        ratios = " | ".join(f"{ratio:.2f}\N{MULTIPLICATION SIGN}" for ratio in (cpu / plain_cpu, rate / plain_rate))
        print(f"| {cell['workload']} | {cell['clients']} | {cpu:.1f} | {plain_cpu:.1f} | {ratios} |")
        if cpu / plain_cpu > limit:
            over.append(f"{cell['workload']}, {cell['clients']} clients: {cpu / plain_cpu:.2f}")
    if over:
        fail(f"more than {limit} times the CPU of plain text: {'; '.join(over)}")


def etcd() -> None:
    """Compares an Almadia cluster with an etcd cluster on this machine.

    The arguments are those of `almadia bench` (default: all), such as `put --clients 64 --target any`.

    ETCD_BIN        the directory of etcd, instead of ALMADIA_ETCD_BIN; scripts/fetch-etcd.sh DIR fills DIR/bin
    MEMBERS         members of each cluster (default: 3)
    OWN_DISK_GIB    give each cluster a loop device of this size below DATA_DIR, to count its writes; needs root
    OUT             also write the tables to this Markdown file
    FULL=1          compaction, lease-expiry and slow-watcher default to the sizes of the goals; a round takes minutes
    FAILOVER_RUNS   also kill each cluster's leader this often, and measure the gap in writes
    ROUND_TRIP_MS   delay the traffic between members, in a network namespace; needs iproute2 and /dev/net/tun
    ALMADIA_SERVER  the command that starts an Almadia member, instead of `$ALMADIA server`
    """
    arguments = bench_arguments(etcd, "all")
    binary = f"{os.environ['ETCD_BIN']}/etcd" if os.environ.get("ETCD_BIN") else os.environ.get("ALMADIA_ETCD_BIN")
    if not binary:
        fail("no etcd to compare with: run scripts/fetch-etcd.sh DIR, then set ALMADIA_ETCD_BIN=DIR/bin/etcd")
    round_trip = os.environ.get("ROUND_TRIP_MS")
    if round_trip and not os.environ.get("IS_DELAYED"):
        if setting("OWN_DISK_GIB"):
            fail("ROUND_TRIP_MS runs in a user namespace, where OWN_DISK_GIB gets no loop device: set only one")
        command = ["unshare", "--net", "--map-root-user", f"{SCRIPTS}/lib/delay.py", round_trip, f"{SCRIPTS}/bench.py"]
        os.execvpe("unshare", [*command, "versus-etcd", *arguments], {**os.environ, "IS_DELAYED": "1"})
    if os.environ.get("FULL") == "1":
        given = {word.partition("=")[0] for word in arguments}
        arguments += [f"{flag}={value}" for flag, value in FULL_SIZES.items() if flag not in given]
    text = ""
    with contextlib.ExitStack() as stack:
        for part in etcd_report(stack, require_binary(binary), arguments, round_trip):
            print(part, flush=True)
            text += part + "\n"
    if out := os.environ.get("OUT"):
        Path(out).write_text(text)


def etcd_report(stack: contextlib.ExitStack, binary: str, words: list[str], round_trip: str | None) -> Iterator[str]:
    size, runs = int(setting("MEMBERS", 3)), int(setting("FAILOVER_RUNS"))
    root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR") or "/var/tmp")))
    if (file_system := run("stat", "-f", "-c", "%T", root)) in ("tmpfs", "ramfs"):
        fail(f"{root.parent} is in memory: set DATA_DIR to a directory on a disk")
    yield conditions(words, size, ALMADIA, binary)
    delay = f", a round trip of {round_trip} ms between members" if round_trip else ""
    yield f"Default settings, data on {file_system}, everything on this machine{delay}.\n"
    host = DIRECT_HOST if round_trip else LOOPBACK
    etcd_spec = MemberSpec(binary, ["--log-level=error", QUOTA_FLAG], host=host)
    clusters, devices = {}, {}
    for name, spec in ("almadia", MemberSpec(host=host)), ("etcd", etcd_spec):
        (root / name).mkdir()
        if gib := setting("OWN_DISK_GIB"):
            devices[name] = mount_loop_device(stack, root / name, gib)
        clusters[name] = stack.enter_context(Cluster([spec] * size))
        for member in clusters[name]:
            member.data_dir = root / name / member.name
            member.advertised_peer = member.peer.replace(DIRECT_HOST, DELAYED_HOST)
            if name == "almadia" and (server := os.environ.get("ALMADIA_SERVER")):
                member.command[: len(server_command(ALMADIA))] = ["sh", "-c", f'exec env {server} "$@"', "sh"]
        bootstrap(clusters[name].members)
    # The kernel does not reset the counters of a loop device that is used again.
    before = {name: written_mib(device) for name, device in devices.items()}
    disks = [f"--disk={devices['almadia']}", f"--versus-disk={devices['etcd']}"] if devices else []
    yield compare(clusters, words + disks) + "\n"
    for name in clusters:
        yield f"Files of all members, {name}: {run('du', '-sm', root / name, check=False).split()[0]} MiB."
        if devices:
            run("sync", "-f", root / name)
            yield f"Written to the disk of {name} in all: {written_mib(devices[name]) - before[name]} MiB."
    for name in clusters if runs else ():
        yield f"\nGap in writes after SIGKILL of the leader, {name}:\n\n{failover(clusters[name], runs)}"


def bench_arguments(suite: Callable[[], None], *default: str) -> list[str]:
    """Returns the arguments for `almadia bench`, which rejects wrong ones before any member starts."""
    arguments = sys.argv[1:] or list(default)
    if {"--help", "-h"} & set(arguments):
        print(inspect.getdoc(suite))
        sys.exit()
    run(require_binary(ALMADIA), "bench", *arguments, "--help")
    return arguments


def setting(name: str, default: float = 0) -> float:
    try:
        return float(os.environ.get(name) or default)
    except ValueError:
        fail(f"{name} must be a number, not {os.environ[name]!r}")


def run(*command: str | Path, check: bool = True) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if check and done.returncode:
        print(done.stdout, end="", flush=True)
        fail(f"{command[0]} {command[1]} exited with code {done.returncode}")
    return done.stdout.rstrip()


def conditions(arguments: list[str], size: int, *binaries: str) -> str:
    versions = ", ".join(run(binary, "--version").splitlines()[0] for binary in binaries)
    return (
        f"Machine: {machine()}, Linux {platform.release()}. {time.strftime('%F', time.gmtime())}.\n"
        f"{versions}, {size} member(s) each.\nCommand: `almadia bench {shlex.join(arguments)}`"
    )


def compare(clusters: Mapping[str, Cluster], arguments: list[str]) -> str:
    """Starts both clusters, and returns the benchmark's report."""
    (name, subject), (reference_name, reference) = clusters.items()
    subject.start()
    reference.start()
    flags = [f"--endpoints={subject.endpoints}", f"--pids={subject.pids}", f"--name={name}"]
    flags += [f"--versus={reference.endpoints}", f"--versus-pids={reference.pids}", f"--versus-name={reference_name}"]
    return run(ALMADIA, "bench", *arguments, *flags)


def failover(cluster: Cluster, runs: int) -> str:
    """The benchmark restarts each killed member with a shell command, so this process serves those of launch.py."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(cluster.root / "control"))
    listener.listen()
    threading.Thread(target=launch.supervise, args=(cluster, listener, os.getpid()), daemon=True).start()
    script, directory, member = shlex.quote(launch.__file__), shlex.quote(str(cluster.root)), "m$ALMADIA_BENCH_MEMBER"
    restart = f"{script} restart {directory} {member} && {script} get {directory} pid {member}"
    flags = [f"--endpoints={cluster.endpoints}", f"--pids={cluster.pids}", f"--runs={runs}", f"--restart={restart}"]
    return run(ALMADIA, "bench", "failover", *flags)


def mount_loop_device(stack: contextlib.ExitStack, directory: Path, gib: float) -> str:
    """Mounts a new file system on the directory, and returns the name of its device."""
    # Not a sparse file, where the first write to each block would cost more.
    run("dd", "if=/dev/zero", f"of={directory}.image", "bs=1M", f"count={gib * 1024:.0f}", "status=none")
    device = run("losetup", "--find", "--show", "--direct-io=on", f"{directory}.image")
    stack.callback(run, "losetup", "--detach", device)
    run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", device)
    run("mount", device, directory)
    stack.callback(run, "umount", "--lazy", directory)
    return Path(device).name


def written_mib(device: str) -> int:
    return int(Path(f"/sys/block/{device}/stat").read_text().split()[6]) // 2048
