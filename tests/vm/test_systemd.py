"""Tests the Debian package under systemd and cgroup v2 in a virtual machine. Needs root, to build the guest's image.

ALMADIA names the binary. The upgrade starts from BASELINE, which defaults to the same binary in an older package.
The tests share one guest, and those that change its settings come last.
"""

import contextlib
import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from lib.outcome import fail, retryable, wait_for
from lib.tools import SCRIPTS

from .guest import Guest, copy_files, image, make_root_disk

CLIENT = "/opt/almadia --timeout=5m"
CGROUP = "/sys/fs/cgroup/system.slice/almadia.service"


@pytest.fixture(scope="module")
def guest(binary, scratch):
    files = {
        "/opt/almadia": binary,
        "/opt/previous.deb": make_package(scratch, os.environ.get("BASELINE", binary), "1"),
        "/opt/current.deb": make_package(scratch, binary, "2"),
    }
    disk = make_root_disk(scratch / "disk", image("debian"), files)
    # Without udev, the login prompt would wait for its device until a timeout.
    with Guest(root=disk, kernel_arguments=["systemd.mask=getty.target"]) as guest:
        install(guest)
        upgrade(guest)
        yield guest


def install(guest: Guest) -> None:
    """The package starts nothing, and the enabled service accepts a write."""
    guest.check("dpkg --install /opt/previous.deb")
    expect_unit(guest, ActiveState="inactive", UnitFileState="disabled")
    guest.check(f"echo ETCD_NAME=edited >>/etc/default/almadia; systemctl enable --now almadia; {CLIENT} put key first")


def upgrade(guest: Guest) -> None:
    """An upgrade keeps the process and the settings; a restart runs the new binary on the old data."""
    pid = unit(guest, "MainPID")
    guest.check("dpkg --install /opt/current.deb; grep -x ETCD_NAME=edited /etc/default/almadia")
    expect_unit(guest, MainPID=pid, UnitFileState="enabled", NeedDaemonReload="no")
    guest.check("systemctl restart almadia")
    guest.check(f"cmp /opt/almadia /proc/{unit(guest, 'MainPID')}/exe")
    expect_value(guest, "first")


def test_hardening(guest: Guest) -> None:
    """The member has no privileges, and sees a read-only system without home directories or disks."""
    process = f"/proc/{unit(guest, 'MainPID')}"
    status = dict(line.split(":\t", 1) for line in guest.check(f"cat {process}/status").splitlines())
    for field, wanted in {"CapBnd": "0" * 16, "NoNewPrivs": "1", "Seccomp": "2", "Umask": "0077"}.items():
        assert status[field] == wanted, field
    assert status["Uid"].split()[0] == guest.check("id -u almadia").strip()
    assert guest.check("stat -c %U:%a /var/lib/almadia").strip() == "almadia:700"
    for directory in ("/etc", "/usr", "/var/lib", "/sys/fs/cgroup"):
        guest.check(f"test -w {directory}; test ! -w {process}/root{directory}")
    guest.check("touch /home/file /tmp/file")
    for path in ("/home/file", "/tmp/file", "/dev/vda"):
        guest.check(f"test -e {path}; test ! -e {process}/root{path}")
    guest.check("systemd-analyze security --threshold=20 almadia")
    # A system call that the filter rejects fails with EPERM.
    assert guest.run("journalctl -u almadia | grep -iE 'not permitted|denied|read-only'")[1] == ""


def test_kill(guest: Guest) -> None:
    """systemd restarts a killed member, but not a stopped one."""
    guest.check(f"{CLIENT} put key killed; kill -KILL {unit(guest, 'MainPID')}")
    wait_for("systemd to notice the kill", lambda: unit(guest, "NRestarts") == "1" or has_ended(guest), 300)
    expect_unit(guest, NRestarts="1")
    expect_value(guest, "killed")
    guest.check("systemctl stop almadia")
    expect_unit(guest, ActiveState="inactive", Result="success", ExecMainStatus="0")
    guest.check("systemctl start almadia")


def test_reboot(guest: Guest) -> None:
    """The member starts with its data after a reboot, and after a reset without a shutdown."""
    for value, command in {"rebooted": "reboot", "reset": "echo b >/proc/sysrq-trigger"}.items():
        guest.check(f"{CLIENT} put key {value}")
        guest.reboot(command)
        expect_value(guest, value)


def test_removal(guest: Guest) -> None:
    """A removal and a purge stop the member and keep its data."""
    for action in ("remove", "purge"):
        guest.check(f"{CLIENT} put key {action}; dpkg --{action} almadia; test ! -e {CGROUP}")
        expect_unit(guest, ActiveState="inactive", LoadState="not-found")
        assert guest.check("find /etc/systemd -name almadia.service") == ""
        guest.check("dpkg --install /opt/current.deb; systemctl enable --now almadia")
        expect_value(guest, action)


