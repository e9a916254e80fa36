"""Runs a cluster of Almadia members, etcd members or both, and injects process faults. See scripts/README.md."""

import contextlib
import dataclasses
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Self

from .member import ALMADIA, LOOPBACK, START_TIMEOUT_SECONDS, Member, bootstrap, initial_cluster, server_command
from .outcome import fail, retryable, wait_for

# "server": clients verify members, and peers verify each other. "mutual": clients need a certificate too.
Tls = Literal["none", "server", "mutual"]


@dataclasses.dataclass(frozen=True)
class MemberSpec:
    binary: str = ALMADIA
    flags: Sequence[str] = ()
    env: Mapping[str, str] = dataclasses.field(default_factory=dict)
    # A command that runs the member's command line, such as ["ip", "netns", "exec", "a"].
    wrapper: Sequence[str] = ()
    host: str = LOOPBACK
    # Advertises a free peer URL other than the one listened on. The caller runs a proxy between the two.
    proxied: bool = False
    # The client port and the peer port; by default, any free ones.
    ports: tuple[int, int] | None = None


class Certificates:
    """A CA with one certificate for all members and one for clients, made by openssl."""

    def __init__(self, directory: Path, hosts: set[str]) -> None:
        self.ca, self.ca_key = directory / "ca.crt", directory / "ca.key"
        self.member_cert, self.member_key = directory / "member.crt", directory / "member.key"
        self.client_cert, self.client_key = directory / "client.crt", directory / "client.key"
        self._create(self.ca, self.ca_key, "/CN=test CA", "-addext", "keyUsage=keyCertSign,cRLSign")
        leaf = ["-CA", self.ca, "-CAkey", self.ca_key, "-addext", "basicConstraints=CA:FALSE"]
        leaf += ["-addext", "extendedKeyUsage=serverAuth,clientAuth"]
        names = "subjectAltName=DNS:localhost," + ",".join(f"IP:{host}" for host in sorted(hosts | {LOOPBACK}))
        # No common name: with authentication enabled, etcd's gateway rejects certificates that have one.
        self._create(self.member_cert, self.member_key, "/O=members", *leaf, "-addext", names)
        self._create(self.client_cert, self.client_key, "/O=clients", *leaf)

    @staticmethod
    def _create(cert: Path, key: Path, subject: str, *options: Any) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        command += ["-days", "2", "-subj", subject, "-out", str(cert), "-keyout", str(key), *map(str, options)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            retryable(f"openssl failed to create {cert.name}: {done.stderr}")

    def flags(self, tls: Tls) -> list[str]:
        flags = [f"--peer-trusted-ca-file={self.ca}", "--peer-client-cert-auth=true"]
        for prefix in ("--", "--peer-"):
            flags += [f"{prefix}cert-file={self.member_cert}", f"{prefix}key-file={self.member_key}"]
        if tls == "mutual":
            flags += [f"--trusted-ca-file={self.ca}", "--client-cert-auth=true"]
        return flags


class Cluster:
    """Members m0, m1, ... with their ports and directories. `start` runs them; leaving the `with` block removes all."""

    def __init__(
        self,
        members: int | Sequence[MemberSpec] = 3,
        *,
        tls: Tls = "none",
        prefix: str = "m",
        directory: Path | None = None,
    ) -> None:
        """Names begin with `prefix`. In a `directory`, which the caller removes, each member has NAME and NAME.log."""
        specs = [MemberSpec()] * members if isinstance(members, int) else list(members)
        if not specs:
            fail("a cluster needs at least one member")
        self._stack = contextlib.ExitStack()
        self._created_count = 0
        self._prefix, self._directory = prefix, directory
        self.tls = tls
        # Also free for the caller's files.
        self.root = Path(self._stack.enter_context(tempfile.TemporaryDirectory()))
        self.certificates = None if tls == "none" else Certificates(self.root, {spec.host for spec in specs})
        self.members = [self._create(spec) for spec in specs]
        bootstrap(self.members)

    def __enter__(self) -> Self:
        # By default these signals end Python without unwinding, which would leave the members running.
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGHUP):
                if signal.getsignal(number) == signal.SIG_DFL:
                    signal.signal(number, lambda received, _: sys.exit(128 + received))
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._stack.close()

    def __iter__(self) -> Iterator[Member]:
        return iter(self.members)

    def __getitem__(self, key: int | str) -> Member:
        if isinstance(key, int):
            return self.members[key]
        return next((member for member in self if member.name == key), None) or fail(f"there is no member {key}")

    def _create(self, spec: MemberSpec, *flags: str) -> Member:
        certificates = self.certificates
        member = Member(
            *server_command(spec.binary),
            *(certificates.flags(self.tls) if certificates else []),
            *flags,
            *spec.flags,
            name=f"{self._prefix}{self._created_count}",
            certificate=certificates.ca if certificates else None,
            peer_scheme="https" if certificates else "http",
            host=spec.host,
            ports=spec.ports,
            proxied=spec.proxied,
            env=spec.env,
            wrapper=spec.wrapper,
        )
        self._created_count += 1
        if self._directory:
            member.data_dir, member.log = self._directory / member.name, self._directory / f"{member.name}.log"
        if certificates:
            member.tls.load_cert_chain(certificates.client_cert, certificates.client_key)
        return self._stack.enter_context(member)

    @property
    def endpoints(self) -> str:
        return ",".join(member.url for member in self)

    @property
    def pids(self) -> str:
        return ",".join(str(member.pid) for member in self)

    @property
    def client_flags(self) -> list[str]:
        """The TLS flags of `almadia` and of etcdctl."""
        tls = self.certificates
        return [f"--cacert={tls.ca}", f"--cert={tls.client_cert}", f"--key={tls.client_key}"] if tls else []

    def responsive(self) -> list[Member]:
        """Returns the members that run and are not paused."""
        return [member for member in self if member.pid and not member.paused]

    def start(self, timeout: float = START_TIMEOUT_SECONDS) -> None:
        """Starts every member that is not running, and waits for all."""
        for member in self:
            if not member.pid:
                member.spawn()
        self.wait(timeout)

    def wait(self, timeout: float = START_TIMEOUT_SECONDS) -> None:
        """Waits until every running member serves a linearizable read. A member that crashed fails the script."""

        def all_serve() -> bool:
            self.check_running()
            return all(member.serves_reads(10) for member in self.responsive())

        wait_for("all members to serve reads", all_serve, timeout)

    def check_running(self) -> None:
        """Fails the script if a member exited without being stopped or killed by it."""
        for member in self:
            member.report_exit()

    def leader(self, timeout: float = 60) -> Member:
        """Waits for a member that reports itself as leader, and returns the one with the highest term."""

        def find() -> Member | None:
            self.check_running()
            claims: dict[int, Member] = {}
            for member in self.responsive():
                status = member.status()
                if status.get("leader") and status["leader"] == status["header"].get("member_id"):
                    claims[int(status.get("raftTerm", 0))] = member
            return claims[max(claims)] if claims else None

        return wait_for("a leader", find, timeout)

    def follower(self) -> Member:
        leader = self.leader()
        return next(member for member in self.responsive() if member is not leader)

    def term(self) -> int:
        """Returns the highest term, or 0 if no member responds."""
        return max((int(member.status().get("raftTerm", 0)) for member in self.responsive()), default=0)

    def add(self, spec: MemberSpec | None = None) -> Member:
        """Prepares a member that joins the running cluster. The caller sends MemberAdd, then starts it."""
        member = self._create(spec or MemberSpec(), "--initial-cluster-state=existing")
        self.members.append(member)
        member.cluster = initial_cluster(self.members)
        return member

    def remove(self, member: Member) -> None:
        """Kills a member and leaves it out of later calls. The caller sends MemberRemove."""
        member.kill()
        self.members.remove(member)

    @staticmethod
    def set_binary(member: Member, binary: str) -> None:
        """Selects the binary for the member's next start, as an upgrade does."""
        first_flag = next(index for index, word in enumerate(member.command) if word.startswith("--"))
        member.command[:first_flag] = server_command(binary)
