"""/v1/txn: atomic transactions on keys and on the catalog, each in one log entry.

Rules (Consul: agent/txn_endpoint.go, agent/consul/state/txn.go)
----------------------------------------------------------------
1. Operations run in order, and each sees the effects of the earlier ones.
2. After a failure the remaining operations still run, so that the 409 response lists every failure. The
   transaction is then rolled back.
3. An operation returns the pairs or rows that it touched, without values unless it is a read. Deletes and
   check-not-exists return nothing.
4. A read-only transaction needs no log entry: it is a query, with a query's consistency modes.
5. An empty operation is skipped, and is not counted in the other operations' numbers.

    verb               fails unless                      reads, or changes
    set                                                  value and flags
    cas                ModifyIndex is `index`, or        value and flags
                       0 and there is no such key
    get                the key exists                    the pair
    get-or-empty                                         the pair, or an empty one with ModifyIndex `index`
    get-tree                                             the pairs under the prefix
    check-index        ModifyIndex is `index`
    check-session      it is locked by `session`
    check-not-exists   there is no such key
    lock               `session` exists, and no other    value and flags
                       lock or lock delay applies
    unlock             `session` holds the lock          value and flags
    delete                                               the pair, if it exists
    delete-cas         ModifyIndex is `index`, or        the pair
                       there is no such key
    delete-tree                                          the pairs under the prefix

Nodes, services and checks support get, set, cas, delete and delete-cas. For them, delete-cas also fails if
the row does not exist.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Annotated, Any, NamedTuple

import msgspec

from splitbrain.impl.features import catalog, kv, sessions
from splitbrain.impl.features.catalog import Check, Node, Service
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.http import body
from splitbrain.impl.http.exchange import HttpExchange, Route, make_freshness_headers
from splitbrain.impl.http.parameters import UNSIGNED_MAX
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.state import Command, Query, Store, Unsigned

CHANGES = ("set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree")
"""Verbs that may change something: a transaction with one of them has to be replicated."""

OPERATIONS_MAX = 128

WITHOUT_KEY = ("delete-tree",)


class Operation(msgspec.Struct, frozen=True, omit_defaults=True):
    """One step of a transaction. Its verb determines which other fields are used."""

    verb: str
    key: str
    value: bytes = b""
    flags: Unsigned = 0
    index: Unsigned = 0
    """The expected ModifyIndex."""
    session: str = ""
    node: Node | None = None
    """The node to operate on. If `node`, `service` or `check` is set, the operation is on that catalog row
    instead of a key, and the row's `modify_index` is the expected one."""
    service: Service | None = None
    check: Check | None = None


Operations = Annotated[tuple[Operation, ...], msgspec.Meta(max_length=OPERATIONS_MAX)]


class OperationError(msgspec.Struct, frozen=True):
    """The failure of one operation of a transaction."""

    operation: int
    """The operation's position in the transaction, from 0."""
    what: str
    """The error message."""


class CatalogOperationResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The node, service or check that one operation of a transaction returns."""

    after: int
    """How many pairs precede this row in the results."""
    node: Node | None = None
    service: Service | None = None
    check: Check | None = None


class TransactionResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a transaction. If it has `failures`, it was rolled back and the other fields are
    empty."""

    pairs: tuple[kv.Pair, ...] = ()
    failures: tuple[OperationError, ...] = ()
    rows: tuple[CatalogOperationResult, ...] = ()


class Transaction(Command[TransactionResult], frozen=True, tag="txn"):
    """A command that applies all of its operations or none."""

    operations: Operations

    def find_validation_error(self) -> str:
        rows = [row for one in self.operations for row in (one.service, one.check) if row is not None]
        return catalog.TOO_DEEP if any(map(catalog.is_nested_too_deeply, rows)) else ""

    def apply(self, store: Store, index: int) -> TransactionResult:
        store.begin_transaction()
        outcome = run_operations(store, index, self.operations)
        store.end_transaction(keep=not outcome.failures)
        return outcome


