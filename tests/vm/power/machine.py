"""Provides a guest with a logged disk, and copies directories out of it."""

import contextlib
import dataclasses
import functools
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lib.member import ALMADIA

from ..guest import Guest, program
from .disk import BLOCK_BYTES, DISK_BYTES, Blocks, LoggedDisk, create_sparse, read_blocks
from .history import NOISE

CC = ["cc", "-std=gnu23", "-O", "-Wall"]
HERE = Path(__file__).parent
LOGGED_DEVICE, EXPORT_DEVICE = "/dev/vda", "/dev/vdb"
# Sizes in MiB, and options of mkfs. On a small volume a member checkpoints and recycles its WAL early.
FILE_SYSTEMS = {
    "ext4": (192, ["-b", "4096", "-E", "lazy_itable_init=0"]),
    "xfs": (300, ["-s", "size=4096"]),
    "btrfs": (256, []),
}

# The entries of a directory: path, size (-1 for a directory), and contents without the final hole.
Tree = frozenset[tuple[str, int, bytes]]


@dataclasses.dataclass
class Machine:
    guest: Guest
    disk: LoggedDisk
    scratch: Path
    etcd: str

    def recover(self, file_system: str, blocks: Blocks) -> Tree:
        """Lets the kernel recover a crashed file system, and returns its files."""
        self.disk.load(blocks)
        return self.export("/mnt", f"mount -t {file_system} {LOGGED_DEVICE} /mnt; trap 'cd /; umount /mnt' EXIT")

    def export(self, directory: str, prepare: str = ":") -> Tree:
        self.guest.check(f"{prepare}; cd {directory}; export-tree {EXPORT_DEVICE}")
        entries = []
        with (self.scratch / "exported").open("rb") as device:
            while header := device.read(BLOCK_BYTES).partition(b"\0")[0]:
                size, stored, path = header.decode().split(" ", 2)
                entries.append((path, int(size), device.read(int(stored))))
                device.read(-int(stored) % BLOCK_BYTES)
        return frozenset(entries)


@contextlib.contextmanager
def boot(scratch: Path, etcd: str) -> Iterator[Machine]:
    for name, options in (("export", ["-no-pie"]), ("preload", ["-shared", "-fPIC"])):
        subprocess.run([*CC, *options, "-o", scratch / name, HERE / f"{name}.c"], check=True)
    (scratch / "noise").write_text(NOISE)
    create_sparse(scratch / "exported", DISK_BYTES)
    files = {"/preload.so": scratch / "preload", "/noise": scratch / "noise"}
    files |= program("almadia", ALMADIA) | program("etcd", etcd)
    files |= program("dmsetup", "dmsetup") | program("export-tree", scratch / "export")
    disk = LoggedDisk(scratch)
    with Guest(
        files=files,
        disks=[scratch / "exported"],
        # QEMU reuses translated code only at the same address.
        kernel_arguments=["norandmaps"],
        qemu_arguments=disk.qemu_arguments(),
    ) as guest:
        guest.check("modprobe -a xfs btrfs dm-flakey; mkdir /mnt /source")
        yield Machine(guest, disk, scratch, etcd)


@functools.cache
def empty_volume(file_system: str) -> Blocks:
    size_mib, options = FILE_SYSTEMS[file_system]
    with tempfile.NamedTemporaryFile() as image:
        image.truncate(size_mib << 20)
        subprocess.run([f"mkfs.{file_system}", "-q", *options, image.name], check=True, stdout=subprocess.DEVNULL)
        return read_blocks(Path(image.name))


def write_tree(tree: Tree, directory: Path) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    for path, size, contents in sorted(tree):
        if size < 0:
            (directory / path).mkdir(mode=0o700, parents=True)
        else:
            with (directory / path).open("wb") as file:
                file.write(contents)
                file.truncate(size)
