"""Routes the packets between members through this process, which delays, drops or throttles them per direction.

Each member has a network namespace with a TUN device for its peers and a veth device for clients, so faults never touch
client traffic. Working on packets keeps TCP's retransmissions real, and needs no netem in the kernel.
"""

import contextlib
import dataclasses
import fcntl
import heapq
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path

from .namespaces import LIBC, NEW_NETWORK

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
CLIENT_ADDRESS = "192.0.2.254"
CLOSED_PORT = 9
# Jumbo frames keep the packet rate within Python's reach.
MTU = 9000
# A throttled link drops what would wait longer than this, as a router's full queue does.
QUEUE_SECONDS_MAX = 0.1


@dataclasses.dataclass
class Link:
    """One direction between two members."""

    delay_seconds: float = 0
    loss: float = 0
    bytes_per_second: float | None = None
    busy_until: float = 0
    # Larger packets are dropped without an ICMP message.
    mtu: int = MTU

    def arrival(self, size: int, now: float, rng: random.Random) -> float | None:
        """Returns when a packet arrives, or None if it is lost."""
        if rng.random() < self.loss or size > self.mtu:
            return None
        if self.bytes_per_second:
            if self.busy_until > now + QUEUE_SECONDS_MAX:
                return None
            now = self.busy_until = max(now, self.busy_until) + size / self.bytes_per_second
        return now + self.delay_seconds


def set_loss(links: list[Link], loss: float) -> None:
    for link in links:
        link.loss = loss


class Network:
    """Needs network and mount namespaces of its own, whose end removes everything that it creates."""

    def __init__(self, directory: Path, size: int) -> None:
        self.hosts = [f"192.0.2.{index + 1}" for index in range(size)]
        self.links = {pair: Link() for pair in itertools.permutations(range(size), 2)}
        self._namespaces = [directory / f"net{index}" for index in range(size)]
        self._ip([], f"address add {CLIENT_ADDRESS}/32 dev lo")
        self._devices = [self._attach(index) for index in range(size)]
        # They also keep the devices alive if `directory` is unmounted.
        self._descriptors = [os.open(namespace, os.O_RDONLY) for namespace in self._namespaces]
        threading.Thread(target=self._route, daemon=True).start()

    def wrapper(self, index: int) -> list[str]:
        return ["nsenter", f"--net={self._namespaces[index]}"]

    def enter(self, index: int) -> None:
        """Moves the calling thread into a member's namespace."""
        if LIBC.setns(self._descriptors[index], NEW_NETWORK):
            raise OSError(f"cannot enter {self._namespaces[index]}")

    def round_trip_seconds(self, target: int) -> float:
        """After `enter`, times a connection that the kernel of another member refuses, so no process adds to it."""
        with socket.socket() as probe, contextlib.suppress(ConnectionRefusedError):
            began = time.monotonic()
            probe.connect((self.hosts[target], CLOSED_PORT))
        return time.monotonic() - began

    def heal(self) -> None:
        for link in self.links.values():
            link.delay_seconds, link.loss, link.bytes_per_second, link.mtu = 0, 0, None, MTU

    @staticmethod
    def _ip(wrapper: list[str], *commands: str) -> None:
        subprocess.run([*wrapper, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)

    def _attach(self, index: int) -> int:
        namespace, host = self._namespaces[index], self.hosts[index]
        namespace.touch()
        subprocess.run(["unshare", f"--net={namespace}", "true"], check=True)
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"peers", IFF_TUN | IFF_NO_PI))
        self._ip(
            [],
            f"link set dev peers netns {namespace}",
            f"link add name member{index} type veth peer name clients netns {namespace}",
            f"link set dev member{index} up",
            f"route add {host}/32 dev member{index} src {CLIENT_ADDRESS}",
        )
        self._ip(
            self.wrapper(index),
            "link set dev lo up",
            f"address add {host}/24 dev peers",
            f"link set dev peers up mtu {MTU} txqueuelen 10000",
            "link set dev clients up",
            f"route add {CLIENT_ADDRESS}/32 dev clients src {host}",
        )
        return device

    def _route(self) -> None:
        targets = {socket.inet_aton(host): index for index, host in enumerate(self.hosts)}
        rng, sequence = random.Random(1), itertools.count()
        in_flight: list[tuple[float, int, int, bytes]] = []
        while True:
            timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
            for device in select.select(self._devices, [], [], timeout)[0]:
                packet = os.read(device, MTU)
                target = targets.get(packet[16:20]) if packet[0] >> 4 == 4 else None
                if target is None:
                    continue
                link = self.links[self._devices.index(device), target]
                if (arrival := link.arrival(len(packet), time.monotonic(), rng)) is not None:
                    heapq.heappush(in_flight, (arrival, next(sequence), target, packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, _, target, packet = heapq.heappop(in_flight)
                os.write(self._devices[target], packet)
