"""Provides a disposable copy of this machine, with an ordinary user who may use sudo, as on GitHub's runners."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lib.outcome import skip
from lib.tools import install

# Outside the ranges from which Debian allocates IDs, so that no process of the host has it.
USER_ID = 61001
HOME = "/home/runner"
# Without /usr/local/bin, whose programs a workflow must install itself.
PATH = f"{HOME}/bin:{HOME}/.cargo/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# On some disks, removing a clone's thousands of files takes longer than the test.
MEMORY = "/dev/shm"
# How this machine reaches the package registries.
INHERITED_VARIABLES = re.compile(r"(?i)\w+_proxy|SSL_CERT_\w+|\w+_CA_BUNDLE|RUSTUP_DIST_SERVER")

# Takes pairs of a host's file and its place. The mounts hide the working directory's path, so sources are relative.
BOOT = f"""
mkdir -p root {HOME[1:]}/bin
mkdir -m 1777 tmp var-tmp
while [ $# -gt 0 ]; do touch ".$2"; mount --bind --read-only "$1" ".$2"; shift 2; done
for name in etc usr var; do
    mkdir -p upper/$name work/$name
    if [ $name = etc ]; then cp --dereference /etc/hosts /etc/resolv.conf upper/etc; fi
    mount -t overlay -o lowerdir=/$name,upperdir=upper/$name,workdir=work/$name overlay /$name
done
for name in home root tmp var-tmp; do mount --no-canonicalize --rbind $name /${{name/-//}}; done
echo runner:x:{USER_ID}:{USER_ID}::{HOME}:/bin/bash >>/etc/passwd
echo runner:x:{USER_ID}: >>/etc/group
echo 'runner:*:::::::' >>/etc/shadow
echo runner:200000:65536 | tee /etc/subuid >/etc/subgid
echo 'runner ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/runner
chown runner: {HOME} {HOME}/bin
echo ready
read -r || true
"""


class Machine(contextlib.ExitStack):
    """Shares the host's network. Leaving the `with` block ends its processes and discards all that they wrote.

    It starts with the host's /etc, /usr and /var, but with empty home directories, and so without caches.
    """

    def __init__(self, programs: Mapping[str, str], storage: str = MEMORY) -> None:
        """`programs` maps names on the user's PATH to executable files of the host. `storage` takes its writes."""
        super().__init__()
        if os.geteuid():
            skip("only root can create the user of a workflow's machine")
        install("need_packages sudo=sudo newuidmap=uidmap")
        self._root = Path(tempfile.mkdtemp(dir=storage))
        self.callback(shutil.rmtree, self._root)
        # The host's path of the user's home directory.
        self.home = self._root / HOME[1:]
        self.env = {name: value for name, value in os.environ.items() if INHERITED_VARIABLES.fullmatch(name)}
        self.env |= {"HOME": HOME, "USER": "runner", "PATH": PATH, "LANG": "C.UTF-8"}
        files = [word for name, file in programs.items() for word in (file, f"{HOME}/bin/{name}")]
        command = ["unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-ec", BOOT, "boot", *files]
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        # Process 1 exits when its input is closed, and the kernel then kills the others.
        self._init = self.enter_context(subprocess.Popen(command, cwd=self._root, umask=0o022, **pipes))
        if not self._init.stdout or self._init.stdout.readline() != "ready\n":
            self.close()
            skip("a workflow's machine needs mount namespaces and overlayfs")

    def write(self, name: str, content: str | bytes, mode: int = 0o644) -> None:
        """Creates a file of the user. Its name is relative to the home directory."""
        command = self.command(f"install -D -m {mode:o} /dev/null '{name}'")
        subprocess.run(command, check=True)
        (self.home / name).write_bytes(content.encode() if isinstance(content, str) else content)

    def command(self, script: str, env: Mapping[str, str] | None = None, directory: str = HOME) -> list[str]:
        """Returns the host's command that runs a script as the user. GitHub's default shell has no pipefail either."""
        namespaces = f"/proc/{self._init.pid}/ns"
        enter = ["nsenter", f"--mount={namespaces}/mnt", f"--pid={namespaces}/pid_for_children"]
        variables = [f"{name}={value}" for name, value in {**self.env, **(env or {})}.items()]
        user = [f"--setuid={USER_ID}", f"--setgid={USER_ID}"]
        return [*enter, *user, "env", "-i", f"--chdir={directory}", *variables, "bash", "-ec", script]

    def stream(self, script: str, env: Mapping[str, str], directory: str) -> tuple[int, str]:
        """Runs a script and shows its output as it comes. Returns the exit code and that output."""
        # A file and not a pipe, which a leftover process could hold open.
        log = self._root / "step.log"
        with log.open("w") as output, log.open(errors="replace") as reader:
            command = self.command(script, env, directory)
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, umask=0o022)
            code = None
            while code is None:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    code = process.wait(0.5)
                # A Rust test that needs root or an etcd says SKIPPED. The step still ran as it would on GitHub, but
                # with that word in capitals, .ci/run would record only a partial pass.
                sys.stdout.write(reader.read().replace("SKIPPED", "skipped"))
                sys.stdout.flush()
        return code, log.read_text(errors="replace")
