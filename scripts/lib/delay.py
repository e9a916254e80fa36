#!/usr/bin/env python3
"""Runs a command in a network where 192.0.2.2 is 192.0.2.1 behind a delay; needs a network namespace of its own.

    unshare --net --map-root-user scripts/lib/delay.py ROUND_TRIP_MS COMMAND...

Packets to 192.0.2.2 arrive at a TUN device. They come back after half a round trip with their addresses exchanged, which leaves their
checksums right. That needs no netem in the kernel.
"""

import collections
import fcntl
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def reflect(device, delay, ended):
    waiting = collections.deque()
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        ready, _, _ = select.select([device, ended], [], [], timeout)
        if ended in ready:
            return
        if ready and (packet := os.read(device, 65535))[0] >> 4 == 4:
            waiting.append((time.monotonic() + delay, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])


def main():
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("delay.py needs an empty network namespace")
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI))
    for line in ["link set lo up", "address add 192.0.2.1 peer 192.0.2.2 dev delay", "link set delay up mtu 65000"]:
        subprocess.run(["ip", *line.split()], check=True)
    command = subprocess.Popen(sys.argv[2:])
    for number in [signal.SIGINT, signal.SIGTERM]:
        signal.signal(number, lambda *_: command.terminate())
    reflect(device, float(sys.argv[1]) / 2000, os.pidfd_open(command.pid))
    sys.exit(command.wait())


main()
