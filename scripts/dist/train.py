#!/usr/bin/env python3
"""Runs the program in ALMADIA through the work that members usually do, so that the compiler learns which code is hot.

The compiler makes code small and slow if it never ran here. So work that must be fast belongs here, even if it is rare.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))
from lib.member import ALMADIA, Member, start_cluster
from lib.outcome import make_timeouts_retryable, retryable

LOADS = ["put", "get", "serializable-get", "txn", "range", "list", "kube", "keepalive", "watch"]


def almadia(*command, flags_by_attempt=((),)):
    for flags in flags_by_attempt:
        arguments = [*command, *flags]
        done = subprocess.run([ALMADIA, *map(str, arguments)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if not done.returncode:
            return
        failure = f"almadia {' '.join(map(str, arguments))} has failed:\n{done.stdout[-4000:]}"
        if done.returncode not in (3, 5) and not (arguments[0] == "bench" and only_stalled(done.stdout)):
            sys.exit(f"train: {failure}")
        print(f"train: RETRIED: almadia {arguments[0]} stalled")
    retryable(failure)


def only_stalled(report):
    """The benchmark printed its report, and lists no failure but requests without a response."""
    lines = re.findall(r"^(?:failed|error)\b.*", report, re.MULTILINE | re.IGNORECASE)
    return "clients" in report and all("timed out" in line for line in lines)


def bench(*arguments):
    """A measurement fails if no request completes in it, so a slow or busy machine needs a longer one."""
    durations = [[f"--duration={duration}"] for duration in ["300ms", "2s", "6s"]]
    almadia("bench", "--rounds=1", "--warm-up=1ms", "--timeout=1m", *arguments, flags_by_attempt=durations)


def stop(member):
    """A process writes its counts when it exits, and a killed one does not."""
    member.process.send_signal(signal.SIGTERM)
    if member.process.wait(timeout=60):
        sys.exit("train: a member has failed: " + (member.root / "log").read_text()[-2000:])


def train_cluster(certificates=None):
    flags, client, tls = [], [], {}
    if certificates:
        ca = certificates / "ca.crt"
        for prefix, name in [("--", "server"), ("--peer-", "peer")]:
            flags += [f"{prefix}cert-file={certificates}/{name}.crt", f"{prefix}key-file={certificates}/{name}.key"]
        flags += [f"--peer-trusted-ca-file={ca}"]
        client, tls = [f"--cacert={ca}"], {"certificate": ca, "peer_scheme": "https"}
    with contextlib.ExitStack() as stack:
        members = start_cluster(stack, 3, ALMADIA, "server", *flags, **tls)
        client += ["--endpoints=" + ",".join(member.url for member in members)]
        loads = [*LOADS, *client, "--keys=20000", "--watchers=100"]
        bench(*loads, "--clients=1,256")
        bench(*loads, "--clients=64", "--target=any", "--value-bytes=2000", "--compressible")
        bench("compaction", "lease-expiry", "slow-watcher", *client, "--keys=5000", "--revisions=20000", "--behind=10000", "--leases=2000")
        # Another implementation of HTTP/2 than the benchmark's.
        almadia("verify", *client)
        almadia("hashkv", *client)
        for member in members:
            stop(member)


def train_large_store():
    """Values beyond the memory budget, a restart, and backups in both formats."""
    with Member(ALMADIA, "server", "--memory-budget-bytes=128MiB") as member:
        member.start()
        client = f"--endpoints={member.url}"
        bench("put", "get", "range", client, "--keys=150000", "--value-bytes=1024", "--clients=64")
        stop(member)
        member.start()
        for form in ["almadia", "etcd"]:
            almadia("snapshot", "save", member.root / form, f"--format={form}", client)
            almadia("snapshot", "restore", member.root / form, f"--data-dir={member.root}/from-{form}")
        stop(member)


def main():
    make_timeouts_retryable()
    # Settings of this machine's own member and clients: ETCD_CONFIG_FILE would start a member on its data.
    for name in list(os.environ):
        if name.startswith(("ALMADIA_", "ETCD_", "ETCDCTL_", "LLVM_PROFILE_")):
            del os.environ[name]
    # Ends the members, too.
    for number in [signal.SIGTERM, signal.SIGHUP]:
        signal.signal(number, lambda *_: sys.exit("train: stopped"))
    train_cluster()
    with tempfile.TemporaryDirectory() as directory:
        almadia("cert", "ca", "--dir", directory)
        for kind in ["server", "peer"]:
            almadia("cert", kind, "--dir", directory, "--host=127.0.0.1")
        train_cluster(Path(directory))
    train_large_store()
    print("train: done")


main()
