"""Stands in for the project on GitHub: its repository, its registry and its releases."""

import contextlib
import secrets
import tempfile
import tomllib
from pathlib import Path

from lib.process import run
from lib.tools import install

from .machine import MEMORY, Machine
from .registry import Registry
from .runner import Result, Runner
from .toolchains import Prebuilt, Rustup

ROOT = Path(__file__).parents[2]
ARCHITECTURES = ["amd64", "arm64"]

# Also in the index of the other architecture, the shell is this machine's.
PUSH_BASE = """
mkdir -p base/bin
cp /bin/busybox base/bin
ln -s busybox base/bin/sh
printf 'FROM scratch\\nCOPY bin /bin\\n' >base/Dockerfile
for architecture in $ARCHITECTURES; do buildah build --quiet --platform linux/$architecture --manifest base base; done
buildah manifest push --quiet --all base "docker://$IMAGE"
"""


class Project(contextlib.ExitStack):
    """The repository begins as a copy of the working tree, with its uncommitted changes."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.origin = Path(self.enter_context(tempfile.TemporaryDirectory(dir=MEMORY)))
        self.uploads = directory / "uploads"
        listed = run("git", "-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard").stdout
        files = [name for name in listed.split("\0") if name and (ROOT / name).exists()]
        run("xargs", "-0", "cp", "--parents", "-d", "-t", self.origin, input="\0".join(files), cwd=ROOT)
        self._git("init", "--initial-branch=main")
        self._git("config", "core.compression", "0")
        self.version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        self.registry = self.enter_context(Registry(directory, secrets.token_hex()))
        self._public_registry = self.enter_context(Registry(directory))
        self._base_image = f"{self._public_registry.host}/base:latest"

    def record_passes(self, **conditions: str) -> None:
        """Makes up the record that every stage has passed. Keyword arguments add conditions to a stage's line.

        The real record cannot pass the release check yet, because the run of the workflow is one of its stages.
        """
        print("The clone's .ci/history.txt is MADE UP: it says that every stage has passed.")
        (history := self.origin / ".ci/history.txt").write_text("")
        check = run(self.origin / ".ci/run", "--release-check", env={"HOME": self.origin}, code=1, says="has no result")
        *missing, verdict = check.stdout.splitlines()
        stages, product = [line.split()[0] for line in missing], verdict.split()[-1]
        record = "2000-01-01T00:00:00+00:00 made-up passed"
        lines = (f"{name} {record} {conditions.get(name, '')} product={product}\n" for name in stages)
        history.write_text("".join(lines))

    def replace(self, name: str, old: str, new: str) -> None:
        text = (self.origin / name).read_text()
        assert old in text
        (self.origin / name).write_text(text.replace(old, new))

    def push_base_image(self) -> None:
        """The client's image needs one with a shell, which the workflow would otherwise pull from Docker Hub."""
        install("need_packages buildah=buildah /usr/share/doc/busybox-static=busybox-static")
        env = {"IMAGE": self._base_image, "ARCHITECTURES": " ".join(ARCHITECTURES), "STORAGE_DRIVER": "vfs"}
        with Machine({}) as machine:
            self._public_registry.trust_on(machine)
            run(*machine.command(PUSH_BASE, env))

    def push_tag(self, toolchain: Prebuilt | Rustup, tag: str | None = None) -> Result:
        self._commit()
        self._git("tag", tag := tag or f"v{self.version}")
        return self._runner(toolchain).run("release.yaml", "push", tag)

    def open_pull_request(self, toolchain: Prebuilt | Rustup) -> Result:
        self._commit()
        return self._runner(toolchain).run("pull-request.yaml", "pull_request", "main")

    def _runner(self, toolchain: Prebuilt | Rustup) -> Runner:
        def new_machine() -> Machine:
            machine = toolchain.new_machine()
            for registry in (self.registry, self._public_registry):
                registry.trust_on(machine)
            return machine

        variables = {"REGISTRY_HOST": self.registry.host, "CLIENT_BASE_IMAGE": self._base_image}
        return Runner(self.origin, self.uploads, new_machine, variables, str(self.registry.password))

    def _commit(self) -> None:
        self._git("add", "--all", "--force")
        self._git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message=test")

    def _git(self, *arguments: str) -> None:
        run("git", "-C", self.origin, *arguments)
