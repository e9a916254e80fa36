"""Runs commands on a simulated machine, which has the address and the paths that the manual prints."""

import re
import shutil
import subprocess
from pathlib import Path

from lib.manual import Step
from lib.outcome import fail

DEADLINE_SECONDS = 120
# The scenario's own address, which also serves S3.
GATEWAY = "10.0.0.254"
ENVIRONMENT = {
    # On a loaded machine, the defaults would cause timeouts and elections that no procedure is responsible for.
    "ALMADIA_TIMEOUT": "60s",
    "ETCD_ELECTION_TIMEOUT": "4000",
    "AWS_ENDPOINT_URL": f"http://{GATEWAY}:9000",
    "AWS_REGION": "us-east-1",
    "AWS_ACCESS_KEY_ID": "backups",
    "AWS_SECRET_ACCESS_KEY": "test-secret",
}


def shell(commands: str) -> None:
    subprocess.run(["sh", "-ec", commands], check=True)


class Machine:
    """A network namespace and a home directory with its own /var/lib and /var/backups. Runs one service at a time."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.home = Path.cwd() / name
        self.data_dir, self.log = self.home / "lib/almadia/data", self.home / "service.log"
        self.service: subprocess.Popen[bytes] | None = None
        # The directory of the binary that the command `almadia` runs: "new" or "old".
        self.release = "new"
        # The `export` commands of earlier steps, as in an interactive shell.
        self.exports: list[str] = []
        self.executed_steps: set[str] = set()
        shell(f"""
            mkdir -p {name}/lib/almadia {name}/backups
            touch {name}/net
            unshare --net={name}/net ip link set lo up
            ip link add to-{name} up master switch type veth peer name eth0 netns ./{name}/net
            nsenter --net={name}/net sh -ec 'ip address add {address}/16 dev eth0; ip link set eth0 up'
        """)

    def move(self, address: str) -> None:
        self.run(f"ip address del {self.address}/16 dev eth0; ip address add {address}/16 dev eth0")
        self.address = address

    def own(self, step: Step) -> Step:
        return step.for_member(self.name, self.address)

    def run(self, step: Step | str, code: int = 0) -> str:
        """Runs a step, or a command of the scenario, once. Checks the exit code, and returns the output."""
        process = self._spawn(step, subprocess.PIPE)
        output = process.communicate(timeout=DEADLINE_SECONDS)[0].decode()
        print(output, end="")
        what = f"{step.location}: step {step.name}" if isinstance(step, Step) else f"`{step}`"
        if process.returncode != code:
            fail(f"{what} exited with code {process.returncode} instead of {code} on {self.name}")
        if isinstance(step, Step):
            self.exports += re.findall(r"^export .*", step.commands, re.MULTILINE)
            # Only table headers and verdicts are the same in every run.
            for line in step.output:
                if re.fullmatch(r"[A-Z ]+", line) and line.split() not in map(str.split, output.splitlines()):
                    fail(f"{what} did not print `{line}`")
        return output

    def start(self, step: Step) -> None:
        """Starts a command that keeps running: a member or a backup job."""
        assert not self.service, f"{self.name} already runs a service"
        if "\n" in step.commands.replace("\\\n", ""):
            fail(f"{step.location}: a step that starts a service must be a single command")
        with self.log.open("w") as log:
            self.service = self._spawn(step, log.fileno(), prefix="exec ")

    def check_running(self) -> None:
        if self.service and self.service.poll() is not None:
            fail(f"the service on {self.name} exited with code {self.service.returncode}")

    def wait_for_exit(self) -> int:
        assert self.service
        service, self.service = self.service, None
        return service.wait(DEADLINE_SECONDS)

    def lose_disk(self) -> None:
        assert self.service
        self.check_running()
        self.service.kill()
        self.wait_for_exit()
        shutil.rmtree(self.data_dir)

    def copy(self, source: str, to: Machine, target: str | None = None) -> None:
        """Copies a file between home directories, and replaces the target atomically."""
        path = to.home / (target or source)
        path.parent.mkdir(exist_ok=True)
        Path(shutil.copy(self.home / source, to.home / "incoming")).replace(path)

    def _spawn(self, step: Step | str, output: int, prefix: str = "") -> subprocess.Popen[bytes]:
        commands = step.commands if isinstance(step, Step) else step
        if isinstance(step, Step):
            self.executed_steps.add(step.name)
            print(f"# step {step.name} ({step.location})")
        print(f"{self.name}$ {commands}")
        script = ["mount -n --bind backups /var/backups", "mount -n --bind lib /var/lib", *self.exports]
        namespaces = ["nsenter", "--net=net", "unshare", "--mount"]
        path = f"{self.home.parent / self.release}:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return subprocess.Popen(
            [*namespaces, "bash", "-euo", "pipefail", "-c", "\n".join([*script, prefix + commands])],
            cwd=self.home,
            env=ENVIRONMENT | {"PATH": path, "HOME": str(self.home), "TMPDIR": str(self.home)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )


def stop(*machines: Machine) -> None:
    """Sends SIGTERM to the machines' services, which must exit with code 0."""
    for machine in machines:
        assert machine.service
        machine.check_running()
        machine.service.terminate()
    for machine in machines:
        if code := machine.wait_for_exit():
            fail(f"the service on {machine.name} exited with code {code} after SIGTERM")
