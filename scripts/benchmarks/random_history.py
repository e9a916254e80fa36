"""Makes random changes to a cluster and to the reference model, one at a time."""

import http.client
import math
import random
import time
from typing import Any

from reference import Model

from lib.client import encode, prefix_range
from lib.cluster import Cluster
from lib.outcome import fail, is_timeout, retryable, wait_for

USERS, ROLES = ["ann", "bob", "eve", "joe"], ["app", "ops", "web"]
# Longer than any run.
LASTING_TTL_SECONDS = 3600
EXPIRING_TTL_SECONDS = 3


class RandomHistory:
    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.model, self._cluster, self._rng = Model(), cluster, rng
        self._state = self.model.now
        # After this, a request may fail because a short lease has expired too soon for it.
        self._expires_at = math.inf

    def change(self) -> None:
        changes = [self.put, self._transaction, self._delete, self._lease, self._user, self._role]
        self._rng.choices(changes, weights=[45, 15, 10, 10, 10, 10])[0]()

    def put(self) -> None:
        self._put(self._key(), self._any_lease())

    def let_a_lease_expire(self) -> int:
        """Returns the revision that has the lease. A restored member would expire it too, so it is not compared."""
        self._expires_at = time.monotonic() + EXPIRING_TTL_SECONDS
        lease = self._grant(EXPIRING_TTL_SECONDS)
        self._put(self._key(), lease)
        self._expires_at = math.inf
        revision = self._state.revision
        wait_for("a lease to expire", lambda: self._cluster.responsive()[0].revision() > revision)
        self.model.revoke(lease)
        return revision

    def _call(self, path: str, **request: Any) -> Any:
        """Never repeats a request: after an unknown outcome, the model cannot go on."""
        try:
            return self._rng.choice(self._cluster.responsive()).call(path, **request)
        except (OSError, http.client.HTTPException) as error:
            self._cluster.check_running()
            is_late = is_timeout(error) or time.monotonic() > self._expires_at
            (retryable if is_late else fail)(f"{path} {request} failed: {error}")

    def _check(self, response: Any) -> None:
        if int(response["header"]["revision"]) != self._state.revision:
            fail(f"the cluster responded with {response['header']}, the model is at revision {self._state.revision}")

    def _key(self) -> str:
        return f"/{self._rng.choice('abcdefgh')}/{self._rng.randrange(12)}"

    def _value(self) -> str:
        return self._rng.randbytes(self._rng.choice([0, 8, 8, 100, 2000])).hex()

    def _any_lease(self) -> int:
        return self._rng.choice([0, 0, 0, *self._state.leases])

    def _put(self, key: str, lease: int) -> None:
        value = self._value()
        self.model.write([(key, value, lease)])
        self._check(self._call("kv/put", key=encode(key), value=encode(value), lease=lease))

    def _transaction(self) -> None:
        deleted, *written = sorted({self._key() for _ in range(6)})
        puts = [(key, self._value(), self._any_lease()) for key in written]
        operations: list[Any] = [{"requestDeleteRange": {"key": encode(deleted)}}]
        operations += [{"requestPut": {"key": encode(k), "value": encode(v), "lease": lease}} for k, v, lease in puts]
        self.model.write(puts, [deleted])
        self._check(self._call("kv/txn", success=operations))

    def _delete(self) -> None:
        prefix = self._key()[: self._rng.choice([3, 5, 5])]
        self.model.write(deletes=[key for key in self._state.keys if key.startswith(prefix)])
        self._check(self._call("kv/deleterange", **prefix_range(prefix)))

    def _grant(self, ttl: int) -> int:
        lease = self._rng.randrange(1, 1 << 50)
        self._call("lease/grant", ID=lease, TTL=ttl)
        self._state.leases[lease] = ttl
        return lease

    def _lease(self) -> None:
        if len(self._state.leases) <= self._rng.randrange(6):
            self._grant(LASTING_TTL_SECONDS + self._rng.randrange(1000))
        else:
            lease = self._rng.choice(list(self._state.leases))
            self.model.revoke(lease)
            self._check(self._call("lease/revoke", ID=lease))

    def _user(self) -> None:
        state, name, role = self._state, self._rng.choice(USERS), self._rng.choice(ROLES)
        password, action = self._rng.randbytes(8).hex(), self._rng.random()
        if name not in state.users:
            self._call("auth/user/add", name=name, password=password)
            state.users[name], state.passwords[name] = set(), password
        elif action < 0.15:
            self._call("auth/user/delete", name=name)
            del state.users[name], state.passwords[name]
        elif action < 0.4 or role not in state.roles:
            self._call("auth/user/changepw", name=name, password=password)
            state.passwords[name] = password
        elif role in state.users[name]:
            self._call("auth/user/revoke", name=name, role=role)
            state.users[name].remove(role)
        else:
            self._call("auth/user/grant", user=name, role=role)
            state.users[name].add(role)

    def _role(self) -> None:
        state, role, key = self._state, self._rng.choice(ROLES), f"/{self._rng.choice('abc')}"
        if role not in state.roles:
            self._call("auth/role/add", name=role)
            state.roles[role] = {}
        elif self._rng.random() < 0.15:
            self._call("auth/role/delete", role=role)
            del state.roles[role]
            for roles in state.users.values():
                roles.discard(role)
        elif key in state.roles[role] and self._rng.random() < 0.5:
            self._call("auth/role/revoke", role=role, key=encode(key))
            del state.roles[role][key]
        else:
            kind = self._rng.choice(["READ", "WRITE", "READWRITE"])
            self._call("auth/role/grant", name=role, perm={"permType": kind, "key": encode(key)})
            state.roles[role][key] = kind
