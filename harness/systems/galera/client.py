"""A MariaDB client, on the library `pymysql`. It uses the table in `galera.SCHEMA`."""

from __future__ import annotations

import json
from typing import Any

import pymysql
from pymysql.constants import CLIENT, ER

from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused
from splitbrain.harness.worlds.endpoints import USUAL, Endpoints

TIMEOUT_SECONDS = 10
"""Longer than an operation's timeout. It frees the thread of a client that the harness has abandoned."""
NOT_READY = 1047
"""The error of a node that is outside the primary component, or has not joined yet."""
CHANGED = 1020
"""The error for a write to a row that has changed since the transaction's snapshot."""
UNDONE = {ER.LOCK_DEADLOCK, ER.LOCK_WAIT_TIMEOUT, NOT_READY, CHANGED}
"""Errors that mean that nothing was committed, with one exception: a node that loses the primary component
while it sends an aborted write set also reports a deadlock, and other nodes may commit that write set
(wsrep-lib, `transaction::certify_commit`)."""
SET = "INSERT INTO kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE value = "


class MariaClient:
    """A workload's client, with one connection. Implements `KV` and `InteractiveTransactions`, and stores
    values as JSON."""

    def __init__(self, address: str, endpoints: Endpoints = USUAL, root_password: str | None = None) -> None:
        self._connection = _connect(address, endpoints, root_password, "splitbrain")

    def read(self, key: str) -> Any:
        rows = self._execute("SELECT value FROM kv WHERE name = %s", key).fetchall()
        return json.loads(rows[0][0]) if rows else None

    def scan(self, prefix: str) -> dict[str, Any]:
        found = self._execute("SELECT name, value FROM kv WHERE LEFT(name, %s) = %s", len(prefix), prefix)
        return {name: json.loads(value) for name, value in found.fetchall()}

    def write(self, key: str, value: Any) -> None:
        self._execute(SET + "VALUES(value)", key, json.dumps(value))

    def append(self, key: str, element: Any) -> None:
        self._execute(SET + "JSON_MERGE_PRESERVE(value, VALUES(value))", key, json.dumps([element]))

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            done = self._execute("INSERT IGNORE INTO kv VALUES (%s, %s)", key, json.dumps(new))
        else:
            replace = "UPDATE kv SET value = %s WHERE name = %s AND value = %s"
            done = self._execute(replace, json.dumps(new), key, json.dumps(old))
        # `wsrep_sync_wait` may cover only reads, and an update that changes nothing is not certified.
        if done.rowcount != 1 and self.read(key) == old:
            raise Refused("the update saw an older value", code=ErrorCode.CONFLICT)
        return bool(done.rowcount == 1)

    def begin(self) -> None:
        self._execute("BEGIN")

    def commit(self) -> None:
        self._execute("COMMIT")

    def rollback(self) -> None:
        self._execute("ROLLBACK")

    def close(self) -> None:
        if self._connection.open:
            self._connection.close()

    def _execute(self, statement: str, *arguments: Any) -> Any:
        try:
            with self._connection.cursor() as cursor:
                cursor.execute(statement, arguments)
                return cursor
        except pymysql.Error as error:
            number = error.args[0] if error.args else None
            if number in UNDONE and (number != ER.LOCK_DEADLOCK or self._is_in_primary_component()):
                code = None if number == NOT_READY else ErrorCode.CONFLICT
                raise Refused(str(error), code=code, status=number) from error
            raise Indeterminate(str(error)) from error

    def _is_in_primary_component(self) -> bool:
        try:
            with self._connection.cursor() as cursor:
                cursor.execute("SHOW STATUS LIKE 'wsrep_cluster_status'")
                return [value for _, value in cursor.fetchall()] == ["Primary"]
        except pymysql.Error:
            return False


class MariaAdminSession:
    """A connection that the adapter uses for its own queries."""

    def __init__(self, address: str, endpoints: Endpoints, root_password: str | None) -> None:
        self._connection = _connect(address, endpoints, root_password, None)

    def query(self, statement: str) -> list[str]:
        """Run a statement, and return the first column of its rows."""
        try:
            with self._connection.cursor() as cursor:
                cursor.execute(statement)
                return [str(row[0]) for row in cursor.fetchall()]
        except pymysql.Error as error:
            raise Indeterminate(str(error)) from error

    def close(self) -> None:
        if self._connection.open:
            self._connection.close()


def _connect(address: str, endpoints: Endpoints, root_password: str | None, database: str | None) -> Any:
    """Log in as root if its password is known, and else as the user that the adapter creates."""
    try:
        return pymysql.connect(
            host=address,
            port=endpoints.get_port(3306),
            user="root" if root_password else "splitbrain",
            password=(root_password or "").encode(),  # the library would encode it as Latin-1
            database=database,
            autocommit=True,
            client_flag=CLIENT.FOUND_ROWS,  # count matched rows, also unchanged ones
            ssl=endpoints.get_tls_context(),
            ssl_disabled=not endpoints.has_tls,  # loading certificates would take most of the time
            connect_timeout=2,
            read_timeout=TIMEOUT_SECONDS,
            write_timeout=TIMEOUT_SECONDS,
        )
    except pymysql.Error as error:
        raise Refused(str(error)) from error