def test_wrong_setting(guest: Guest) -> None:
    """A wrong setting fails the start without a restart, and the journal names it."""
    configure(guest, "wrong", "ETCD_HEARTBEAT_INTERVAL=often")
    assert guest.run("systemctl start almadia")[0] == 1
    expect_unit(guest, ActiveState="failed", ExecMainStatus="2", NRestarts="0")
    guest.check("journalctl --sync; journalctl -t almadia | grep -i heartbeat.interval.*often")


def test_readiness(guest: Guest) -> None:
    """The service becomes active only with a quorum, and can be stopped while it waits for one."""
    peer = "http://127.0.0.1:2480"
    cluster = f"a=http://localhost:2380,b={peer}"
    # The long timeout prevents elections on a loaded host.
    configure(guest, "pair", "ETCD_NAME=a", f"ETCD_INITIAL_CLUSTER={cluster}", "ETCD_ELECTION_TIMEOUT=5000")
    guest.check("systemctl start --no-block almadia; sleep 10")
    expect_unit(guest, ActiveState="activating", NRestarts="0")
    guest.check("systemctl stop almadia")
    expect_unit(guest, ActiveState="inactive", Result="success")
    flags = f"--name=b --data-dir=/var/lib/b --initial-cluster={cluster} --election-timeout=5000"
    urls = f"--listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --listen-client-urls=http://127.0.0.1:2479"
    guest.check(f"systemd-run --unit=peer /opt/almadia server {flags} {urls}; systemctl start almadia")
    guest.check(f"{CLIENT} put key ready; systemctl stop peer")


def test_key_flood(guest: Guest) -> None:
    """Under MemoryMax, keys that no longer fit are rejected, and the member is not killed."""
    # Unlike values, keys cannot be evicted to the disk. Each transaction adds 1 MB of them.
    guest.check("head -c 750000 /dev/urandom | base64 -w 8000 >/run/keys")
    limit_mib = 128
    with memory_limit(guest, "keys", limit_mib):
        for number in range(limit_mib):
            puts = f"""awk 'BEGIN {{ print "" }} {{ print "put {number}/" $0 " v" }}' /run/keys"""
            code, output = guest.run(f"{puts} | {CLIENT} txn >/dev/null")
            if code:
                break
    print(f"accepted {number} MB of keys")
    if "database space exceeded" not in output:
        (retryable if "timed out" in output else fail)(f"the flood was not rejected: {output}")
    guest.check("journalctl --sync; journalctl -u almadia | grep 'low on memory'")


def test_request_flood(guest: Guest) -> None:
    """Under MemoryMax, 240 MB of concurrent puts are partly rejected, and the member is not killed."""
    flags = "--no-preload --clients=4000 --value-bytes=60000 --duration=60s --rounds=1 --output=json"
    with memory_limit(guest, "requests", limit_mib=256):
        _, output = guest.run(f"{CLIENT} bench put {flags} 2>/dev/null")
    failures = json.loads(output)["loads"][0]["sides"][0]["failures"]
    print(f"failed puts: {failures}")
    if not any(re.search("too many requests|space exceeded|max-unfinished-bytes", error) for error in failures):
        retryable("the flood was too slow to reach a limit")


@contextlib.contextmanager
def memory_limit(guest: Guest, directory: str, limit_mib: int) -> Iterator[None]:
    """Starts an empty member under the limit. After the block, the same process must still serve reads."""
    configure(guest, directory)
    guest.check(f"systemctl set-property almadia MemoryMax={limit_mib}M; systemctl start almadia")
    assert int(guest.check(f"cat {CGROUP}/memory.max")) == limit_mib << 20
    guest.check(f"{CLIENT} put key {directory}")
    pid = unit(guest, "MainPID")
    yield
    expect_unit(guest, MainPID=pid, NRestarts="0")
    expect_value(guest, directory)
    print(guest.check(f"grep VmHWM /proc/{pid}/status"), end="")


def make_package(work: Path, binary: str, version: str) -> Path:
    root, package = work / version, work / f"{version}.deb"
    copy_files({"/usr/bin/almadia": Path(binary)}, root)
    subprocess.run([SCRIPTS / "dist/make-deb.sh", root, version, "amd64", package, "-Znone"], check=True)
    return package


def configure(guest: Guest, directory: str, *settings: str) -> None:
    """Stops the member, and gives it a new data directory and these settings."""
    lines = " ".join([f"ETCD_DATA_DIR=/var/lib/almadia/{directory}", *settings])
    # reset-failed also resets the limit on the rate of starts.
    guest.check(f"systemctl stop almadia; systemctl reset-failed; printf '%s\\n' {lines} >/etc/default/almadia")


def unit(guest: Guest, name: str) -> str:
    return guest.check(f"systemctl show almadia --value --property={name}").strip()


def has_ended(guest: Guest) -> bool:
    return unit(guest, "ActiveState") in ("failed", "inactive")


def expect_unit(guest: Guest, **properties: str) -> None:
    assert {name: unit(guest, name) for name in properties} == properties, guest.check("journalctl -u almadia -n 20")


def expect_value(guest: Guest, wanted: str) -> None:
    assert guest.check(f"{CLIENT} get key").strip() == wanted
