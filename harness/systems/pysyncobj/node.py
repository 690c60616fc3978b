"""A key-value server on PySyncObj: the program that the adapter `pysyncobj` runs on each node.

    python node.py serve SETTINGS ADDRESS PEER...
    python node.py check SETTINGS

SETTINGS is a JSON object of arguments for `SyncObjConf`. `check` exits with a message if they are wrong.
The adapter copies this file to the node, so it imports only the standard library and PySyncObj.

A request is `POST /NAME` with a JSON list of arguments. The response is 200 with a JSON result, 409 if the
request certainly had no effect, or 504 if its outcome is unknown.
"""

from __future__ import annotations

import json
import logging
import queue
import sys
import time
from collections.abc import Callable
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from pathlib import Path
from typing import Any

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated
from pysyncobj.version import VERSION

HTTP_PORT = 8080
RAFT_PORT = 4321
REPLACED = Path("replaced")
"""Exists while the node has lost its disk, and has not yet joined the cluster as a new member."""
WAIT_SECONDS = 5.0

_REASONS = {code: name for name, code in vars(FAIL_REASON).items() if name.isupper()}
_DEFINITE = ("QUEUE_FULL", "MISSING_LEADER", "NOT_LEADER", "DISCARDED", "REQUEST_DENIED")
"""LEADER_CHANGED is not among them: the old leader may have replicated the command."""
_ROLES = ("follower", "candidate", "leader")

log = logging.getLogger("node")


class NodeRequestFailed(Exception):
    """The error for a request that did not succeed. Its message is the reason, usually a name from
    PySyncObj's `FAIL_REASON`."""


class ReplicatedKVStore(SyncObjConsumer):  # type: ignore[misc]
    """The replicated key-value table. Its values are never mutated in place, so a shallow copy is a
    consistent snapshot."""

    def __init__(self) -> None:
        super().__init__()
        self.values: dict[str, Any] = {}

    @replicated  # type: ignore[untyped-decorator]
    def commit(self, steps: list[list[Any]]) -> list[Any]:
        return [self.apply_operation(*step) for step in steps]

    def apply_operation(self, function: str, key: str, argument: Any) -> Any:
        """Apply one operation, such as a read or a write of a key, to this node's copy of the table, and
        return its result."""
        value = self.values.get(key)
        if function == "r":
            return value
        if function == "scan":
            return {name: one for name, one in self.values.copy().items() if name.startswith(key)}
        if function == "cas" and value != argument[0]:
            return False
        if function == "cas":
            argument = argument[1]
        elif function == "append":
            argument = [*(value or ()), argument]
        elif function == "add":
            argument += value or 0
        self.values[key] = argument
        return argument if function == "add" else True

    def _serialize(self) -> Any:
        log.info("writing a dump")
        return super()._serialize()

    def _deserialize(self, data: Any) -> None:
        log.info("loading a dump")
        super()._deserialize(data)


