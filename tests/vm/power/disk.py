"""Records a virtual disk's writes and flushes, and derives the states in which a power loss can leave it."""

import dataclasses
import itertools
import os
import random
import struct
from collections.abc import Iterator
from pathlib import Path

BLOCK_BYTES = 4096
DISK_BYTES = 320 << 20
ZEROS = bytes(BLOCK_BYTES)
# An entry of QEMU's blklogwrites, in the format of dm-log-writes: first block, block count, flags.
ENTRY = struct.Struct("<QQQ")
FLUSH_FLAG = 1

# Contents by block number, of one write or of a whole disk. A disk omits its blocks of zeros.
Blocks = dict[int, bytes]


@dataclasses.dataclass
class Epoch:
    """The writes between two flushes. None is certain to be durable until the log is longer than `end`."""

    writes: list[Blocks]
    end: int


@dataclasses.dataclass
class CrashState:
    name: str
    blocks: Blocks
    # The last log position at which a power loss can leave this state.
    position: int


class LoggedDisk:
    """An image and its write log. Only `position` may be called while the guest has the disk open."""

    def __init__(self, directory: Path) -> None:
        self.image, self.log = directory / "disk", directory / "write-log"
        self.blocks: Blocks = {}
        self.overwritten: set[int] = set()
        # The log starts with a superblock.
        self.consumed = BLOCK_BYTES
        create_sparse(self.image, DISK_BYTES)
        create_sparse(self.log, self.consumed)

    def qemu_arguments(self) -> list[str]:
        node = f"driver=blklogwrites,node-name=logged,log-sector-size={BLOCK_BYTES}"
        for child, path in (("file", self.image), ("log", self.log)):
            node += f",{child}.driver=file,{child}.filename={path},{child}.cache.no-flush=on"
        device = "virtio-blk,drive=logged,write-cache=on,discard=off,write-zeroes=off"
        device += f",logical_block_size={BLOCK_BYTES},physical_block_size={BLOCK_BYTES}"
        return ["-blockdev", node, "-device", device]

    def position(self) -> int:
        """QEMU logs a request before it completes, so everything that the guest has waited for precedes this."""
        return self.log.stat().st_size

    def take_epochs(self) -> list[Epoch]:
        """Returns what was logged since the last call. The last epoch has no writes, and ends with the log."""
        epochs, writes, end = [], [], self.position()
        with self.log.open("rb") as log:
            log.seek(self.consumed)
            while (position := log.tell()) < end:
                first, count, flags = ENTRY.unpack_from(log.read(BLOCK_BYTES))
                assert flags == (0 if count else FLUSH_FLAG), f"unexpected entry at byte {position} of the write log"
                if count:
                    writes.append({first + index: log.read(BLOCK_BYTES) for index in range(count)})
                    self.overwritten.update(writes[-1])
                elif writes:
                    epochs.append(Epoch(writes, position))
                    writes = []
        self.consumed = end
        create_sparse(self.log, end)
        return [*epochs, *([Epoch(writes, end)] if writes else []), Epoch([], end)]

    def load(self, blocks: Blocks) -> None:
        """Replaces the disk's contents, and writes only the blocks that differ."""
        self.take_epochs()
        with self.image.open("r+b") as image:
            for number in self.overwritten | {number for number, _ in blocks.items() ^ self.blocks.items()}:
                os.pwrite(image.fileno(), blocks.get(number, ZEROS), number * BLOCK_BYTES)
        self.blocks, self.overwritten = blocks, set()


def create_sparse(path: Path, size: int) -> None:
    with path.open("wb") as file:
        file.truncate(size)


def read_blocks(path: Path) -> Blocks:
    with path.open("rb") as image:
        blocks = iter(lambda: image.read(BLOCK_BYTES), b"")
        return {number: block for number, block in enumerate(blocks) if block != ZEROS}


def after(disk: Blocks, writes: list[Blocks]) -> Blocks:
    disk = dict(disk)
    for number, block in itertools.chain.from_iterable(write.items() for write in writes):
        if block == ZEROS:
            disk.pop(number, None)
        else:
            disk[number] = block
    return disk


def tear(write: Blocks, rng: random.Random) -> Blocks:
    """Keeps the first blocks of a write, the last ones, or a random selection."""
    blocks, count = list(write.items()), rng.randint(1, max(1, len(write) - 1))
    return dict(rng.choice([blocks[:count], blocks[-count:], rng.sample(blocks, count)]))


def crash_states(disk: Blocks, epochs: list[Epoch], start: int, rng: random.Random) -> Iterator[CrashState]:
    """Yields the state at each flush from the position `start` on, and partial states before the next flush."""
    for number, epoch in enumerate(epochs):
        if epoch.end >= start:
            yield CrashState(f"flush-{number}", disk, epoch.end)
            if (count := len(epoch.writes)) > 1:
                kept = [epoch.writes[index] for index in sorted(rng.sample(range(count), rng.randrange(1, count)))]
                yield CrashState(f"dropped-{number}", after(disk, kept), epoch.end)
            if any(len(write) > 1 for write in epoch.writes):
                yield CrashState(f"torn-{number}", after(disk, [tear(write, rng) for write in epoch.writes]), epoch.end)
        disk = after(disk, epoch.writes)


def distinct(states: Iterator[CrashState]) -> list[CrashState]:
    """Of states with equal contents, keeps the last, which must contain the most acknowledged writes."""
    return list({hash(frozenset(state.blocks.items())): state for state in states}.values())
