"""Sends amplifying writes, and tracks what the acknowledged ones oblige every member to store."""

import base64
import collections
import dataclasses
import functools
import itertools
import random
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from lib.client import encode
from lib.grpc_client import Connection, message
from lib.member import Member
from lib.outcome import wait_for

from .plan import RecordShape

REQUEST_BYTES_MAX = 1 << 20
TXN_OPS_MAX = 2000
# Limits of a fill that the member does not reject.
FILL_REQUESTS_MAX, FILL_KEYS_MAX = 192, 300_000
# A step ends after this many consecutive failures. The pauses between them let a checkpoint free space.
FAILURES_MAX, RETRY_SECONDS = 3, 0.3
CONCURRENT_COPIES = 12
CHURN_MIB = 160
# Fields of PutRequest.
PREV_KV, IGNORE_VALUE, IGNORE_LEASE = (4, 1), (5, 1), (6, 1)


@dataclasses.dataclass
class KeyGroup:
    """The keys of one transaction, which are always deleted together."""

    prefix: bytes
    suffixes: list[bytes]
    lease: int
    # The value of the first key, and the number of its acknowledged puts.
    value: bytes
    version: int = 1
    # A request that failed may have been applied, so both can be true.
    may_exist: bool = True
    may_be_absent: bool = False


def transaction(puts: Sequence[bytes]) -> bytes:
    return message(*((2, message((2, put))) for put in puts))


