"""Runs the lab's scripts with the real kind, Docker and a registry in a virtual machine that pulls no image.

Needs root, to build the guest's image, and 8 GiB of memory. ALMADIA names the binary.
"""

import pytest

from .guest import Guest, build, image, make_root_disk

PACKAGES = ["binutils", "busybox-static", "conntrack", "docker-registry", "docker.io", "iproute2", "iptables", "procps"]
ENVIRONMENT = "PATH=$PATH:/payload/programs NODE_IMAGE=node BASE=base BINARY=/payload/launcher ETCDCTL=none"
STEPS = [
    "scripts/vm/kind/import-images.sh",
    "scripts/kind-launch.sh",
    "POLL_SECONDS=3 scripts/validate-kubernetes.sh",
    "docker stop almadia-registry; scripts/kind-up.sh; docker top almadia-registry",
    'scripts/kind-down.sh; test -z "$(docker ps --all --quiet; docker volume ls --quiet)"',
]
STATE = "/payload/programs/kubectl get events,pods --all-namespaces | tail -n 60"
STEP_TIMEOUT_SECONDS = 3 * 3600
# The guest's clock advances by one nanosecond for each instruction. The timeouts of kind, Kubernetes and the scripts
# therefore hold, however slow the emulation is.
QEMU_ARGUMENTS = ["-icount", "shift=0", "-accel", "tcg,tb-size=2048"]
KERNEL_ARGUMENTS = ["norandmaps", "apparmor=0", "audit=0", "systemd.mask=getty.target"]


@pytest.mark.timeout(len(STEPS) * STEP_TIMEOUT_SECONDS)
def test_lab(binary, scratch):
    debian = image("debian", *PACKAGES)
    build("kind/assemble.sh", debian, binary, scratch / "payload")
    disk = make_root_disk(scratch / "disk", debian, {"/payload": scratch / "payload"}, size_gib=12)
    with Guest(root=disk, memory_mib=6144, kernel_arguments=KERNEL_ARGUMENTS, qemu_arguments=QEMU_ARGUMENTS) as guest:
        for step in STEPS:
            code, output = guest.run(f"cd /payload/checkout; export {ENVIRONMENT}; {step}", STEP_TIMEOUT_SECONDS)
            print(f"$ {step}\n{output}", flush=True)
            assert code == 0, guest.run(STATE)[1]
