"""Models keys, leases, users and roles by etcd's rules, independently of Almadia, and reads them from a member."""

import copy
import dataclasses
from collections.abc import Iterable, Sequence

from lib.client import decode
from lib.member import Member


@dataclasses.dataclass(frozen=True)
class KeyValue:
    value: str
    create_revision: int
    mod_revision: int
    version: int
    lease: int


@dataclasses.dataclass
class State:
    revision: int = 1
    keys: dict[str, KeyValue] = dataclasses.field(default_factory=dict)
    # The granted TTL of each lease.
    leases: dict[int, int] = dataclasses.field(default_factory=dict)
    # The roles of each user.
    users: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    # The type of each role's permission for each key.
    roles: dict[str, dict[str, str]] = dataclasses.field(default_factory=dict)
    # They cannot be read back, only tried.
    passwords: dict[str, str] = dataclasses.field(default_factory=dict, compare=False)

    def difference(self, other: State) -> str | None:
        for name in ("revision", "keys", "leases", "users", "roles"):
            ours, theirs = getattr(self, name), getattr(other, name)
            if isinstance(ours, dict) and ours != theirs:
                key = next(key for key in ours | theirs if ours.get(key) != theirs.get(key))
                return f"{name}[{key!r}] is {ours.get(key)} instead of {theirs.get(key)}"
            if ours != theirs:
                return f"{name} is {ours} instead of {theirs}"
        return None


class Model:
    """Changes without a revision are made directly in `now`."""

    def __init__(self) -> None:
        self.now = State()
        # The state right after each revision was written.
        self.at: dict[int, State] = {}

    def write(self, puts: Sequence[tuple[str, str, int]] = (), deletes: Iterable[str] = ()) -> None:
        """Applies puts of a key, a value and a lease, and deletions, in one revision if they change anything."""
        state = self.now
        deleted = [state.keys.pop(key) for key in list(deletes) if key in state.keys]
        if not puts and not deleted:
            return
        state.revision += 1
        for key, value, lease in puts:
            old = state.keys.get(key)
            created, version = (old.create_revision, old.version + 1) if old else (state.revision, 1)
            state.keys[key] = KeyValue(value, created, state.revision, version, lease)
        self.at[state.revision] = copy.deepcopy(state)

    def revoke(self, lease: int) -> None:
        del self.now.leases[lease]
        self.write(deletes=[key for key, stored in self.now.keys.items() if stored.lease == lease])


def read_state(member: Member) -> State:
    """Reads everything but the passwords, from a member without authentication."""
    response = member.call("kv/range", key="AA==", range_end="AA==")
    state = State(int(response["header"]["revision"]))
    for kv in response.get("kvs", []):
        numbers = (int(kv.get(name, 0)) for name in ("create_revision", "mod_revision", "version", "lease"))
        state.keys[decode(kv["key"])] = KeyValue(decode(kv.get("value", "")), *numbers)
    for lease in member.call("lease/leases").get("leases", []):
        state.leases[int(lease["ID"])] = int(member.call("lease/timetolive", ID=lease["ID"]).get("grantedTTL", 0))
    for user in member.call("auth/user/list").get("users", []):
        state.users[user] = set(member.call("auth/user/get", name=user).get("roles", []))
    for role in member.call("auth/role/list").get("roles", []):
        permissions = member.call("auth/role/get", role=role).get("perm", [])
        state.roles[role] = {decode(one["key"]): one.get("permType", "READ") for one in permissions}
    return state
