"""PostgreSQL clients, on the library `psycopg`. They use the table `kv` and the sequence `ids`."""

from __future__ import annotations

import random
import time
from typing import Any, LiteralString

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.types.json import Jsonb

from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused

CONNECT_SECONDS = 2
"""The shortest connection timeout that libpq accepts."""
SET = "INSERT INTO kv VALUES (%(key)s, %(value)s) ON CONFLICT (key) DO UPDATE SET value = "
_THINK_CHANCE = 1 / 6
_INSERT = "INSERT INTO kv VALUES (%(key)s, %(value)s)"


class PostgresClient:
    """A workload's client of PostgreSQL. It implements `KV`, `InteractiveTransactions`, `UniqueIds` and
    `Counting`.

    Writes go to the libpq connection string `primary`, and reads go to `near`. Within a transaction, all
    statements go to the same server as the first one.

    `commit` is the value for `synchronous_commit`, or None for the server's default. `write` selects the SQL
    that writes a row, and `think_ms` is the longest pause inside a transaction (see `postgres.settings`).
    """

    def __init__(
        self,
        primary: str,
        near: str,
        isolation: str,
        commit: str | None = None,
        write: str = "upsert",
        think_ms: float = 0.0,
    ) -> None:
        self._primary, self._near = primary, near
        self._isolation, self._commit = isolation, commit
        self._write, self._think_ms = write, think_ms
        self._connections: dict[str, psycopg.Connection[Any]] = {}
        self._has_begun = False
        self._transaction: psycopg.Connection[Any] | None = None
        """The connection of the open transaction, once that has a statement."""
        self._connect(near)

    def read(self, key: str) -> Any:
        found = self._execute(self._near, "SELECT value FROM kv WHERE key = %s", [key]).fetchone()
        return found and found[0]

    def scan(self, prefix: str) -> dict[str, Any]:
        statement: LiteralString = "SELECT key, value FROM kv WHERE starts_with(key, %s)"
        return dict(self._execute(self._near, statement, [prefix]).fetchall())

    def write(self, key: str, value: Any) -> None:
        self._upsert(key, value, "%(value)s")

    def append(self, key: str, element: Any) -> None:
        self._upsert(key, [element], "kv.value || %(value)s")

    def cas(self, key: str, old: Any, new: Any) -> bool:
        statement: LiteralString = "UPDATE kv SET value = %(value)s WHERE key = %(key)s AND value = %(old)s"
        if old is None:
            statement = _INSERT + " ON CONFLICT DO NOTHING"
        arguments = {"key": key, "value": Jsonb(new), "old": Jsonb(old)}
        return self._execute(self._primary, statement, arguments).rowcount == 1

    def delete(self, key: str) -> None:
        self._execute(self._primary, "DELETE FROM kv WHERE key = %s", [key])

    def add(self, key: str, amount: int) -> None:
        self._upsert(key, amount, "to_jsonb(kv.value::int + %(value)s::int)")

    def read_counter_value(self, key: str) -> int:
        """Return the value of the counter `key`, or 0 if it does not exist."""
        return self.read(key) or 0

    def generate_unique_id(self, name: str) -> int:
        """Return a new unique id from the sequence `ids`, which all names share."""
        ((number,),) = self._execute(self._primary, "SELECT nextval('ids')").fetchall()
        return int(number)

    def begin(self) -> None:
        self._has_begun, self._transaction = True, None

    def commit(self) -> None:
        self._maybe_pause_in_transaction()
        self._end_transaction("COMMIT")

    def rollback(self) -> None:
        self._end_transaction("ROLLBACK")

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def _upsert(self, key: str, value: Any, updated: LiteralString) -> None:
        """Insert a row for `key` with `value`. If the row exists, set its value to the SQL expression
        `updated` instead."""
        arguments = {"key": key, "value": Jsonb(value)}
        if self._write == "savepoint" and self._has_begun:
            self._execute(self._primary, "SAVEPOINT before_write")
        if self._write == "update-insert":
            update = "UPDATE kv SET value = " + updated + " WHERE key = %(key)s"
            if self._execute(self._primary, update, arguments).rowcount == 0:
                self._execute(self._primary, _INSERT, arguments)  # a concurrent insert makes it fail
        else:
            self._execute(self._primary, SET + updated, arguments)

    def _maybe_pause_in_transaction(self) -> None:
        if self._think_ms and self._transaction is not None and random.random() < _THINK_CHANCE:
            time.sleep(random.uniform(0, self._think_ms) / 1000)

    def _end_transaction(self, command: LiteralString) -> None:
        connection, self._has_begun, self._transaction = self._transaction, False, None
        if connection is not None and _execute(connection, command).statusmessage != command:
            raise Refused("the transaction was rolled back")

    def _execute(self, server: str, statement: LiteralString, arguments: Any = ()) -> psycopg.Cursor[Any]:
        self._maybe_pause_in_transaction()
        connection = self._transaction or self._connect(server)
        if self._has_begun and self._transaction is None:
            _execute(connection, "BEGIN")
            self._transaction = connection
        return _execute(connection, statement, arguments)

    def _connect(self, server: str) -> psycopg.Connection[Any]:
        if server not in self._connections:
            isolation = self._isolation
            if isolation == "serializable" and server != self._primary:
                isolation = "repeatable-read"  # the strictest level on a standby
            parameters = "-c default_transaction_isolation=" + isolation.replace("-", r"\ ")
            if self._commit is not None:
                parameters += f" -c synchronous_commit={self._commit}"
            self._connections[server] = _connect(server, parameters)
        return self._connections[server]


class PostgresAdminSession:
    """A database session that the adapter uses for status queries and maintenance.

    `parameters` has server options for the session, in the form "-c name=value". `login` has further
    words of libpq's connection string.
    """

    def __init__(self, address: str, parameters: str = "", login: str = "") -> None:
        self._connection = _connect(f"host={address} {login}", parameters)

    def query(self, statement: LiteralString) -> list[tuple[Any, ...]]:
        cursor = _execute(self._connection, statement)
        return cursor.fetchall() if cursor.description else []

    def close(self) -> None:
        self._connection.close()


def _connect(server: str, parameters: str) -> psycopg.Connection[Any]:
    try:
        return psycopg.connect(
            f"user=postgres dbname=postgres {server}",
            autocommit=True,
            connect_timeout=CONNECT_SECONDS,
            options=f"{conninfo_to_dict(server).get('options', '')} {parameters}",
        )
    except psycopg.Error as error:
        raise Refused(str(error)) from error


def _execute(
    connection: psycopg.Connection[Any], statement: LiteralString, arguments: Any = ()
) -> psycopg.Cursor[Any]:
    try:
        return connection.execute(statement, arguments or None)
    except psycopg.Error as error:
        if error.diag.severity_nonlocalized == "ERROR":  # the server aborted the transaction, and still runs
            is_conflict = isinstance(
                error, psycopg.errors.SerializationFailure | psycopg.errors.DeadlockDetected
            )
            code = ErrorCode.CONFLICT if is_conflict else None
            raise Refused(str(error), code=code, status=error.sqlstate) from error
        raise Indeterminate(str(error)) from error
