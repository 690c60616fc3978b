"""Clients of one ZooKeeper server, through the library `kazoo`.

There is no `delete`: a znode that is created again restarts at version 0, so a compare-and-set would mistake
it for its predecessor.

`lifecycle` has znodes with children. It changes their data and ACLs, and tries version conditions, recursive
deletes, and transactions that roll back.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.lifecycle import CONFIG, RequestTable
from splitbrain.harness.worlds.endpoints import USUAL, Endpoints

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    from splitbrain.harness.history import VersionedValue

with suppress(ImportError):  # the adapter's `find_setup_problem` reports it
    from kazoo.client import KazooClient
    from kazoo.exceptions import BadVersionError, KazooException, NodeExistsError, NoNodeError, NotEmptyError
    from kazoo.handlers.threading import KazooTimeoutError
    from kazoo.security import OPEN_ACL_UNSAFE, make_acl

    from splitbrain.harness.systems.zookeeper.handler import PollingHandler

CLIENT_PORT = 2181
SESSION_SECONDS = 2.0
"""The session timeout. A client that is silent for this long loses its locks."""
ANSWER_SECONDS = 3.0
"""The timeout of a request."""

_TREE = {
    "create": ("create",),
    "remove": ("delete", "delete-version"),
    "purge": ("multi-delete",),
    "clear": ("multi-delete",),
    "delete": ("delete-all",),
}
REQUESTS: RequestTable = {
    "data": _TREE | {"put": ("set-data", "multi-set"), "update": ("set-data",), "touch": ("set-acl",)},
    "acls": _TREE
    | {"put": ("set-acl",), "update": ("set-acl", "set-acl-version"), "touch": ("set-data", "failing-multi")},
}
"""An object of the workload `lifecycle` is a znode with children. The values are in their data or ACLs."""


class _Session:
    """A client session with one ZooKeeper server. The constructor raises Refused if it cannot open one."""

    def __init__(self, address: str, endpoints: Endpoints = USUAL) -> None:
        logger = logging.getLogger("kazoo")
        logger.setLevel(logging.CRITICAL)  # kazoo logs every lost connection
        self._client = KazooClient(
            f"{address}:{endpoints.get_port(CLIENT_PORT)}",
            timeout=SESSION_SECONDS,
            logger=logger,
            handler=PollingHandler(),
            use_ssl=endpoints.has_tls,
            verify_certs=False,
            certfile=endpoints.certificate,
            keyfile=endpoints.key,
        )
        try:
            self._client.start(timeout=ANSWER_SECONDS)
        except (KazooException, KazooTimeoutError) as error:
            raise Refused(f"no session: {error}") from error

    def close(self) -> None:
        self._client.stop()
        self._client.close()

    def _request(self, method: str, *arguments: Any, **options: Any) -> Any:
        return self._await_response(getattr(self._client, f"{method}_async")(*arguments, **options))

    def _await_response(self, pending: Any) -> Any:
        """Wait for the response to the asynchronous kazoo request `pending`, and return it.

        NoNodeError, NodeExistsError and BadVersionError propagate, because they prove that the request had no
        effect. Other kazoo errors become Indeterminate.
        """
        try:
            return pending.get(timeout=ANSWER_SECONDS)
        except (NoNodeError, NodeExistsError, BadVersionError):
            raise
        except (KazooException, KazooTimeoutError) as error:
            raise Indeterminate(f"{type(error).__name__} {error}") from error


class ZooKeeperKV(_Session):
    """A workload's key-value client for ZooKeeper. It stores values as JSON.

    With `sync=True`, `read` first sends a `sync` request, which makes the server catch up with the leader.
    """

    def __init__(self, address: str, sync: bool, endpoints: Endpoints = USUAL) -> None:
        super().__init__(address, endpoints)
        self._sync = sync
        self._locks: dict[str, str] = {}
        """The znode of each lock that this client holds, by key."""

    def read(self, key: str) -> Any:
        if self._sync:
            self._request("sync", _to_znode_path(key))
        try:
            return json.loads(self._request("get", _to_znode_path(key))[0])
        except NoNodeError:
            return None

    def write(self, key: str, value: Any) -> None:
        try:
            self._request("set", _to_znode_path(key), _encode_json_value(value))
        except NoNodeError:
            if not self.cas(key, None, value):
                raise Refused("another client created the key", code=ErrorCode.CONFLICT) from None

    def cas(self, key: str, old: Any, new: Any) -> bool:
        try:
            if old is None:
                self._request("create", _to_znode_path(key), _encode_json_value(new))
                return True
            if self._sync:  # a mismatch must be as fresh as a read
                self._request("sync", _to_znode_path(key))
            found, stat = self._request("get", _to_znode_path(key))
            if json.loads(found) != old:
                return False
            self._request("set", _to_znode_path(key), _encode_json_value(new), version=stat.version)
        except (NoNodeError, NodeExistsError, BadVersionError):
            return False
        return True

    def generate_unique_id(self, name: str) -> int:
        return _parse_sequence_number(
            self._request("create", f"{_to_znode_path(name)}/", sequence=True, makepath=True)
        )

    # --- Transactions. A key's version is that of its znode plus 1, because 0 means a missing key.

    def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        """Return a consistent snapshot of the keys, with their values and versions.

        The keys are read one by one. A transaction then checks that none has changed. Raises Refused if one
        has.
        """
        from splitbrain.harness.history import VersionedValue

        found = {key: VersionedValue(*self._read_versioned(key)) for key in keys}
        if not self.write_all({}, {key: one.version for key, one in found.items()}):
            raise Refused("a key changed during the read", code=ErrorCode.CONFLICT)
        return found

    def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        # ZooKeeper has no upsert, so even a blind write must know whether its key exists.
        unread = {key: self._read_versioned(key)[1] for key in values if key not in versions}
        multi = self._client.transaction()
        for key, version in {**versions, **unread}.items():
            path = _to_znode_path(key)
            if key in values and version:
                multi.set_data(path, _encode_json_value(values[key]), version - 1)
            elif key in values:
                multi.create(path, _encode_json_value(values[key]))
            elif version:
                multi.check(path, version - 1)
            else:  # the only way to assert that a znode is missing
                multi.create(path, _encode_json_value(None))
                multi.delete(path)
        return self._commit(multi)

    def _commit(self, multi: Any) -> bool:
        """Send the transaction, and return whether its conditions held."""
        errors = [one for one in self._await_response(multi.commit_async()) if isinstance(one, Exception)]
        conflicts = NoNodeError, NodeExistsError, BadVersionError, NotEmptyError
        if any(isinstance(one, conflicts) for one in errors):
            return False
        if errors:
            raise Indeterminate(", ".join(type(one).__name__ for one in errors))
        return True

    def _read_versioned(self, key: str) -> tuple[Any, int]:
        try:
            data, stat = self._request("get", _to_znode_path(key))
        except NoNodeError:
            return None, 0
        value = json.loads(data)
        # A read may see the znode that another transaction creates and deletes to assert its absence.
        return value, 0 if value is None else stat.version + 1

    # --- ManagingObjects

    def change_object(self, name: str, kind: str, request: str, item: str, value: int) -> int | None:
        parent = _to_znode_path(name)
        path = parent if item == CONFIG else f"{parent}/{item}"
        data = _encode_json_value(value)
        acl = [*OPEN_ACL_UNSAFE, make_acl("digest", f"{value}:x", read=True)]
        if item != CONFIG and request in REQUESTS[kind]["put"] and not self._request("exists", path):
            request = "create"
        multi = self._client.transaction()
        with suppress(NoNodeError, NodeExistsError, BadVersionError):
            match request:
                case "create":
                    return int(self._request("create", path, data, acl, include_data=True)[1].czxid)
                case "set-data":
                    return int(self._request("set", path, data).mzxid)
                case "set-acl" | "delete":
                    self._request(*(("delete", path) if request == "delete" else ("set_acls", path, acl)))
                    return None
                case "set-acl-version":
                    self._request("set_acls", path, acl, self._request("get", path)[1].aversion)
                    return None
                case "delete-version":
                    multi.delete(path, self._request("get", path)[1].version)
                case "multi-set":
                    multi.check(parent, -1)
                    multi.set_data(path, data)
                case "failing-multi":
                    multi.delete(path)
                    multi.check(f"{parent}/missing", -1)
                case "multi-delete" | "delete-all":
                    self._catch_up()
                    for child in self._request("get_children", parent):
                        if child.startswith(item):
                            multi.delete(f"{parent}/{child}")
                    (multi.delete if request == "delete-all" else multi.check)(parent, -1)
                case _:
                    raise ValueError(f"no such request: {request}")
            if self._commit(multi) or request == "failing-multi":
                return None
        raise Refused("a znode is missing, exists already, or has changed", code=ErrorCode.CONFLICT)

    def read_object(self, name: str, kind: str) -> dict[str, int]:
        self._catch_up()
        parent, found = _to_znode_path(name), {}
        paths = {CONFIG: parent}
        with suppress(NoNodeError):
            paths |= {child: f"{parent}/{child}" for child in self._request("get_children", parent)}
        read = self._client.get_async if kind == "data" else self._client.get_acls_async
        for item, pending in [(item, read(path)) for item, path in paths.items()]:
            with suppress(NoNodeError):
                content = self._await_response(pending)[0]
                text = content if kind == "data" else content[-1].id.id.partition(":")[0]
                found[item] = int(text) if text.isdigit() else -1  # which no client writes
        return found

    def _catch_up(self) -> None:
        """Make the next reads fresh, with a transaction. Unlike `sync`, it needs a quorum."""
        multi = self._client.transaction()
        multi.check("/", -1)
        self._commit(multi)

    # --- Locks, as in ZooKeeper's recipe: the ephemeral znode with the lowest sequence number holds the lock.

    def acquire(self, key: str) -> int:
        znode, stat = self._request(
            "create",
            f"{_to_znode_path(key)}/",
            ephemeral=True,
            sequence=True,
            makepath=True,
            include_data=True,
        )
        waiting = sorted(map(_parse_sequence_number, self._request("get_children", _to_znode_path(key))))
        if waiting[:1] != [_parse_sequence_number(znode)]:
            with suppress(NoNodeError):  # the session has expired, which deleted the znode
                self._request("delete", znode)
            raise Refused("another client holds the lock", code=ErrorCode.CONFLICT)
        self._locks[key] = znode
        return int(stat.czxid)

    def write_under_lock(self, key: str, token: int) -> None:
        used = f"{_to_znode_path(key)}.used"
        try:
            last, stat = self._request("get", used)
            if json.loads(last) > token:
                raise Refused("a later holder has written", code=ErrorCode.CONFLICT)
            self._request("set", used, _encode_json_value(token), version=stat.version)
        except NoNodeError:
            if not self.cas(f"{key}.used", None, token):
                raise Refused("another holder has written", code=ErrorCode.CONFLICT) from None
        except BadVersionError as error:
            raise Refused("another holder has written", code=ErrorCode.CONFLICT) from error

    def release(self, key: str) -> None:
        if znode := self._locks.pop(key, None):
            with suppress(NoNodeError):
                self._request("delete", znode)


class ZooKeeperAdmin(_Session):
    """A client that the adapter uses to read all znodes, and to read and change the ensemble's members."""

    def read_tree(self) -> dict[str, tuple[str, int]]:
        """Return the data and the last transaction id of each znode outside /zookeeper, by path."""
        found = {}
        level = [f"/{name}" for name in self._request("get_children", "/") if name != "zookeeper"]
        try:
            while level:
                requests = [(path, self._client.get_async(path)) for path in level]
                parents = []
                for path, pending in requests:
                    data, stat = self._await_response(pending)
                    found[path[1:]] = (data or b"").decode(errors="backslashreplace"), stat.mzxid
                    if stat.aversion or stat.cversion:
                        changes = f"{stat.aversion} of the ACL, {stat.cversion} of the children"
                        found[f"{path[1:]} (changes)"] = changes, 0
                    if stat.numChildren:
                        parents.append((path, self._client.get_children_async(path)))
                level = [
                    f"{path}/{name}" for path, pending in parents for name in self._await_response(pending)
                ]
        except NoNodeError as error:
            raise Refused("a znode was deleted during the read", code=ErrorCode.CONFLICT) from error
        return found

    def read_members(self) -> tuple[dict[int, str], int]:
        """Return a mapping from server ID to role ("participant" or "observer"), and the version of the
        ensemble's configuration."""
        self._request("sync", "/zookeeper/config")
        lines = self._request("get", "/zookeeper/config")[0].decode().split()
        entries = dict(line.split("=", 1) for line in lines)
        version = int(entries.pop("version", "0"), 16)
        roles = {
            int(name.removeprefix("server.")): "observer" if ":observer" in entry else "participant"
            for name, entry in entries.items()
        }
        return roles, version

    def reconfigure(self, joining: str | None, leaving: str | None, version: int) -> None:
        """Change the ensemble's members. Raises Refused if the version of its configuration is no longer
        `version`.

        `joining` is the `server.N=...` line of a member to add or change. `leaving` is the ID of a member to
        remove.
        """
        try:
            self._request("reconfig", joining, leaving, None, version)
        except BadVersionError as error:
            raise Refused("another reconfiguration came first") from error


def _to_znode_path(key: str) -> str:
    return "/" + key.replace("/", ".")


def _encode_json_value(value: Any) -> bytes:
    return json.dumps(value).encode()


def _parse_sequence_number(path: str) -> int:
    """Return the number at the end of a sequence znode's name."""
    return int(path[-10:])
