"""Boots an image of scripts/vm/image.sh in QEMU, without KVM or a network device, and runs commands in it."""

import shlex
import shutil
import socket
import subprocess
import tempfile
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self

from lib.outcome import RETRYABLE, SKIPPED, fail, retryable, skip
from lib.tools import SCRIPTS, libraries

VM_SCRIPTS = SCRIPTS / "vm"
TIMEOUT_SECONDS = 900

# Maps a path in the guest to a file or a directory of the host.
Files = Mapping[str, Path]


def build(script: str, *arguments: str | Path) -> str:
    """Returns the output of a script in scripts/vm, or ends the test as its exit code says."""
    done = subprocess.run([VM_SCRIPTS / script, *arguments], capture_output=True, text=True)
    if done.returncode:
        {SKIPPED: skip, RETRYABLE: retryable}.get(done.returncode, fail)(f"{script}: {done.stderr[-4000:]}")
    return done.stdout.strip()


def image(profile: str, *packages: str) -> Path:
    """Returns the cached directory of an image, which callers must not change. Skips the test without QEMU."""
    return Path(build("image.sh", profile, *packages))


def program(name: str, binary: str | Path) -> dict[str, Path]:
    """Returns a program of the host and its shared libraries, as files for the minimal guest."""
    path = shutil.which(binary) or fail(f"{binary} is not an executable")
    return {f"/usr/local/bin/{name}": Path(path)} | libraries(path)


def copy_files(files: Files, tree: Path) -> None:
    for name, source in files.items():
        target = tree / name.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["cp", "-aT", source.resolve(), target], check=True)


def make_root_disk(disk: Path, debian: Path, files: Files, size_gib: int = 4) -> Path:
    """Writes an ext4 image with a directory from `image("debian")`, the kernel's modules and `files`."""
    with tempfile.TemporaryDirectory(dir=disk.parent) as tree:
        copy_files({"/": debian, "/usr/lib/modules": image("minimal") / "lib/modules", **files}, Path(tree))
        # kmod needs binary indexes, which BusyBox's depmod does not write.
        for kernel in Path(tree, "usr/lib/modules").iterdir():
            subprocess.run(["chroot", tree, "/sbin/depmod", kernel.name], check=True)
        subprocess.run(["mkfs.ext4", "-qF", "-d", tree, disk, f"{size_gib}G"], check=True, stdout=subprocess.DEVNULL)
    return disk


class Guest:
    """A virtual machine that runs inside a `with` block. Leaving the block cuts its power.

    With `root`, a disk from `make_root_disk`, it boots systemd. Otherwise it stays in an initramfs with BusyBox and
    `files`. The raw images `root` and `disks` are /dev/vda, /dev/vdb and so on.
    """

    def __init__(
        self,
        *,
        root: Path | None = None,
        files: Files | None = None,
        disks: Sequence[Path] = (),
        memory_mib: int = 1024,
        kernel_arguments: Sequence[str] = (),
        qemu_arguments: Sequence[str] = (),
    ) -> None:
        self.image, self.files = image("minimal"), files or {}
        kernel = ["console=ttyS0", "quiet", "mitigations=off", "cryptomgr.notests", "init_on_alloc=0"]
        # A loaded host stops the guest for long periods, which the kernel would take for broken hardware.
        kernel += ["no_timer_check", "nowatchdog", *(["root=/dev/vda"] if root else []), *kernel_arguments]
        self.command = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-nic", "none", "-m", str(memory_mib)]
        self.command += ["-cpu", "Westmere,+rdrand", "-kernel", f"{self.image}/vmlinuz", "-append", " ".join(kernel)]
        self.command += ["-device", "virtio-serial", "-device", "virtserialport,chardev=control,name=control"]
        for disk in [root, *disks] if root else disks:
            self.command += ["-drive", f"file={str(disk).replace(',', ',,')},format=raw,if=virtio,cache=unsafe"]
        self.command += qemu_arguments

    def __enter__(self) -> Self:
        self.scratch = tempfile.TemporaryDirectory()
        self.console = Path(self.scratch.name, "console")
        initramfs = self.write_initramfs()
        self.control, qemu_end = socket.socketpair()
        with qemu_end, self.console.open("w") as console:
            control = f"socket,id=control,fd={qemu_end.fileno()}"
            command = [*self.command, "-initrd", str(initramfs), "-serial", "stdio", "-chardev", control]
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, pass_fds=[qemu_end.fileno()]
            )
        try:
            self.read_until("guest-ready", "the boot", TIMEOUT_SECONDS)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self.control.close()
        self.scratch.cleanup()

    def run(self, command: str, timeout: float = TIMEOUT_SECONDS) -> tuple[int, str]:
        """Runs a command with `sh -e`, and returns its exit code and its output, including standard error."""
        token = uuid.uuid4().hex
        # The output goes through a file, so that a background process cannot write into a later response.
        line = f"(set -e; eval {shlex.quote(command)}) </dev/null >/run/{token} 2>&1; code=$?; "
        line += f"[ ! -s /run/{token} ] || cat /run/{token}; echo :${{code}}{token}\n"
        self.control.sendall(line.encode())
        output, _, code = self.read_until(token, f"`{command}`", timeout).rpartition(":")
        return int(code), output

    def check(self, command: str, timeout: float = TIMEOUT_SECONDS) -> str:
        """Returns the output of a command that must succeed."""
        code, output = self.run(command, timeout)
        if code:
            fail(f"`{command}` exited with code {code} in the guest:\n{output[-4000:]}\n{self.console_tail()}")
        return output

    def reboot(self, command: str = "reboot", timeout: float = TIMEOUT_SECONDS) -> None:
        self.control.sendall(f"{command}\n".encode())
        self.read_until("guest-ready", "the reboot", timeout)

    def console_tail(self) -> str:
        return self.console.read_text(errors="replace")[-2000:]

    def write_initramfs(self) -> Path:
        tree, archive = Path(self.scratch.name, "tree"), Path(self.scratch.name, "initramfs")
        copy_files({"/": self.image / "initramfs", "/init": VM_SCRIPTS / "init.sh", **self.files}, tree)
        names = "".join(f"{path.relative_to(tree)}\n" for path in sorted(tree.rglob("*")))
        cpio = [f"{self.image}/bin/busybox", "cpio", "-o", "-H", "newc", "-R", "0:0", "-F", str(archive)]
        subprocess.run(cpio, cwd=tree, input=names, text=True, check=True)
        return archive

    def read_until(self, token: str, what: str, timeout: float) -> str:
        received, end = bytearray(), f"{token}\n".encode()
        self.control.settimeout(timeout)
        while not received.endswith(end):
            try:
                chunk = self.control.recv(1 << 16)
            except TimeoutError:
                retryable(f"timed out after {timeout:g} s waiting for {what}:\n{self.console_tail()}")
            if not chunk:
                retryable(f"QEMU exited during {what}:\n{self.console_tail()}")
            received += chunk
        return received.removesuffix(end).decode(errors="replace")
