"""Runs jetcd, the Java client, through the commands of java/Client.java."""

import shutil
import subprocess
from pathlib import Path

from lib.outcome import fail, skip

from .program import Program

SOURCES = Path(__file__).with_name("java")


class Jetcd(Program):
    def start(self) -> None:
        if not (shutil.which("mvn") and shutil.which("java")):
            skip("jetcd needs Maven 3.10 and a JDK of version 25 or later")
        classpath = self.directory / "classpath"
        resolve = ["mvn", "--batch-mode", "--quiet", f"--file={SOURCES}/pom.xml", "dependency:build-classpath"]
        resolve += [f"-Dmdep.outputFile={classpath}"]
        maven = subprocess.run(resolve, capture_output=True, text=True, check=False)
        if maven.returncode:
            skip(f"Maven cannot resolve io.etcd:jetcd-core: {maven.stdout[-1000:]}")
        command = ["java", "-XX:TieredStopAtLevel=1", "--source", "25", "-cp", classpath.read_text()]
        command += [f"{SOURCES}/Client.java"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.client = self.spawn("jetcd", [*command, self.cluster.endpoints], **pipes).process
        self.wait_for("jetcd to acquire a lock", lambda: self._call("lock"))

    def _call(self, *words: str) -> str | None:
        assert self.client.stdin
        assert self.client.stdout
        print(*words, file=self.client.stdin, flush=True)
        status, _, result = self.client.stdout.readline().strip().partition(" ")
        if status != "ok":
            raise OSError(result or "the client has exited")
        return result or None

    def write(self, key: str, value: str) -> None:
        self._call("put", key, value)

    def read(self, key: str) -> str | None:
        return self._call("get", key)

    def watched(self, key: str) -> str | None:
        return self._call("watched", key)

    def after_failover(self) -> None:
        lost = "the lock and its lease did not survive the failover"
        self.wait_for("a lease renewal", lambda: self._call("renew") or fail(lost))