class ReadOnlyTransaction(Query[TransactionResult], frozen=True, tag="Txn.Read"):
    """A query that runs a read-only transaction."""

    operations: Operations

    def __post_init__(self) -> None:
        if not is_read_only(self.operations):
            raise ValueError("a read-only transaction cannot contain a write")

    def execute(self, store: Store) -> tuple[int, TransactionResult]:
        return store[kv.PAIRS].index, run_operations(store, 0, self.operations)


class _OperationFailed(Exception):
    """A failure of one operation, which fails its transaction."""


def is_read_only(operations: Sequence[Operation]) -> bool:
    """Return whether all of a transaction's `operations` only read the state."""
    return not any(operation.verb in CHANGES for operation in operations)


def run_operations(store: Store, index: int, operations: Sequence[Operation]) -> TransactionResult:
    """Run all operations and collect their results or failures. The caller must roll back after a failure."""
    pairs: list[kv.Pair] = []
    failures: list[OperationError] = []
    rows: list[CatalogOperationResult] = []
    for number, operation in enumerate(operations):
        try:
            if operation.node or operation.service or operation.check:
                rows += _run_catalog_operation(store, index, operation, len(pairs))
            else:
                pairs += _run_kv_operation(store, index, operation)
        except (_OperationFailed, catalog.InvalidChange) as failure:
            failures.append(OperationError(number, str(failure)))
    return (
        TransactionResult((), tuple(failures))
        if failures
        else TransactionResult(tuple(pairs), (), tuple(rows))
    )


def _run_kv_operation(store: Store, index: int, operation: Operation) -> Sequence[kv.Pair]:
    key, expected = operation.key, operation.index
    if operation.verb == "set":  # fast path: most are sets, and a restart may replay 100,000
        return _make_kv_result_without_value(kv.put_pair(store, index, key, operation.value, operation.flags))
    pair = store[kv.PAIRS].get(key)
    match operation.verb:
        case "cas":
            change = kv.CompareAndSet(key, operation.value, expected, operation.flags)
            if not change.apply(store, index):
                # Clients match Consul's "index is stale".
                raise _OperationFailed(f"key {_quote(key)} is not set: the index is stale")
            return _make_kv_result_without_value(kv.get_pair_with_index(store, key)[1])
        case "lock":
            if store[sessions.DELAYED].get(key) is not None:
                # The `model` workload matches Consul's "lock delay".
                raise _OperationFailed(f"key {_quote(key)} is still in its lock delay")
            _acquire_or_release_lock(store, index, operation, kv.Acquire, "which another session holds")
            return _make_kv_result_without_value(kv.get_pair_with_index(store, key)[1])
        case "unlock":
            _acquire_or_release_lock(store, index, operation, kv.Release, "which this session does not hold")
            return _make_kv_result_without_value(kv.get_pair_with_index(store, key)[1])
        case "get":
            if pair is None:
                raise _OperationFailed(f"key {_quote(key)} doesn't exist")
            return (pair,)
        case "get-or-empty":
            absent = kv.Pair(key, b"", operation.flags, 0, expected, 0, operation.session or None)
            return (pair or absent,)
        case "get-tree":
            return kv.list_pairs_with_index(store, key)[1]
        case "check-index":
            if pair is None:
                raise _OperationFailed(f"key {_quote(key)} doesn't exist, so it has no index")
            if pair.modify_index != expected:
                raise _OperationFailed(
                    f"key {_quote(key)} has another index: modify index {pair.modify_index} != {expected}"
                )
            return _make_kv_result_without_value(pair)
        case "check-session":
            if pair is None:
                raise _OperationFailed(f"key {_quote(key)} doesn't exist, so it has no session")
            if (pair.session or "") != operation.session:
                holder, asked = _quote(pair.session or ""), _quote(operation.session)
                raise _OperationFailed(f"key {_quote(key)} has another session: {holder}, not {asked}")
            return _make_kv_result_without_value(pair)
        case "check-not-exists":
            if pair is not None:
                raise _OperationFailed(f"key {_quote(key)} exists")
        case "delete":
            kv.Delete(key).apply(store, index)
        case "delete-cas":
            if not kv.CompareAndDelete(key, expected).apply(store, index):
                raise _OperationFailed(f"key {_quote(key)} is not deleted: the index is stale")
        case "delete-tree":
            kv.DeleteTree(key).apply(store, index)
        case _:
            raise _OperationFailed(f"unknown KV verb {_quote(operation.verb)}")
    return ()


