"""A client of PostgreSQL, whoever runs the servers: the library `psycopg`, one connection a client.

CREATE TABLE kv (key text PRIMARY KEY, value jsonb); CREATE SEQUENCE ids
"""

from __future__ import annotations

from typing import Any, LiteralString

import psycopg
from psycopg.types.json import Jsonb

from splitbrain.harness.systems.clients import Indeterminate, Refused

CONNECT_SECONDS = 2
"""libpq allows no less."""
SET = "INSERT INTO kv VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = "


class PostgresClient:
    """`Interactive`, `Numbering`, `Counting`, and a `KV`. `primary`, `near`: whom it asks for writes and for
    reads, as libpq has it ("host=10.0.0.1"); where these are two, a transaction is with whoever suits its
    first statement. `commit`: the session's `synchronous_commit`; None keeps the server's."""

    def __init__(self, primary: str, near: str, isolation: str, commit: str | None = None) -> None:
        self._primary, self._near = primary, near
        self._isolation, self._commit = isolation, commit
        self._connections: dict[str, psycopg.Connection[Any]] = {}
        self._begun = False
        self._within: psycopg.Connection[Any] | None = None
        """The connection that the open transaction is on, once it has a statement."""
        self._connect(near)

    def read(self, key: str) -> Any:
        found = self._ask("SELECT value FROM kv WHERE key = %s", key).fetchone()
        return found and found[0]

    def scan(self, prefix: str) -> dict[str, Any]:
        return dict(self._ask("SELECT key, value FROM kv WHERE starts_with(key, %s)", prefix).fetchall())

    def write(self, key: str, value: Any) -> None:
        self._tell(SET + "excluded.value", key, Jsonb(value))

    def append(self, key: str, element: Any) -> None:
        self._tell(SET + "kv.value || excluded.value", key, Jsonb([element]))

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            done = self._tell("INSERT INTO kv VALUES (%s, %s) ON CONFLICT DO NOTHING", key, Jsonb(new))
        else:
            replace: LiteralString = "UPDATE kv SET value = %s WHERE key = %s AND value = %s"
            done = self._tell(replace, Jsonb(new), key, Jsonb(old))
        return done.rowcount == 1

    def delete(self, key: str) -> None:
        self._tell("DELETE FROM kv WHERE key = %s", key)

    def add(self, key: str, amount: int) -> None:
        self._tell(SET + "to_jsonb(kv.value::int + excluded.value::int)", key, Jsonb(amount))

    def count(self, key: str) -> int:
        return self.read(key) or 0

    def generate(self, name: str) -> int:
        ((number,),) = self._tell("SELECT nextval('ids')").fetchall()
        return int(number)

    def begin(self) -> None:
        self._begun, self._within = True, None

    def commit(self) -> None:
        self._end("COMMIT")

    def rollback(self) -> None:
        self._end("ROLLBACK")

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def _end(self, how: LiteralString) -> None:
        connection, self._begun, self._within = self._within, False, None
        if connection is not None and _done(connection, how).statusmessage != how:
            raise Refused("the transaction was rolled back")

    def _ask(self, statement: LiteralString, *arguments: Any) -> psycopg.Cursor[Any]:
        return self._do(self._near, statement, arguments)

    def _tell(self, statement: LiteralString, *arguments: Any) -> psycopg.Cursor[Any]:
        return self._do(self._primary, statement, arguments)

    def _do(self, server: str, statement: LiteralString, arguments: tuple[Any, ...]) -> psycopg.Cursor[Any]:
        connection = self._within or self._connect(server)
        if self._begun and self._within is None:
            _done(connection, "BEGIN")
            self._within = connection
        return _done(connection, statement, arguments)

    def _connect(self, server: str) -> psycopg.Connection[Any]:
        if server not in self._connections:
            isolation = self._isolation
            if isolation == "serializable" and server != self._primary:
                isolation = "repeatable-read"  # the strictest that a replica has
            parameters = "-c default_transaction_isolation=" + isolation.replace("-", r"\ ")
            if self._commit is not None:
                parameters += f" -c synchronous_commit={self._commit}"
            try:
                self._connections[server] = psycopg.connect(
                    server,
                    user="postgres",
                    dbname="postgres",
                    autocommit=True,
                    connect_timeout=CONNECT_SECONDS,
                    options=parameters,
                )
            except psycopg.Error as error:
                raise Refused(str(error)) from error
        return self._connections[server]


def _done(
    connection: psycopg.Connection[Any], statement: LiteralString, arguments: tuple[Any, ...] = ()
) -> psycopg.Cursor[Any]:
    try:
        return connection.execute(statement, arguments)
    except psycopg.Error as error:
        if error.diag.severity_nonlocalized == "ERROR":  # the server has undone it, and goes on
            raise Refused(str(error)) from error
        raise Indeterminate(str(error)) from error
