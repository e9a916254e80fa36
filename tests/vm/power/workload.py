"""Defines what workloads share: members and writes in the guest, and the check of recovered files on the host."""

import abc
import contextlib
import json
import random
import re
import shlex
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lib.client import encode, prefix_range
from lib.member import ALMADIA, Member, server_command
from lib.outcome import fail, retryable, wait_for

from .history import NOISE, History
from .machine import LOGGED_DEVICE, Machine, Tree, write_tree

TIMEOUT_SECONDS = 600
# A request may take 5 s plus two election timeouts, which must outlast the stalls of a loaded host.
GUEST_FLAGS = ["--heartbeat-interval=500", "--election-timeout=5000"]


class Workload(abc.ABC):
    """`member` has its data on the logged disk, at /mnt. `source` is its peer or origin, and never loses power.

    Both have the same free ports in the guest and on the host, because a data directory records its peers' URLs.
    """

    environment = ""

    def __init__(self, machine: Machine, file_system: str, rng: random.Random, stack: contextlib.ExitStack) -> None:
        self.machine, self.guest, self.file_system, self.rng = machine, machine.guest, file_system, rng
        self.member, self.source = (
            stack.enter_context(Member(*server_command(ALMADIA), name=name)) for name in ("mnt", "source")
        )
        for member in (self.member, self.source):
            member.data_dir = member.root / "volume/data"
        self.volume: Path = self.member.data_dir.parent
        self.history = History()
        self.start_position = 0
        self.source_files: Tree = frozenset()
        self.pids: dict[str, int] = {}

    @abc.abstractmethod
    def run(self) -> None:
        """Runs in the guest, and fails unless the operation under test has happened."""

    def recover(self, is_acknowledged: bool) -> int:
        """Uses the files in `volume` as an operator would after a power loss. Returns the revision that survived."""
        self.member.start()
        revision = self.history.compare(self.member.call("kv/range", **prefix_range()))
        assert self.member.put("after") == revision + 1, f"the first put did not follow revision {revision}"
        return revision

    def record(self) -> None:
        self.mount()
        self.guest.check("rm -f /tmp/*.log; mount -t tmpfs -o size=96m tmpfs /source")
        self.run()
        for name in list(self.pids):
            self.stop(name, "KILL")
        self.source_files = self.machine.export("/source")
        self.guest.check("umount /source /mnt; dmsetup remove_all")

    def check(self, files: Tree, is_acknowledged: bool) -> int:
        write_tree(files, self.volume)
        write_tree(self.source_files, self.source.data_dir.parent)
        self.member.log.write_text("")
        try:
            revision = self.recover(is_acknowledged)
        finally:
            self.member.kill()
            self.source.kill()
        # A member survives a damaged checkpoint by using the previous one, but a power loss must not damage any.
        if error := re.search(r".*\bERROR\b.*", self.member.log.read_text()):
            fail(f"the member logged: {error[0]}")
        return revision

    def mount(self) -> None:
        self.guest.check(f"mount -t {self.file_system} {LOGGED_DEVICE} /mnt")

    def begin(self) -> None:
        """Ends the preparation, whose crash states belong to other workloads."""
        self.guest.check("sync")
        self.start_position = self.machine.disk.position()

    def mark(self) -> None:
        self.history.marks.append((self.machine.disk.position(), self.history.revision))

    def spawn(self, name: str, command: str) -> None:
        self.pids[name] = int(self.guest.check(f"{self.environment} {command} >>/tmp/{name}.log 2>&1 & echo $!"))

    def stop(self, name: str, signal: str = "TERM") -> None:
        pid = self.pids.pop(name)
        self.guest.check(f"kill -{signal} {pid} || :; while [ -e /proc/{pid} ]; do sleep 0.1; done")

    def start(self, member: Member, server: str = "almadia server") -> None:
        flags = [flag for flag in member.command if flag.startswith("--")]
        self.spawn(member.name, f"{server} {shlex.join(flags + GUEST_FLAGS)} {guest_identity(member)}")
        request = json.dumps({"key": "AA==", "serializable": "," in member.cluster})
        self.wait("a read", lambda: self.guest.run(post(member, "kv/range", f"--post-data '{request}'"))[0] == 0)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def probe() -> object:
            # Each probe takes CPU time from the guest's only core.
            time.sleep(0.2)
            for name, pid in self.pids.items():
                self.guest.check(f"kill -0 {pid} || {{ tail -n 20 /tmp/{name}.log; exit 1; }}")
            return condition()

        wait_for(what, probe, TIMEOUT_SECONDS)

    def metric(self, url: str, name: str) -> float:
        found = re.search(rf"^{name} (\S+)", self.guest.run(f"wget -qO- {url}/metrics")[1], re.MULTILINE)
        return float(found[1]) if found else 0

    def request(self, command: str) -> Any:
        code, output = self.guest.run(command)
        if code:
            end = retryable if re.search(r"\b50[34]\b", output) else fail
            end(f"`{command}` failed: {output}{self.guest.check('tail -n 10 /tmp/*.log')}")
        return json.loads(output)

    def call(self, member: Member, path: str, **request: Any) -> Any:
        return self.request(post(member, path, f"--post-data '{json.dumps(request)}'"))

    def put_command(self, member: Member, key: str, size: int) -> tuple[str, str]:
        """Returns a command that puts a new value of about `size` bytes, and that value."""
        length = size // 3 * 4
        offset = self.rng.randrange(len(NOISE) - length)
        value = f"dd if=/noise iflag=skip_bytes skip={offset} bs={length} count=1 status=none"
        body = f"""{{ printf '{{"key":"{encode(key)}","value":"'; {value}; printf '"}}'; }} >/tmp/body"""
        return f"{body}; {post(member, 'kv/put', '--post-file /tmp/body')}", NOISE[offset : offset + length]

    def put(self, member: Member, key: str, size: int) -> None:
        command, value = self.put_command(member, key, size)
        self.note_change(member, self.request(command), key, value)

    def delete(self, member: Member, key: str) -> None:
        self.note_change(member, self.call(member, "kv/deleterange", key=encode(key)), key, None)

    def note_change(self, member: Member, response: Any, key: str, value: str | None) -> None:
        if int(response["header"]["revision"]) != self.history.revision + 1:
            fail(f"a write after revision {self.history.revision} returned {response}")
        self.history.changes[self.history.revision + 1] = encode(key), value
        if member is self.member:
            self.mark()

    def write(self, member: Member) -> None:
        """Creates, overwrites and deletes keys, with WAL frames of one block and of several."""
        new = f"key-{self.history.revision}"
        for key, size in ((new, 100), ("overwritten", 30_000), ("deleted", 9_000)):
            self.put(member, key, size)
        self.delete(member, "deleted")

    def compact(self, member: Member, revision: int | None = None) -> None:
        self.call(member, "kv/compaction", revision=revision or self.history.revision)

    def checkpoint(self, member: Member, compacted: int | None = None) -> None:
        """A defragmentation writes a checkpoint if the last one is before the compacted revision."""
        self.compact(member, compacted)
        self.call(member, "maintenance/defragment")


def guest_identity(member: Member) -> str:
    return shlex.join(flag.replace(str(member.data_dir), f"/{member.name}/data") for flag in member.identity())


def post(member: Member, path: str, body: str) -> str:
    return f"wget -qO- --header 'Content-Type: application/json' {body} {member.url}/v3/{path}"