def _acquire_or_release_lock(
    store: Store, index: int, operation: Operation, change: type[kv.Acquire | kv.Release], why_not: str
) -> None:
    key = operation.key
    done = change(key, operation.value, operation.session, operation.flags).apply(store, index)
    if isinstance(done, str):
        raise _OperationFailed(done)
    if not done:
        raise _OperationFailed(f"cannot {operation.verb} key {_quote(key)}, {why_not}")


class _CatalogRowAccessors(NamedTuple):
    """The functions with which a transaction gets, puts, removes and describes one kind of catalog row:
    nodes, services or checks."""

    get: Callable[[Store, Any], Any]
    put: Callable[[Store, int, Any], None]
    remove: Callable[[Store, int, Any], None]
    describe: Callable[[Any], str]
    """Describes a row for error messages."""


def _get_node(store: Store, wanted: Node) -> Node | None:
    """Look up a node by its id if one is given, and otherwise by name."""
    by_id = store[catalog.NODE_IDS].get(wanted.id) if wanted.id else None
    name = wanted.name.lower() if not wanted.id else "" if by_id is None else by_id.name
    return store[catalog.NODES].get(name)


_ROWS = {
    "node": _CatalogRowAccessors(
        _get_node,
        catalog.put_node,
        lambda store, index, one: catalog.remove_node(store, index, one.name),
        lambda one: f"node {_quote(one.name)}",
    ),
    "service": _CatalogRowAccessors(
        lambda store, one: catalog.get_service(store, one.node, one.id),
        catalog.put_service,
        lambda store, index, one: catalog.remove_service(store, index, one.node, one.id),
        lambda one: f"service {_quote(one.id)} on node {_quote(one.node)}",
    ),
    "check": _CatalogRowAccessors(
        lambda store, one: catalog.get_check(store, one.node, one.id),
        catalog.put_check,
        lambda store, index, one: catalog.remove_check(store, index, one.node, one.id),
        lambda one: f"check {_quote(one.id)} on node {_quote(one.node)}",
    ),
}


def _run_catalog_operation(
    store: Store, index: int, operation: Operation, kv_result_count: int
) -> Sequence[CatalogOperationResult]:
    """Run a transaction's operation on a node, service or check.

    Return the affected row as the only result, or no result for a deletion. `kv_result_count` is the number
    of key/value results that the transaction has produced so far. It is stored in the result, so that the
    response can list all results in order. Raises _OperationFailed or InvalidChange.
    """
    given = {"node": operation.node, "service": operation.service, "check": operation.check}
    kind, wanted = next((kind, row) for kind, row in given.items() if row is not None)
    rows, verb = _ROWS[kind], operation.verb
    # Only `get` looks up a node by id. Changes go by name.
    by_name = kind == "node" and verb != "get"
    there: Any = store[catalog.NODES].get(wanted.name.lower()) if by_name else rows.get(store, wanted)
    if verb not in ("get", "set", "cas", "delete", "delete-cas"):
        raise _OperationFailed(f"unknown {kind.capitalize()} verb {_quote(verb)}")
    if verb == "get" and there is None:
        raise _OperationFailed(f"{rows.describe(wanted)} doesn't exist")
    if verb == "cas" and wanted.modify_index != (0 if there is None else there.modify_index):
        raise _OperationFailed(f"{rows.describe(wanted)} is not set: the index is stale")
    if verb == "delete-cas" and (there is None or wanted.modify_index != there.modify_index):
        raise _OperationFailed(f"{rows.describe(wanted)} is not deleted: the index is stale")
    if verb in ("delete", "delete-cas"):
        rows.remove(store, index, wanted)
        return ()
    if verb in ("set", "cas"):
        rows.put(store, index, wanted)
        there = rows.get(store, wanted)
    return (CatalogOperationResult(kv_result_count, **{kind: there}),)


