"""A client of MariaDB: the library `pymysql`, one connection a client.

CREATE TABLE kv (name varchar(200) COLLATE utf8mb4_bin PRIMARY KEY, value longtext NOT NULL)
"""

from __future__ import annotations

import json
from typing import Any

import pymysql
from pymysql.constants import CLIENT, ER

from splitbrain.harness.systems.clients import Indeterminate, Refused

TIMEOUT_SECONDS = 10
"""Longer than anybody waits for an operation: after that the connection is given up, and its thread ends."""
NOT_READY = 1047
"""The node is with no majority, or has not joined yet."""
CHANGED = 1020
"""What is to be written is no longer as the transaction sees it."""
UNDONE = {ER.LOCK_DEADLOCK, ER.LOCK_WAIT_TIMEOUT, NOT_READY, CHANGED}
"""Errors that mean that nothing was committed, with one exception: a node that loses the primary component
while it sends an aborted write set also reports a deadlock, and other nodes may commit that write set
(wsrep-lib, `transaction::certify_commit`)."""
SET = "INSERT INTO kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE value = "


class MariaClient:
    """`Interactive`, and a `KV`. Values are kept as JSON."""

    def __init__(self, address: str) -> None:
        try:
            self._connection = pymysql.connect(
                host=address,
                user="splitbrain",
                database="splitbrain",
                autocommit=True,
                client_flag=CLIENT.FOUND_ROWS,  # a row counts that has the new value already
                ssl_disabled=True,  # to look for certificates takes longer than all the rest
                connect_timeout=2,
                read_timeout=TIMEOUT_SECONDS,
                write_timeout=TIMEOUT_SECONDS,
            )
        except pymysql.Error as error:
            raise Refused(str(error)) from error

    def read(self, key: str) -> Any:
        rows = self._do("SELECT value FROM kv WHERE name = %s", key).fetchall()
        return json.loads(rows[0][0]) if rows else None

    def scan(self, prefix: str) -> dict[str, Any]:
        found = self._do("SELECT name, value FROM kv WHERE LEFT(name, %s) = %s", len(prefix), prefix)
        return {name: json.loads(value) for name, value in found.fetchall()}

    def write(self, key: str, value: Any) -> None:
        self._do(SET + "VALUES(value)", key, json.dumps(value))

    def append(self, key: str, element: Any) -> None:
        self._do(SET + "JSON_MERGE_PRESERVE(value, VALUES(value))", key, json.dumps([element]))

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if old is None:
            done = self._do("INSERT IGNORE INTO kv VALUES (%s, %s)", key, json.dumps(new))
        else:
            replace = "UPDATE kv SET value = %s WHERE name = %s AND value = %s"
            done = self._do(replace, json.dumps(new), key, json.dumps(old))
        return bool(done.rowcount == 1)

    def begin(self) -> None:
        self._do("BEGIN")

    def commit(self) -> None:
        self._do("COMMIT")

    def rollback(self) -> None:
        self._do("ROLLBACK")

    def close(self) -> None:
        if self._connection.open:
            self._connection.close()

    def _do(self, statement: str, *arguments: Any) -> Any:
        try:
            with self._connection.cursor() as cursor:
                cursor.execute(statement, arguments)
                return cursor
        except pymysql.Error as error:
            number = error.args[0] if error.args else None
            if number in UNDONE and (number != ER.LOCK_DEADLOCK or self._is_in_primary_component()):
                raise Refused(str(error)) from error
            raise Indeterminate(str(error)) from error

    def _is_in_primary_component(self) -> bool:
        try:
            with self._connection.cursor() as cursor:
                cursor.execute("SHOW STATUS LIKE 'wsrep_cluster_status'")
                return [value for _, value in cursor.fetchall()] == ["Primary"]
        except pymysql.Error:
            return False