class AmplifyingClient:
    def __init__(self, member: Member, shape: RecordShape, seed: int) -> None:
        self.member, self.shape, self.rng = member, shape, random.Random(seed)
        self.timeout = 30.0
        self.groups: list[KeyGroup] = []
        # "ok" or the error of each request since the caller last cleared it.
        self.outcomes: list[str] = []
        self._numbers = itertools.count(1)
        self._key_bytes = shape.shared_key_bytes + shape.random_key_bytes + 32

    def call(self, method: str, request: bytes) -> bool:
        try:
            with Connection(self.member.url, self.timeout) as connection:
                connection.call(method, request)
        except OSError as error:
            self.outcomes.append(str(error))
            return False
        self.outcomes.append("ok")
        return True

    def call_repeatedly(self, method: str, request: bytes) -> bool:
        for _ in range(FAILURES_MAX):
            if self.call(method, request):
                return True
            if self.outcomes[-1] == "timed out":
                break
            time.sleep(RETRY_SECONDS)
        return False

    def summary(self) -> str:
        return "; ".join(f"{count} {text}" for text, count in collections.Counter(self.outcomes).most_common(4))

    def fill(self, share: float = 1) -> bool:
        """Puts new keys with a new lease. Returns whether all puts succeeded."""
        count = min(TXN_OPS_MAX, REQUEST_BYTES_MAX // (self._key_bytes + self.shape.value_bytes))
        lease = next(self._numbers)
        if not self.call_repeatedly("Lease/LeaseGrant", message((1, 86400), (2, lease))):
            return False
        requests = int(share * min(FILL_REQUESTS_MAX, FILL_KEYS_MAX // count))
        return all(self.put_group(count, self.rng.choice([0, lease, lease])) for _ in range(requests))

    def put_group(self, count: int = 1, lease: int = 0) -> bool:
        prefix = b"p" * self.shape.shared_key_bytes + b"/%06d/" % next(self._numbers)
        suffixes = [b"%04d" % index + self.rng.randbytes(self.shape.random_key_bytes) for index in range(count)]
        draw_value = bytes if self.shape.is_compressible else self.rng.randbytes
        values = [draw_value(self.shape.value_bytes) for _ in suffixes]
        puts = [message((1, prefix + key), (2, value), (3, lease)) for key, value in zip(suffixes, values, strict=True)]
        is_acknowledged = self.call_repeatedly("KV/Txn", transaction(puts))
        self.groups.append(KeyGroup(prefix, suffixes, lease, values[0], may_be_absent=not is_acknowledged))
        return is_acknowledged

    def copy(self, *fields: tuple[int, int]) -> None:
        """Rewrites keys with ignore_value, in bursts of growing transactions, since a member may reject large ones."""
        keys_max = min(TXN_OPS_MAX, REQUEST_BYTES_MAX // 8 // self._key_bytes)
        sizes_mib = (self.rng.choice([1, 2, 4]), self.rng.choice([6, 12, 48]))
        for count in sorted({min(keys_max, (mib << 20) // self.shape.value_bytes) for mib in sizes_mib}):
            existing = ((group, key) for group in self.groups if not group.may_be_absent for key in group.suffixes)
            keys = list(itertools.islice(existing, count))
            puts = [message((1, group.prefix + key), IGNORE_VALUE, IGNORE_LEASE, *fields) for group, key in keys]
            with ThreadPoolExecutor(CONCURRENT_COPIES) as pool:
                copies = sum(pool.map(functools.partial(self.call, "KV/Txn"), [transaction(puts)] * CONCURRENT_COPIES))
            for group, key in keys:
                group.version += copies if key == group.suffixes[0] else 0

    def churn(self, compacts: bool, seconds_max: float) -> None:
        """Overwrites one key, so that the log grows and the live data does not."""
        put = message((1, b"churn"), (2, self.rng.randbytes(1 << 20)))
        deadline = time.monotonic() + seconds_max
        for written_mib in range(1, CHURN_MIB + 1):
            if time.monotonic() > deadline or not self.call_repeatedly("KV/Put", put):
                return
            if compacts and written_mib % 16 == 0:
                self.compact()

    def remaining(self) -> list[KeyGroup]:
        return [group for group in self.groups if group.may_exist]

    def delete_some(self, prev_kv: bool) -> None:
        groups = self.remaining()
        self.delete(groups[int(len(groups) * self.rng.uniform(0, 0.8)) :], prev_kv)

    def delete(self, groups: list[KeyGroup], prev_kv: bool = False) -> None:
        """Deletes consecutive groups, in smaller ranges if the member advises that."""
        if not groups:
            return
        request = message((1, groups[0].prefix), (2, groups[-1].prefix + b"\xff"), (3, prev_kv))
        self._note_deletion(groups, self.call("KV/DeleteRange", request))
        error = self.outcomes[-1]
        if len(groups) > 1 and any(advice in error for advice in ("smaller", "fewer keys", "paginate")):
            self.delete(groups[: len(groups) // 2], prev_kv)
            if "compact after" in error:
                self.compact()
            self.delete(groups[len(groups) // 2 :], prev_kv)

    def delete_all(self) -> bool:
        self.delete(self.remaining())
        return not self.remaining() and self.call("KV/DeleteRange", message((1, b"churn")))

    def revoke(self) -> None:
        if lease := next((group.lease for group in self.remaining() if group.lease), 0):
            groups = [group for group in self.groups if group.lease == lease]
            self._note_deletion(groups, self.call("Lease/LeaseRevoke", message((1, lease))))

    def compact(self) -> bool:
        if not (header := self.member.status().get("header")):
            return False
        return self.call("KV/Compact", message((1, int(header["revision"])))) or "been compacted" in self.outcomes[-1]

    @staticmethod
    def _note_deletion(groups: list[KeyGroup], is_acknowledged: bool) -> None:
        for group in groups:
            group.may_be_absent = True
            group.may_exist &= not is_acknowledged

    def first_difference(self, member: Member) -> str | None:
        """Describes a write that the member has lost or applied partly."""
        for group in self.groups:
            keys = {"key": encode(group.prefix), "range_end": encode(group.prefix + b"\xff")}
            found = wait_for("a read", functools.partial(member.call, "kv/range", 30, limit=1, **keys))
            count, name = int(found.get("count", 0)), group.prefix[-8:].decode()
            allowed = [0] * group.may_be_absent + [len(group.suffixes)] * group.may_exist
            if count not in allowed:
                return f"{member.name} has {count} keys in {name}, expected one of {allowed}"
            for first in found.get("kvs", []):
                if int(first["version"]) < group.version or base64.b64decode(first.get("value", "")) != group.value:
                    return f"{member.name} has an outdated or wrong value in {name}"
        return None
