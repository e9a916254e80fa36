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
from lib.outcome import fail, retryable, skip, wait_for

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


def almadia(*words: str, stdin: str = "") -> str:
    """Returns the output of a client command, which must succeed."""
    command = [ALMADIA, *words, "--timeout=1m"]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=180, check=False)
    if done.returncode:
        (retryable if done.returncode in (3, 5) else fail)(f"almadia {' '.join(words)}: {done.stderr}")
    return done.stdout


class Sqlite:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._file = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "state.db"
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
        versions = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
        self._bin = versions[-1].parent if versions else skip("PostgreSQL is not installed")
        directory, port = stack.enter_context(tempfile.TemporaryDirectory()), free_port()
        # PostgreSQL refuses to run as root.
        user = "postgres" if os.getuid() == 0 else None
        if user:
            shutil.chown(directory, user)
        settings: dict[str, Any] = {"user": user, "cwd": directory, "env": {}, "stdout": subprocess.DEVNULL}
        initdb = ["--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync"]
        subprocess.run([self._bin / "initdb", *initdb], check=True, **settings)
        flags = ["-D", "data", "-F", "-h", LOOPBACK, "-p", str(port), "-k", directory]
        server = subprocess.Popen([self._bin / "postgres", *flags], stderr=subprocess.DEVNULL, **settings)
        stack.callback(server.wait)
        stack.callback(server.send_signal, signal.SIGQUIT)
        self.endpoint = f"postgres://postgres@{LOOPBACK}:{port}/postgres?sslmode=disable"
        wait_for("PostgreSQL", lambda: self._query("SELECT 1").returncode == 0)

    def _query(self, sql: str) -> subprocess.CompletedProcess[str]:
        command = [str(self._bin / "psql"), "-XAtc", sql, self.endpoint]
        return subprocess.run(command, env={}, capture_output=True, text=True, check=False)

    def rows(self) -> list[Row]:
        done = self._query(f"SELECT json_build_array({COLUMNS}, md5(coalesce(value, ''))) FROM kine ORDER BY id")
        done.check_returncode()
        return [Row(*json.loads(line)) for line in done.stdout.splitlines()]

    def create_keys(self, keys: Iterable[tuple[str, bytes, int]]) -> None:
        self._query(insert_statement(keys)).check_returncode()

    def use_legacy_collation(self) -> None:
        """Tables of early releases have the collation of the locale, which may ignore punctuation."""
        self._query(
            "CREATE COLLATION legacy (provider = icu, locale = 'en-u-ka-shifted');"
            "ALTER TABLE kine ALTER COLUMN name TYPE text COLLATE legacy"
        ).check_returncode()


class MariaDb:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        directory, port = stack.enter_context(tempfile.TemporaryDirectory()), free_port()
        self._flags = ["--no-defaults", f"--socket={directory}/socket", f"--user={getpass.getuser()}"]
        flags = [f"--datadir={directory}", f"--tmpdir={directory}", f"--bind-address={LOOPBACK}", f"--port={port}"]
        flags += ["--skip-grant-tables", "--innodb-log-file-size=8M", f"--secure-file-priv={directory}"]
        server = subprocess.Popen(["/usr/sbin/mariadbd", *self._flags, *flags], env={}, stderr=subprocess.DEVNULL)
        stack.callback(server.wait)
        stack.callback(server.kill)
        self.endpoint = f"mysql://root@tcp({LOOPBACK}:{port})/kine"
        wait_for("MariaDB", lambda: self._query("SELECT 1").returncode == 0)

    def _query(self, sql: str) -> subprocess.CompletedProcess[str]:
        command = ["mariadb", *self._flags, "--skip-column-names", "--raw"]
        return subprocess.run(command, input=sql, env={}, capture_output=True, text=True, check=False)

    def rows(self) -> list[Row]:
        done = self._query(f"SELECT {COLUMNS}, md5(coalesce(value, '')) FROM kine.kine ORDER BY id")
        if done.returncode:
            fail(f"cannot read kine's table: {done.stderr}")
        rows = (line.replace("\tNULL", "\t0").split("\t") for line in done.stdout.splitlines())
        return [Row._make([int(number), name, *map(int, numbers), md5]) for number, name, *numbers, md5 in rows]

    def create_keys(self, keys: Iterable[tuple[str, bytes, int]]) -> None:
        self._query(f"USE kine; {insert_statement(keys)}").check_returncode()


Database = Sqlite | Postgres | MariaDb


def insert_statement(keys: Iterable[tuple[str, bytes, int]]) -> str:
    """Returns SQL that inserts each key, value and TTL as kine does. They must not need quoting."""
    rows = ",".join(f"(DEFAULT,'{key}',1,0,0,0,{ttl},'{value.decode()}')" for key, value, ttl in keys)
    return f"INSERT INTO kine({COLUMNS}, value) VALUES {rows}"


class Kine:
    """`start` runs kine on the database, and closing the stack kills it."""

    def __init__(self, stack: contextlib.ExitStack, database: Database, program: str = "kine") -> None:
        self.database, self._program = database, Path(os.environ["KINE_PROGRAMS"]) / program
        self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._process: subprocess.Popen[bytes] | None = None
        self.url = ""
        stack.callback(self.stop)

    def start(self, scheme: str, flags: Sequence[str] = ()) -> None:
        """Starts or restarts kine at a new address. `scheme` is http, unix or unixs."""
        self.stop()
        port, log = free_port(), self._directory / "log"
        path = self._directory / f"kine-{port}.sock"
        address = f"{LOOPBACK}:{port}" if scheme == "http" else f"unix://{path}"
        self.url = f"{scheme}://{address.removeprefix('unix://')}"
        command = [str(self._program), f"--endpoint={self.database.endpoint}", f"--listen-address={address}", *flags]
        with log.open("w") as output:
            process = self._process = subprocess.Popen(command, env={}, stdout=output, stderr=output)

        def listens() -> bool:
            if process.poll() is not None:
                retryable(f"kine exited: {log.read_text()[-2000:]}")
            with socket.socket(socket.AF_INET if scheme == "http" else socket.AF_UNIX) as probe:
                probe.connect((LOOPBACK, port) if scheme == "http" else str(path))
            return True

        wait_for("kine", listens)

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def live_rows(self) -> dict[str, Row]:
        """The newest row of each key that exists, without kine's records of compactions."""
        newest = {row.name: row for row in self.database.rows()}
        return {name: row for name, row in newest.items() if not row.deleted and not name.startswith("compact_rev_key")}

    def write(self, key: str, operation: str) -> None:
        """Runs a put or del of the key in a transaction as the API server does, which every release accepts."""
        row = self.live_rows().get(key)
        script = f'mod("{key}") = "{row.id if row else 0}"\n\n{operation}\n\nget {key}\n\n'
        if not almadia("txn", f"--endpoints={self.url}", stdin=script).startswith("SUCCESS"):
            fail(f"kine did not apply: {operation}")

    def put(self, key: str, value: str) -> None:
        self.write(key, f"put {key} {value}")

    def delete(self, key: str) -> None:
        self.write(key, f"del {key}")
