"""MongoDB clients, on the library `pymongo`.

A key is a document `{_id: key, value: ..., writes: n}` in `splitbrain.kv`. Every write increments `writes`,
because a deposed primary can acknowledge a write that changes nothing.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import Any

from bson import json_util
from pymongo import MongoClient, ReadPreference
from pymongo.errors import PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused

DATABASE, COLLECTION = "splitbrain", "kv"
COMMIT_SECONDS = 5.0
"""How long a client retries a commit whose result is unknown."""

_READ_MILLISECONDS = 3000
_DUPLICATE_KEY = 11000

Document = dict[str, Any]


class MongoKV:
    """A workload's client, with one session. Implements `KV`, `InteractiveTransactions` and `Counting`.

    Transactions have the read concern `snapshot`, and other reads have `read_concern`.
    """

    def __init__(self, uri: str, write_concern: str, read_concern: str, is_stale: bool) -> None:
        driver = _get_shared_client(uri)
        self._write_concern = WriteConcern(int(write_concern) if write_concern.isdigit() else write_concern)
        self._writes = driver[DATABASE][COLLECTION].with_options(write_concern=self._write_concern)
        preference = ReadPreference.SECONDARY_PREFERRED if is_stale else ReadPreference.PRIMARY
        self._reads, self._scans = (
            self._writes.with_options(read_concern=ReadConcern(level), read_preference=preference)
            # A linearizable read must select one document.
            for level in (read_concern, "majority" if read_concern == "linearizable" else read_concern)
        )
        self._session = driver.start_session(causal_consistency=False)

    def read(self, key: str) -> Any:
        with _convert_errors_to_refused():
            found = self._reads.find_one({"_id": key}, max_time_ms=_READ_MILLISECONDS, session=self._session)
        return found and found["value"]

    def scan(self, prefix: str) -> dict[str, Any]:
        with _convert_errors_to_refused():
            found = self._scans.find({"_id": {"$regex": f"^{re.escape(prefix)}"}}, session=self._session)
            return {one["_id"]: one["value"] for one in found.batch_size(100_000)}

    def write(self, key: str, value: Any) -> None:
        self._upsert(key, {"$set": {"value": value}, "$inc": {"writes": 1}})

    def delete(self, key: str) -> None:
        self.write(key, None)

    def append(self, key: str, element: Any) -> None:
        self._upsert(key, {"$push": {"value": element}, "$inc": {"writes": 1}})

    def add(self, key: str, amount: int) -> None:
        self._upsert(key, {"$inc": {"value": amount, "writes": 1}})

    def read_counter_value(self, key: str) -> int:
        return self.read(key) or 0

    def cas(self, key: str, old: Any, new: Any) -> bool:
        # The driver does not retry a plain command. A retry's mismatch would not prove that the first
        # attempt has no effect.
        change = {"$set": {"value": new}, "$inc": {"writes": 1}}
        update = {"q": {"_id": key, "value": old}, "u": change, "upsert": old is None}
        command = {"update": COLLECTION, "updates": [update], "writeConcern": self._write_concern.document}
        with _convert_errors_to_indeterminate():
            reply = self._writes.database.command(command, session=self._session)
        errors = [error for error in reply.get("writeErrors", ()) if error["code"] != _DUPLICATE_KEY]
        if errors or "writeConcernError" in reply:
            raise Indeterminate(str(errors or reply["writeConcernError"]))
        # A deposed primary can answer an update that changes nothing, so only a read proves a mismatch.
        if reply["n"] != 1 and self.read(key) == old:
            raise Refused("the update saw an older value", code=ErrorCode.CONFLICT)
        return bool(reply["n"] == 1)

    def begin(self) -> None:
        self._session.start_transaction(ReadConcern("snapshot"), self._write_concern, ReadPreference.PRIMARY)

    def commit(self) -> None:
        """Commit the open transaction. While its outcome is unknown, retry the commit for up to
        COMMIT_SECONDS.

        This follows "Transaction Error Handling" in MongoDB's documentation.
        """
        for _ in Polls(COMMIT_SECONDS, 0.05):
            try:
                self._session.commit_transaction()
                return
            except PyMongoError as error:
                last = error
            if not last.has_error_label("UnknownTransactionCommitResult"):
                # The driver runs the whole transaction again after this label, so it must have aborted.
                if last.has_error_label("TransientTransactionError"):
                    raise _build_refusal(last) from last
                break
        raise Indeterminate(_describe_error(last)) from last

    def rollback(self) -> None:
        if self._session.in_transaction:
            self._session.abort_transaction()

    def close(self) -> None:
        self._session.end_session()

    def _upsert(self, key: str, change: Document) -> None:
        with (
            _convert_errors_to_refused()
            if self._session.in_transaction
            else _convert_errors_to_indeterminate()
        ):
            self._writes.update_one({"_id": key}, change, upsert=True, session=self._session)


class MongoAdminClient:
    """A direct connection to one MongoDB process, which the adapter uses for administrative commands."""

    def __init__(self, uri: str) -> None:
        self._driver = _get_shared_client(uri)

    def run_command(self, database: str, command: Mapping[str, Any]) -> Any:
        """Run a command on the database, and return the reply. The command and the reply are in MongoDB's
        Extended JSON."""
        with _convert_errors_to_indeterminate():
            reply = self._driver[database].command(json_util.loads(json.dumps(command)))
        if "writeConcernError" in reply:
            raise Indeterminate(reply["writeConcernError"]["errmsg"])
        return json.loads(json_util.dumps(reply))

    def read_documents(self) -> list[Document]:
        with _convert_errors_to_refused():
            return list(self._driver[DATABASE][COLLECTION].find())


@cache
def _get_shared_client(uri: str) -> MongoClient[Document]:
    """Return the cached MongoClient for a URI. Callers share it, because each MongoClient starts threads for
    every server."""
    return MongoClient(uri, connectTimeoutMS=1000)


def _describe_error(error: PyMongoError) -> str:
    """Format a driver error as text. The server's full reply and the topology are left out, because they
    differ every time."""
    text = re.split(r", (?:full error|Timeout):| \(configured timeouts", str(error))[0]
    return f"{type(error).__name__}: {text}"


def _build_refusal(error: PyMongoError) -> Refused:
    details = getattr(error, "details", None)
    name = details.get("codeName") if isinstance(details, dict) else None
    code = ErrorCode.CONFLICT if name == "WriteConflict" else None
    return Refused(_describe_error(error), code=code, status=name)


@contextmanager
def _convert_errors_to_refused() -> Iterator[None]:
    """Raise Refused for any driver error in the block.

    Use it where an error guarantees that nothing was changed: for a read, or for a statement whose failure
    makes the caller abort its transaction.
    """
    try:
        yield
    except PyMongoError as error:
        raise _build_refusal(error) from error


@contextmanager
def _convert_errors_to_indeterminate() -> Iterator[None]:
    """Raise Indeterminate for a driver error in a write, or Refused if no server was found to send it to."""
    try:
        yield
    except ServerSelectionTimeoutError as error:  # if a retry finds no server, the first error is raised
        raise Refused(_describe_error(error)) from error
    except PyMongoError as error:
        raise Indeterminate(_describe_error(error)) from error
