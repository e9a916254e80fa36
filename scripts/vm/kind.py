#!/usr/bin/env python3
"""Runs the lab's scripts with the real kind, Docker and a registry in a virtual machine that pulls no image.

Needs root, to build the guest's image, and 8 GiB of memory. ALMADIA names the binary.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.insert(0, str(HERE.parent))
from lib.binary import default_to_release, require_binary

default_to_release()
from guest import Guest, image, make_root_disk

from lib.member import ALMADIA
from lib.outcome import fail

PACKAGES = ["binutils", "busybox-static", "conntrack", "docker-registry", "docker.io", "iproute2", "iptables", "procps"]
ENVIRONMENT = "PATH=$PATH:/payload/programs NODE_IMAGE=node BASE=base BINARY=/payload/launcher ETCDCTL=none"
STEPS = [
    "scripts/vm/kind/import-images.sh",
    "scripts/kind-launch.sh",
    "POLL_SECONDS=3 scripts/validate-kubernetes.sh",
    "docker stop almadia-registry; scripts/kind-up.sh; docker top almadia-registry",
    'scripts/kind-down.sh; test -z "$(docker ps --all --quiet; docker volume ls --quiet)"',
]
STEP_TIMEOUT_SECONDS = 3 * 3600
# The guest's clock advances by one nanosecond for each instruction. The timeouts of kind, Kubernetes and the scripts
# therefore hold, however slow the emulation is.
QEMU_ARGUMENTS = ["-icount", "shift=0", "-accel", "tcg,tb-size=2048"]
KERNEL_ARGUMENTS = ["norandmaps", "apparmor=0", "audit=0", "systemd.mask=getty.target"]


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    binary = Path(require_binary(ALMADIA)).resolve()
    debian = image("debian", *PACKAGES)
    with tempfile.TemporaryDirectory(dir=os.environ.get("DATA_DIR", "/var/tmp")) as scratch:
        payload = Path(scratch, "payload").resolve()
        if code := subprocess.call([HERE / "kind/assemble.sh", debian, binary, payload]):
            sys.exit(code)
        disk = make_root_disk(Path(scratch, "disk"), debian, {"/payload": payload}, size_gib=12)
        guest = Guest(root=disk, memory_mib=6144, kernel_arguments=KERNEL_ARGUMENTS, qemu_arguments=QEMU_ARGUMENTS)
        with guest:
            for step in STEPS:
                run_step(guest, step)


def run_step(guest: Guest, step: str) -> None:
    began = time.monotonic()
    code, output = guest.run(f"cd /payload/checkout; export {ENVIRONMENT}; {step}", STEP_TIMEOUT_SECONDS)
    print(output, end="", flush=True)
    if code:
        _, state = guest.run("/payload/programs/kubectl get events,pods --all-namespaces | tail -n 60")
        fail(f"`{step}` exited with code {code}:\n{state}")
    print(f"ok ({time.monotonic() - began:.0f} s): {step}", flush=True)


if __name__ == "__main__":
    main()
