"""Runs kine on SQLite, PostgreSQL or MariaDB, and reads its table directly."""

import contextlib
import getpass
import hashlib
import json
import os
import shutil
import signal
import socket
import sqlite3
import subprocess
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from lib.member import ALMADIA, LOOPBACK, free_port
from lib.outcome import retryable, skip, wait_for
from lib.process import Process, run
from lib.tools import SCRIPTS, go_program, install
from tests.fixtures.commands import UNAVAILABLE

COLUMNS = "id, name, created, deleted, create_revision, prev_revision, lease"


class Row(NamedTuple):
    id: int
    name: str
    created: int
    deleted: int
    create_revision: int | None
    prev_revision: int
    lease: int
    value_md5: str


def temporary_directory(stack: contextlib.ExitStack) -> Path:
    """Unlike pytest's, it is short enough for a Unix socket, and other users can reach it."""
    return Path(stack.enter_context(tempfile.TemporaryDirectory()))


class Sqlite:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._file = temporary_directory(stack) / "state.db"
        self.endpoint = f"sqlite://{self._file}?_journal=WAL&_busy_timeout=30000&_txlock=immediate"

    def rows(self) -> list[Row]:
        with contextlib.closing(sqlite3.connect(self._file, timeout=60)) as database:
            rows = database.execute(f"SELECT {COLUMNS}, value FROM kine ORDER BY id")
            return [Row._make([*row[:-1], hashlib.md5(row[-1] or b"").hexdigest()]) for row in rows]

    def create_keys(self, keys: Iterable[tuple[str, bytes, int]]) -> None:
        """Inserts each key, value and TTL as kine does. A request for each would take minutes."""
        insert = f"INSERT INTO kine({COLUMNS}, value) VALUES (NULL, ?1, 1, 0, 0, 0, ?3, ?2)"
        with contextlib.closing(sqlite3.connect(self._file, timeout=60)) as database, database:
            database.executemany(insert, keys)


