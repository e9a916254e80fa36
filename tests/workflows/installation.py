"""Installs a published release as an ordinary user, on a machine that has nothing of its build."""

import json
import shlex
from pathlib import Path
from typing import Any

from lib.client import Client
from lib.control_plane import ControlPlane, find_helm
from lib.member import free_url
from lib.process import Process, run
from lib.tools import install

from .machine import HOME, Machine
from .project import ARCHITECTURES, Project
from .runner import ACTOR, OWNER
from .toolchains import Prebuilt, Rustup

IMAGES = ["server", "etcd", "client"]


class Installation(Machine):
    def __init__(self, project: Project, toolchain: Prebuilt | Rustup) -> None:
        install("need_packages buildah=buildah skopeo=skopeo")
        super().__init__({"helm": find_helm(), **toolchain.programs()})
        self._project, self._volumes = project, toolchain.volumes()
        self._prefix = f"{project.registry.host}/{OWNER.lower()}"
        self.env |= {"STORAGE_DRIVER": "vfs", "BUILDAH_ISOLATION": "chroot", "REGISTRY_AUTH_FILE": f"{HOME}/auth.json"}

    def check(self, plane: ControlPlane) -> None:
        names = {f"almadia/{name}" for name in IMAGES} | {"charts/almadia"}
        assert self._project.registry.repositories() == {f"{OWNER.lower()}/{name}" for name in names}
        self._log_in()
        self._check_files()
        self._check_images()
        self._check_server(self._install_chart(plane), plane.directory)

    def _run(self, script: str, **options: Any) -> str:
        return run(*self.command(script), **options).stdout.strip()

    def _log_in(self) -> None:
        registry = self._project.registry
        registry.trust_on(self)
        self.write("registry.crt", registry.certificates.ca.read_text())
        for login in ("skopeo login", "helm registry login --ca-file registry.crt"):
            self._run(f"{login} {registry.host} --username {ACTOR} --password-stdin", input=registry.password)

    def _check_files(self) -> None:
        release, version = self._project.uploads / "release", self._project.version
        checked = run("sha256sum", "--check", "SHA256SUMS", cwd=release).stdout.replace(": OK", "").split()
        assert {path.name for path in release.iterdir()} == {*checked, "SHA256SUMS"}
        for architecture in ARCHITECTURES:
            assert f"almadia_{version}_{architecture}.deb" in checked
            assert f"almadia-{version}-linux-{architecture}.tar.gz" in checked
        package = release / f"almadia_{version}_{self._run('dpkg --print-architecture')}.deb"
        self.write("almadia.deb", package.read_bytes())
        assert version in self._run("sudo dpkg --install almadia.deb >&2; /usr/bin/almadia --version")

    def _check_images(self) -> None:
        version = self._project.version
        images = {name: f"{self._prefix}/almadia/{name}:{version}" for name in IMAGES}
        for image in images.values():
            for architecture in ARCHITECTURES:
                config = self._run(f"skopeo --override-arch {architecture} inspect --config docker://{image}")
                assert json.loads(config)["architecture"] == architecture, image
        assert "etcd Version" in self._run(f"{self._pull(images['etcd'])} /usr/local/bin/etcd --version")
        assert version in self._run(f"{self._pull(images['client'])} /bin/sh -c 'almadia --version'")

    def _install_chart(self, plane: ControlPlane) -> str:
        """Returns the image of the members' pods. The control plane has no kubelet that could start them."""
        self.write(".kube/config", plane.kubectl("config", "view", "--flatten", "--raw"), 0o600)
        chart = f"oci://{self._prefix}/charts/almadia --version {self._project.version} --ca-file registry.crt"
        self._run(f"helm install almadia {chart}")
        members = plane.get("/apis/apps/v1/namespaces/default/statefulsets/almadia")
        image: str = members["spec"]["template"]["spec"]["containers"][0]["image"]
        assert image == f"{self._prefix}/almadia/server:{self._project.version}"
        return image

    def _check_server(self, image: str, logs: Path) -> None:
        """Starts the image's entry point, as the image's user and in its working directory."""
        config = json.loads(self._run(f"skopeo inspect --config docker://{image}"))["config"]
        almadia, url = f"{self._pull(image)} {shlex.join(config['Entrypoint'])}", free_url()
        flags = f"--listen-client-urls {url} --listen-peer-urls {free_url()}"
        with Process(self.command(f"{almadia} {shlex.join(config['Cmd'])} {flags}"), logs) as server:
            server.wait_for("the image's member", Client(url).serves_reads)
            self._run(f"{almadia} put greeting Hello --endpoints {url}")
            assert Client(url).get("greeting") == "Hello"

    def _pull(self, image: str) -> str:
        """Returns the start of a command that runs in a container of the image."""
        volumes = " ".join(f"--volume {volume}:ro" for volume in self._volumes)
        return f"buildah run {volumes} {self._run(f'buildah from --quiet --pull-always {image}')} --"
