#!/usr/bin/env python3
"""Offers cluster.Cluster to shell scripts. See scripts/README.md.

`up` leaves a supervisor behind that owns the members and listens on the Unix socket DIR/control; the other commands
are sent there. The supervisor removes the cluster on `down`, or when the process given by --owner exits.
"""

import argparse
import contextlib
import json
import os
import re
import select
import shlex
import shutil
import socket
import sys
import threading
import traceback
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster, MemberSpec
from lib.member import ALMADIA, LOOPBACK, Member
from lib.outcome import FAILED, Outcome, fail

MEMBER_COMMANDS = {
    "start": "start members that are not running, without waiting",
    "kill": "send SIGKILL and wait for the exit",
    "stop": "send SIGTERM and wait for the exit",
    "pause": "send SIGSTOP",
    "resume": "send SIGCONT",
    "restart": "kill, then start without waiting",
    "wipe": "kill and delete the data directory",
    "remove": "kill and leave out of later commands (send MemberRemove yourself)",
}


def parse_arguments(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)

    def command(name: str, description: str) -> argparse.ArgumentParser:
        subparser = commands.add_parser(name, help=description, description=description)
        subparser.add_argument("dir", type=Path, help="directory of the control socket")
        return subparser

    up = command("up", "create and start a cluster, and print it as JSON")
    up.add_argument("--owner", type=int, required=True, metavar="PID", help="the cluster ends with this process")
    up.add_argument("--size", type=int, default=3)
    up.add_argument("--tls", choices=["none", "server", "mutual"], default="none")
    up.add_argument("--prefix", default="m", help="of the members' names; mN: still selects member number N")
    up.add_argument("--directory", type=Path, help="an existing directory for data and logs, which `down` leaves")
    up.add_argument("--no-start", action="store_true", help="only allocate ports and directories")
    add = command("add", "prepare a joining member and print it as JSON (send MemberAdd yourself, then start it)")
    for subparser in (up, add):
        for option, value in {
            "binary": "PATH",
            "flag": "FLAG",
            "env": "NAME=VALUE",
            "wrapper": "COMMAND",
            "host": "IP",
        }.items():
            subparser.add_argument(f"--{option}", action="append", default=[], metavar=f"[mN:]{value}")
        subparser.add_argument(
            "--proxied", action="store_true", help="advertise other peer URLs than those listened on"
        )
    for name, description in MEMBER_COMMANDS.items():
        subparser = command(name, description)
        subparser.add_argument("members", nargs="*", help="names, or `leader` (default: all members)")
        if name in ("start", "restart"):
            subparser.add_argument("--binary", help="use this binary from now on")
    for name, description in {
        "wait": "wait until all running members serve reads",
        "leader": "print the leader's name",
    }.items():
        command(name, description).add_argument("--timeout", type=float, default=120, metavar="SECONDS")
    command("info", "print the cluster as JSON")
    get = command("get", "print one field of `info`, of the cluster or of a member")
    get.add_argument("field")
    get.add_argument("member", nargs="?")
    command("down", "kill all members and delete their directories")
    return parser.parse_args(argv)


def member_spec(arguments: argparse.Namespace, name: str) -> MemberSpec:
    def values(option: str) -> list[str]:
        scoped = [re.fullmatch(r"(?:(m\d+):)?(.*)", value, re.DOTALL) for value in getattr(arguments, option)]
        return [match[2] for match in scoped if match and match[1] in (None, name)]

    return MemberSpec(
        binary=[ALMADIA, *values("binary")][-1],
        flags=values("flag"),
        env={key: value for key, _, value in (pair.partition("=") for pair in values("env"))},
        wrapper=shlex.split(["", *values("wrapper")][-1]),
        host=[LOOPBACK, *values("host")][-1],
        proxied=arguments.proxied,
    )


def describe_member(member: Member) -> dict[str, Any]:
    return {
        "name": member.name,
        "pid": member.pid,
        "client_url": member.url,
        "listen_peer_url": member.peer,
        "advertise_peer_url": member.advertised_peer,
        "data_dir": str(member.data_dir),
        "log": str(member.log),
    }


def describe_cluster(cluster: Cluster) -> dict[str, Any]:
    description = {"endpoints": cluster.endpoints, "members": [describe_member(member) for member in cluster]}
    if tls := cluster.certificates:
        description |= {"ca": str(tls.ca), "client_cert": str(tls.client_cert), "client_key": str(tls.client_key)}
    return description