class Postgres:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        install("need_packages /usr/lib/postgresql=postgresql")
        versions = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
        self._bin = versions[-1].parent if versions else skip("PostgreSQL is not installed")
        directory, port = temporary_directory(stack), free_port()
        # PostgreSQL refuses to run as root.
        user = "postgres" if os.getuid() == 0 else None
        if user:
            shutil.chown(directory, user)
        initdb = ["--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync"]
        run(self._bin / "initdb", *initdb, user=user, cwd=directory)
        flags = ["-D", "data", "-F", "-h", LOOPBACK, "-p", str(port), "-k", directory]
        server = stack.enter_context(Process([self._bin / "postgres", *flags], directory, user=user))
        # SIGKILL would leave its shared memory behind.
        stack.callback(server.process.wait)
        stack.callback(server.process.send_signal, signal.SIGQUIT)
        self.endpoint = f"postgres://postgres@{LOOPBACK}:{port}/postgres?sslmode=disable"
        wait_for("PostgreSQL", lambda: self._query("SELECT 1", None).returncode == 0)

    def _query(self, sql: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        return run(self._bin / "psql", "-XAtc", sql, self.endpoint, code=code)

    def rows(self) -> list[Row]:
        done = self._query(f"SELECT json_build_array({COLUMNS}, md5(coalesce(value, ''))) FROM kine ORDER BY id")
        return [Row(*json.loads(line)) for line in done.stdout.splitlines()]

    def create_keys(self, keys: Iterable[tuple[str, bytes, int]]) -> None:
        self._query(insert_statement(keys))

    def use_legacy_collation(self) -> None:
        """Tables of early releases have the collation of the locale, which may ignore punctuation."""
        self._query(
            "CREATE COLLATION legacy (provider = icu, locale = 'en-u-ka-shifted');"
            "ALTER TABLE kine ALTER COLUMN name TYPE text COLLATE legacy"
        )


class MariaDb:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        install("need_packages /usr/sbin/mariadbd=mariadb-server-core mariadb=mariadb-client-core")
        directory, port = temporary_directory(stack), free_port()
        self._flags = ["--no-defaults", f"--socket={directory}/socket", f"--user={getpass.getuser()}"]
        flags = [f"--datadir={directory}", f"--tmpdir={directory}", f"--bind-address={LOOPBACK}", f"--port={port}"]
        flags += ["--skip-grant-tables", "--innodb-log-file-size=8M", f"--secure-file-priv={directory}"]
        stack.enter_context(Process(["/usr/sbin/mariadbd", *self._flags, *flags], directory))
        self.endpoint = f"mysql://root@tcp({LOOPBACK}:{port})/kine"
        wait_for("MariaDB", lambda: self._query("SELECT 1", None).returncode == 0)

    def _query(self, sql: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        return run("mariadb", *self._flags, "--skip-column-names", "--raw", input=sql, code=code)

    def rows(self) -> list[Row]:
        done = self._query(f"SELECT {COLUMNS}, md5(coalesce(value, '')) FROM kine.kine ORDER BY id")
        rows = (line.replace("\tNULL", "\t0").split("\t") for line in done.stdout.splitlines())
        return [Row._make([int(number), name, *map(int, numbers), md5]) for number, name, *numbers, md5 in rows]

    def create_keys(self, keys: Iterable[tuple[str, bytes, int]]) -> None:
        self._query(f"USE kine; {insert_statement(keys)}")


Database = Sqlite | Postgres | MariaDb


def insert_statement(keys: Iterable[tuple[str, bytes, int]]) -> str:
    """Returns SQL that inserts each key, value and TTL as kine does. They must not need quoting."""
    rows = ",".join(f"(DEFAULT,'{key}',1,0,0,0,{ttl},'{value.decode()}')" for key, value, ttl in keys)
    return f"INSERT INTO kine({COLUMNS}, value) VALUES {rows}"


class Kine:
    """`start` runs kine on the database, and closing the stack kills it."""

    def __init__(self, stack: contextlib.ExitStack, database: Database, is_old: bool = False) -> None:
        name, flags = ("kine/kine-old", ["-modfile=old.mod", "-tags=old"]) if is_old else ("kine/kine", [])
        # Optimizing SQLite would take minutes.
        self._program = go_program(name, SCRIPTS / "interop/kine", *flags, CGO_ENABLED="1", CGO_CFLAGS="-O0")
        self.database, self._directory = database, temporary_directory(stack)
        self._running = stack.enter_context(contextlib.ExitStack())

    def start(self, scheme: str, flags: Sequence[str] = ()) -> None:
        """Starts or restarts kine at a new address. `scheme` is http, unix or unixs."""
        self.stop()
        port = free_port()
        path = self._directory / f"kine-{port}.sock"
        address = f"{LOOPBACK}:{port}" if scheme == "http" else f"unix://{path}"
        self.url = f"{scheme}://{address.removeprefix('unix://')}"
        command = [str(self._program), f"--endpoint={self.database.endpoint}", f"--listen-address={address}", *flags]
        kine = self._running.enter_context(Process(command, self._directory))

        def listens() -> bool:
            if kine.process.poll() is not None:
                retryable("kine exited during its start")
            with socket.socket(socket.AF_INET if scheme == "http" else socket.AF_UNIX) as probe:
                probe.connect((LOOPBACK, port) if scheme == "http" else str(path))
            return True

        wait_for("kine", listens)

    def stop(self) -> None:
        self._running.close()

    def cli(self, *words: object, **options: Any) -> None:
        run(ALMADIA, *words, f"--endpoints={self.url}", "--timeout=1m", retryable_codes=UNAVAILABLE, **options)

    def live_rows(self) -> dict[str, Row]:
        """The newest row of each key that exists, without kine's records of compactions."""
        newest = {row.name: row for row in self.database.rows()}
        return {name: row for name, row in newest.items() if not row.deleted and not name.startswith("compact_rev_key")}

    def write(self, key: str, operation: str) -> None:
        """Runs a put or del of the key in a transaction as the API server does, which every release accepts."""
        row = self.live_rows().get(key)
        script = f'mod("{key}") = "{row.id if row else 0}"\n\n{operation}\n\nget {key}\n\n'
        self.cli("txn", input=script, says="SUCCESS")

    def put(self, key: str, value: str) -> None:
        self.write(key, f"put {key} {value}")

    def delete(self, key: str) -> None:
        self.write(key, f"del {key}")