class Node:
    """One member of the PySyncObj cluster, with the handlers of its HTTP API.

    Each public method is an endpoint: a request for `/commit` calls `commit`. A method that fails raises
    NodeRequestFailed.
    """

    def __init__(self, settings: dict[str, Any], address: str, peers: list[str]) -> None:
        self._table = ReplicatedKVStore()
        conf = SyncObjConf(onStateChanged=self._log_role, **settings)
        self._raft = SyncObj(
            _format_raft_address(address),
            [_format_raft_address(peer) for peer in peers],
            conf,
            consumers=[self._table],
        )

    def _log_role(self, former: int, role: int) -> None:
        if not hasattr(self, "_raft"):  # the library's thread starts before its constructor returns
            log.info("became %s", _ROLES[role])
            return
        # A candidate raises its term only after this call.
        term = self._raft.raftCurrentTerm + (_ROLES[role] == "candidate")
        log.info("became %s at term %d", _ROLES[role], term)

    def commit(self, *steps: list[Any]) -> Any:
        """Apply a transaction's reads and writes as one entry of the Raft log, and return the result."""
        return _submit_and_await_result(lambda callback: self._table.commit(list(steps), callback=callback))

    def local(self, *steps: list[Any]) -> list[Any]:
        """Execute reads on this node's copy of the table, without going through Raft. The results may be
        stale."""
        if not self._raft.isReady():
            raise NodeRequestFailed("MISSING_LEADER")
        return [self._table.apply_operation(*step) for step in steps]

    def status(self) -> dict[str, Any]:
        status = self._raft.getStatus()
        return {
            "version": VERSION,
            "leader": status["leader"] and status["leader"].id.partition(":")[0],
            "members": status["partner_nodes_count"] + 1,
        }

    def compact(self) -> None:
        self._raft.forceLogCompaction()

    def transfer(self, address: str) -> None:
        if not hasattr(self._raft, "transferLeadership"):
            raise NodeRequestFailed("REQUEST_DENIED")
        _submit_and_await_result(
            lambda callback: self._raft.transferLeadership(_format_raft_address(address), callback)
        )

    def set_member(self, address: str, is_member: bool) -> None:
        """Add or remove another node, and return once the change is committed. Idempotent."""

        def is_change_applied() -> bool:
            return (
                any(node.id == _format_raft_address(address) for node in self._raft.otherNodes) == is_member
            )

        if not is_change_applied():
            change = self._raft.addNodeToCluster if is_member else self._raft.removeNodeFromCluster
            _submit_and_await_result(lambda callback: change(_format_raft_address(address), callback))
        self.commit()  # a node applies a change when it appends it; a later entry proves that it committed
        if not is_change_applied():
            raise NodeRequestFailed("the change was rolled back")


def _format_raft_address(address: str) -> str:
    return f"{address}:{RAFT_PORT}"


def _submit_and_await_result(submit: Callable[[Callable[[Any, int], None]], None]) -> Any:
    """Start an asynchronous PySyncObj call with `submit(callback)`, wait for the callback, and return the
    call's result.

    Raises NodeRequestFailed if the call fails or times out.
    """
    outcomes: queue.SimpleQueue[tuple[Any, int]] = queue.SimpleQueue()
    submit(lambda result, reason: outcomes.put((result, reason)))
    try:
        result, reason = outcomes.get(timeout=WAIT_SECONDS)
    except queue.Empty:
        raise NodeRequestFailed("timeout") from None
    if reason != FAIL_REASON.SUCCESS:
        raise NodeRequestFailed(_REASONS[reason])
    return result


def serve(node: Node) -> None:
    class ApiRequestHandler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            arguments = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            try:
                status, body = 200, json.dumps(getattr(node, self.path[1:])(*arguments)).encode()
            except NodeRequestFailed as error:
                status, body = 409 if str(error) in _DEFINITE else 504, str(error).encode()
            head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n\r\n"
            try:
                self.wfile.write(head.encode() + body)
            except ConnectionError:  # the client timed out
                self.close_connection = True

    class ApiServer(ThreadingHTTPServer):
        request_queue_size = 128

    ApiServer(("", HTTP_PORT), ApiRequestHandler).serve_forever()


def rejoin_cluster(address: str, peers: list[str]) -> None:
    """Have the peers remove this node and add it again, so that its old votes and entries stop counting."""
    for is_member in (False, True):
        for peer in cycle(peers):
            connection = HTTPConnection(peer, HTTP_PORT, timeout=2)
            try:
                connection.request("POST", "/set_member", json.dumps([address, is_member]))
                if connection.getresponse().status == 200:
                    break
            except (OSError, HTTPException) as error:
                log.info("%s did not change the membership: %s", peer, error)
            finally:
                connection.close()
            time.sleep(0.1)
    REPLACED.unlink()
    log.info("joined as a new member")


def validate_settings(settings: dict[str, Any]) -> None:
    known = vars(SyncObjConf())
    for name in settings:
        if name not in known:
            sys.exit(f"PySyncObj {VERSION} has no setting {name!r}; there are {', '.join(sorted(known))}")
    try:
        SyncObjConf(**settings).validate()
    except (AssertionError, TypeError):
        sys.exit(f"SyncObjConf.validate() rejects the values {json.dumps(settings)}")


def main(command: str, settings: str, address: str = "", *peers: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    validate_settings(json.loads(settings))
    if command == "serve":
        if REPLACED.exists():
            rejoin_cluster(address, list(peers))
        serve(Node(json.loads(settings), address, list(peers)))


if __name__ == "__main__":
    main(*sys.argv[1:])