def apply_to_member(cluster: Cluster, member: Member, arguments: argparse.Namespace) -> None:
    if arguments.command in ("restart", "wipe"):
        member.kill()
    match arguments.command:
        case "start" | "restart" if not member.pid:
            if arguments.binary:
                cluster.set_binary(member, arguments.binary)
            member.spawn()
        case "wipe":
            shutil.rmtree(member.data_dir, ignore_errors=True)
        case "remove":
            cluster.remove(member)
        case "kill" | "stop" | "pause" | "resume":
            getattr(member, arguments.command)()


def execute(cluster: Cluster, arguments: argparse.Namespace) -> str:
    """Runs one command in the supervisor and returns its output."""

    def find(name: str) -> Member:
        return cluster.leader() if name == "leader" else cluster[name]

    match arguments.command:
        case "up" | "info":
            if arguments.command == "up" and not arguments.no_start:
                cluster.start()
            return json.dumps(describe_cluster(cluster))
        case "get":
            fields = describe_member(find(arguments.member)) if arguments.member else describe_cluster(cluster)
            if arguments.field not in fields:
                fail(f"there is no field {arguments.field}; the fields are {', '.join(fields)}")
            return str(fields[arguments.field] or "")
        case "add":
            return json.dumps(describe_member(cluster.add(member_spec(arguments, ""))))
        case "wait":
            cluster.wait(arguments.timeout)
            return ""
        case "leader":
            return cluster.leader(arguments.timeout).name
    members = [find(name) for name in arguments.members] or list(cluster)
    for member in members:
        apply_to_member(cluster, member, arguments)
    # So that the caller learns which member `leader` was.
    return " ".join(member.name for member in members) if "leader" in arguments.members else ""


def respond(connection: socket.socket, cluster: Cluster, arguments: argparse.Namespace) -> None:
    try:
        response = [0, execute(cluster, arguments)]
    except Outcome as outcome:
        response = [outcome.code, outcome.message]
    except Exception:  # noqa: BLE001 - the client reports it
        response = [FAILED, traceback.format_exc()]
    with connection, contextlib.suppress(OSError):
        connection.sendall(json.dumps(response).encode())


def supervise(cluster: Cluster, listener: socket.socket, owner: int) -> socket.socket | None:
    """Serves commands until the owner exits or `down` arrives, and returns the connection of `down`."""
    while True:
        # A zombie has exited too.
        with contextlib.suppress(OSError):
            if Path(f"/proc/{owner}/stat").read_text().rpartition(")")[2].split()[0] == "Z":
                return None
        if not Path(f"/proc/{owner}").exists():
            return None
        if not select.select([listener], [], [], 0.2)[0]:
            continue
        connection, _ = listener.accept()
        with connection.makefile() as lines:
            arguments = parse_arguments(json.loads(lines.readline()))
        if arguments.command == "down":
            return connection
        threading.Thread(target=respond, args=(connection, cluster, arguments), daemon=True).start()


def fork_supervisor(arguments: argparse.Namespace, control: Path) -> None:
    """Returns in the parent once the control socket accepts connections."""
    if control.exists():
        fail(f"{arguments.dir} already has a cluster")
    specs = [member_spec(arguments, f"m{number}") for number in range(arguments.size)]
    arguments.dir.mkdir(parents=True, exist_ok=True)
    ready, notify_ready = os.pipe()
    if child := os.fork():
        os.close(notify_ready)
        if not os.read(ready, 1):
            sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        return
    cluster = Cluster(specs, tls=arguments.tls, prefix=arguments.prefix, directory=arguments.directory)
    with cluster, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control))
        listener.listen()
        # The caller waits for the end of these streams.
        for stream in range(3):
            os.dup2(os.open(os.devnull, os.O_RDWR), stream)
        os.write(notify_ready, b".")
        try:
            down = supervise(cluster, listener, arguments.owner)
        finally:
            control.unlink(missing_ok=True)
    if down:
        down.sendall(json.dumps([0, ""]).encode())
    sys.exit()


def send(control: Path, argv: list[str]) -> tuple[int, str]:
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(str(control))
            connection.sendall(json.dumps(argv).encode() + b"\n")
            code, output = json.load(connection.makefile())
        except (OSError, ValueError) as error:
            fail(f"no cluster responds at {control}: {error}")
    return code, output


def main() -> int:
    arguments = parse_arguments(sys.argv[1:])
    control = arguments.dir / "control"
    if arguments.command == "down" and not control.exists():
        return 0
    if arguments.command == "up":
        fork_supervisor(arguments, control)
    code, output = send(control, sys.argv[1:])
    if code and arguments.command == "up":
        send(control, ["down", str(arguments.dir)])
    if output:
        print(output, file=sys.stderr if code else sys.stdout)
    return code


if __name__ == "__main__":
    sys.exit(main())