def _make_kv_result_without_value(pair: kv.Pair | None) -> Sequence[kv.Pair]:
    return () if pair is None else (msgspec.structs.replace(pair, value=b""),)


def _quote(text: str) -> str:
    """Return `text` as a quoted JSON string. For printable text, this matches the `%q` of Consul's
    messages."""
    return msgspec.json.encode(text).decode()


# --- HTTP


class _KVOperation(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """An operation on a key, as it appears in a transaction's JSON."""

    verb: str = ""
    key: str = ""
    value: bytes | None = None
    flags: Unsigned = 0
    index: Unsigned = 0
    session: str = ""
    namespace: str = ""
    partition: str = ""


class _NodeOperation(msgspec.Struct, frozen=True):
    verb: str = ""
    node: catalog.NodeBody = catalog.NodeBody()

    def to_row(self) -> Node:
        """Return the `Node` that the operation refers to. Raises InvalidChange if it is invalid."""
        given = self.node
        row = Node(given.node, given.id.lower()) if self.verb == "get" else given.to_row()
        return msgspec.structs.replace(row, modify_index=given.modify_index)


class _ServiceOperation(msgspec.Struct, frozen=True):
    verb: str = ""
    node: str = ""
    service: catalog.ServiceBody = catalog.ServiceBody()

    def to_row(self) -> Service:
        given = self.service
        row = Service(self.node, given.id, given.service) if self.verb == "get" else given.to_row(self.node)
        return msgspec.structs.replace(row, modify_index=given.modify_index)


class _CheckOperation(msgspec.Struct, frozen=True):
    """An operation on a health check, as it appears in a transaction's JSON."""

    verb: str = ""
    check: catalog.CheckBody = catalog.CheckBody()

    def to_row(self) -> Check:
        return msgspec.structs.replace(
            self.check.to_row(self.check.node), modify_index=self.check.modify_index
        )


class _OperationJson(msgspec.Struct, frozen=True):
    """One operation in a transaction's JSON array: on a key, a node, a service or a check.

    If several fields are set, only the first is used.
    """

    kv: _KVOperation | None = None
    node: _NodeOperation | None = None
    service: _ServiceOperation | None = None
    check: _CheckOperation | None = None


class _OperationListJson(msgspec.Struct, frozen=True):
    items: tuple[_OperationJson, ...] = ()


class _KVOnlyOperationJson(msgspec.Struct, frozen=True, rename={"kv": "KV"}, forbid_unknown_fields=True):
    kv: _KVOperation


_decode_usual = msgspec.json.Decoder(list[_KVOnlyOperationJson]).decode
"""The fast path, twice as fast: only KV operations, with the usual spelling of field names."""


class _ErrorJson(msgspec.Struct, frozen=True, rename="pascal"):
    op_index: int
    what: str


async def _handle_txn_request(exchange: HttpExchange) -> Response:
    operations, failures = _parse_operations(exchange, await _read_body(exchange))
    if failures:
        return _make_transaction_response(exchange, TransactionResult(failures=failures))
    if is_read_only(operations):
        reply = await exchange.send_request(ReadOnlyTransaction(operations), non_blocking=True)
        about = {
            "Index": reply.index,
            "LastContact": reply.last_contact_ms,
            "KnownLeader": reply.known_leader,
            "ConsistencyLevel": "",
            "NotModified": False,
            "Backend": 0,
            "ResultsFilteredByACLs": reply.filtered,
        }
        response = _make_transaction_response(exchange, reply.result, about)
        return response._replace(headers=(*response.headers, *make_freshness_headers(reply)))
    return _make_transaction_response(exchange, await exchange.apply_command(Transaction(operations)))


async def _read_body(exchange: HttpExchange) -> bytes:
    size_max = max(exchange.agent.config.txn_max_req_len, exchange.agent.config.kv_max_value_size)
    try:
        return await exchange.read_body(size_max)
    except HttpError:
        raise HttpError(
            413, f"the transaction is too large: limits.txn_max_req_len allows {size_max} bytes"
        ) from None


def _parse_operations(
    exchange: HttpExchange, given: bytes
) -> tuple[tuple[Operation, ...], tuple[OperationError, ...]]:
    """Parse a transaction's request body. Return (operations, errors), with an error for each invalid
    operation.

    Raises HttpError if the whole request must be rejected, for example for too many operations.
    """
    items = _decode_operation_list(given)
    if len(items) > OPERATIONS_MAX:
        raise HttpError(
            413, f"too many operations: {len(items)}, and a transaction may have {OPERATIONS_MAX}"
        )
    operations: list[Operation] = []
    failures = []
    for item in items:
        try:
            if item.kv is not None:
                operations.append(_parse_kv_operation(item.kv, exchange.agent.config.kv_max_value_size))
                if not item.kv.key and item.kv.verb not in WITHOUT_KEY:
                    # The `model` workload matches Consul's "Must provide".
                    failures.append(OperationError(len(operations) - 1, "Must provide key"))
            elif item.node is not None:
                operations.append(Operation(item.node.verb, "", node=item.node.to_row()))
            elif item.service is not None:
                operations.append(Operation(item.service.verb, "", service=item.service.to_row()))
            elif item.check is not None:
                operations.append(Operation(item.check.verb, "", check=item.check.to_row()))
        except catalog.InvalidChange as error:
            failures.append(OperationError(len(operations), str(error)))
            operations.append(Operation("", ""))  # a placeholder keeps the numbering
    return tuple(operations), tuple(failures)


def _decode_operation_list(given: bytes) -> Sequence[_OperationJson]:
    """Decode a transaction's JSON array. Raises HttpError 400 if it is malformed."""
    try:
        return [_OperationJson(one.kv) for one in _decode_usual(given)]
    except (msgspec.MsgspecError, UnicodeDecodeError):
        pass  # fall back to the case-insensitive decoder
    try:
        return body.decode_json(b'{"items":' + given + b"}", _OperationListJson).items
    except ValueError as error:
        raise _make_parse_error(error) from None


def _parse_kv_operation(given: _KVOperation, value_size_max: int) -> Operation:
    value = given.value or b""
    if len(value) > value_size_max:
        key = _quote(given.key)
        raise HttpError(
            413, f"the value of {key} is too large: it has {len(value)} bytes, and may have {value_size_max}"
        )
    if max(given.flags, given.index) > UNSIGNED_MAX:
        raise _make_parse_error(f"Flags and Index are at most {UNSIGNED_MAX}")
    return Operation(given.verb, given.key, value, given.flags, given.index, given.session)


def _make_transaction_response(
    exchange: HttpExchange, outcome: TransactionResult, extra_fields: Mapping[str, Any] = MappingProxyType({})
) -> Response:
    """Build the HTTP response to a transaction: its results, or its errors with status 409.

    `extra_fields` are added to the JSON body. A read-only transaction passes its query metadata there.
    """
    if not outcome.failures:
        results: list[dict[str, Any]] = [{"KV": kv.pair_to_json(pair)} for pair in outcome.pairs]
        for found in reversed(outcome.rows):
            results.insert(found.after, _catalog_result_to_json(exchange, found))
        return exchange.respond_with_json({"Results": results, "Errors": None, **extra_fields})
    errors = [_ErrorJson(failed.operation, failed.what) for failed in outcome.failures]
    return exchange.respond_with_json({"Results": None, "Errors": errors, **extra_fields})._replace(
        status=409
    )


def _catalog_result_to_json(exchange: HttpExchange, found: CatalogOperationResult) -> dict[str, Any]:
    if found.node is not None:
        return {"Node": catalog.node_to_json(exchange, found.node)}
    if found.service is not None:
        return {"Service": catalog.service_to_json(found.service)}
    assert found.check is not None
    tags = found.check.service_tags or None
    return {"Check": {**catalog.check_to_json(found.check), "ServiceTags": tags}}


def _make_parse_error(why: object) -> HttpError:
    return HttpError(400, f"cannot read the transaction: {why}")


FEATURE = Feature(
    queries=(ReadOnlyTransaction,),
    commands=(Transaction,),
    routes={"/v1/txn": Route(("PUT",), _handle_txn_request)},
)
