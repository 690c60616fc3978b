"""Objects that clients create, fill, update, purge and delete, with every request that the adapter lists.

Clients contend for two objects at a time, while the others rest and must keep their state through faults.
Each object gets only some of the effects, because a purge that timed out explains any later loss. Half of the
runs use only some of the requests, because a frequent bug in one would hide those in the others.

A later change must not repair a loss unseen. So an object is read when its turn begins, and before a change
of all of it. Where reads may be stale, such a read proves nothing yet: an object that lacks an item is then
left unchanged until it is complete again, at the latest for the final reads.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.lifecycle import ObjectLifecycle
from splitbrain.checkers.stats import Stats
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Context, Generator, Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.lifecycle import (
    CONFIG,
    EFFECTS,
    ITEMS,
    SEQUENCE,
    ManagingObjects,
    RequestTable,
)
from splitbrain.harness.systems.support.settings import CONVERGENCE_SECONDS
from splitbrain.harness.test import SINGLE_KEYS, Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers

OBJECTS = 12
OPERATIONS_PER_TURN = 60
_WEIGHTS = {"put": 12, "read": 5, "create": 1, "update": 2, "touch": 2}
_REMOVAL_WEIGHTS = {"remove": 4, "purge": 1, "clear": 1, "trim": 1, "delete": 1}
_WHOLE_OBJECT = ("create", "clear", "delete")
_SUSPECTS_MAX = OBJECTS // 3
"""How many objects may be left unchanged at a time. The others keep the load up."""


class Lifecycle(Workload):
    """A workload that checks that acknowledged updates, purges and deletions stay."""

    name = "lifecycle"
    detects = ("lost write",)
    models = SINGLE_KEYS
    has_rare_functions = True
    removes_data = True
    profile = WorkloadProfile(
        functions=("create", "update", "put", "touch", "remove", "purge", "clear", "trim", "delete", "read"),
        activity="create, fill, update, purge, delete and read objects, such as streams",
    )

    def generator(self, test: Test) -> Source:
        watch = _LossWatch()
        operations = _generate_operations(
            _get_requests(test), test.make_random_generator(self.name), watch.suspects
        )
        return operations if test.requires_fresh_reads else gen.on_update(watch.update, operations)

    def final_generator(self, test: Test) -> Source:
        names = _list_objects(_get_requests(test))
        reads = [gen.until_ok(gen.repeat(Operation("read", key=name))) for name in names]
        each = gen.each_thread(gen.concat(gen.sleep(_build_checker(test).converges or 0), *reads))
        return gen.on_threads(range(len(test.nodes)).__contains__, each)

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        kind = next(iter(_get_requests(test)))
        client = await test.open_system_client(cluster, node, "change_object", "read_object")
        return LifecycleClient(client, kind)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return (
            OperationsRecover(["put"], lambda op: op.f if op.f in ("put", "read") else None),
            WritesAreSeen(_list_accesses, after_heal=False),
            _ChangesAreRead(_build_checker(test)),
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        common = [one for one in build_common_checkers(test) if not isinstance(one, Stats)]
        return _build_checker(test), *common


def _build_checker(test: RunView) -> ObjectLifecycle:
    if test.promise is None or test.promise.forbids_stale_reads:
        return ObjectLifecycle()
    return ObjectLifecycle(test.promise.staleness or CONVERGENCE_SECONDS)


def _get_requests(test: Test) -> RequestTable:
    """Return the adapter's `lifecycle_requests`. Raises SetupError if they are missing or invalid."""
    table: RequestTable = getattr(test.system, "lifecycle_requests", {})
    if not table or not all(
        {"put"} <= set(own) <= {*EFFECTS} and all(one and not isinstance(one, str) for one in own.values())
        for own in table.values()
    ):
        raise SetupError(
            f"`lifecycle_requests` of {test.system.name} must map each kind of object to lists of requests "
            "for `put` and other effects: see help(splitbrain.ManagingObjects)"
        )
    return table


def _list_objects(table: RequestTable) -> dict[str, str]:
    """Return the kind of each object, by name."""
    numbered = zip(range(max(OBJECTS, len(table))), itertools.cycle(table))
    return {f"{kind}-{number}": kind for number, kind in numbered}


def _generate_operations(
    table: RequestTable, random: Random, suspects: Container[str]
) -> Iterator[Operation]:
    values = itertools.count(1)
    names = sorted({name for own in table.values() for name in itertools.chain(*own.values())})
    chosen = set(random.sample(names, random.choice((len(names), len(names) // 3))))
    table = {
        kind: {f: [one for one in own[f] if one in chosen] or own[f][:1] for f in own}
        for kind, own in table.items()
    }
    objects = [
        (name, _generate_for_object(name, table[kind], values, random))
        for name, kind in _list_objects(table).items()
    ]
    random.shuffle(objects)
    for pair in itertools.pairwise(itertools.cycle(objects)):
        yield Operation("read", key=pair[1][0])
        for _ in range(OPERATIONS_PER_TURN):
            name, operations = random.choice(pair)
            yield Operation("read", key=name) if name in suspects else next(operations)


def _generate_for_object(
    name: str, requests: Mapping[str, Sequence[str]], values: Iterator[int], random: Random
) -> Iterator[Operation]:
    weights = _WEIGHTS | {f: weight for f, weight in _REMOVAL_WEIGHTS.items() if random.random() < 1 / 2}
    effects = [f for f in weights if f in requests or f == "read"]
    first = f = "create" if "create" in requests else "put"
    while True:
        if f == "read":
            yield Operation(f, key=name)
        else:
            item = random.choice(ITEMS)
            scopes = {"create": CONFIG, "update": CONFIG, "purge": item[:-1]}
            change = {
                "request": random.choice(requests[f]),
                "item": item if f in ("put", "remove", "touch") else scopes.get(f, ""),
                "value": 0 if f == "create" else next(values),
            }
            yield Operation(f, change, name)
        is_recreated = f == "delete" and random.random() < 3 / 4
        f = first if is_recreated else random.choices(effects, [weights[one] for one in effects])[0]
        if f in _WHOLE_OBJECT and not is_recreated:
            yield Operation("read", key=name)


class _LossWatch:
    """Finds the objects whose latest read lacked an item that no removal can have taken."""

    def __init__(self) -> None:
        self.suspects: set[str] = set()
        self._present: dict[str, set[str]] = defaultdict(set)
        """For each object, the items that it must have."""
        self._removals: Counter[str] = Counter()
        """For each object, how many removals may yet take effect."""
        self._pending: dict[int | str, tuple[str, set[str]]] = {}
        """For each process, its object, and the items that its read must show or that its write adds."""

    def update(self, source: Generator, context: Context, event: Op) -> Source:
        if event.type == "invoke":
            self._begin(str(event.key), event)
        elif event.process in self._pending:
            self._complete(*self._pending.pop(event.process), event)
        return source.update(context, event)

    def _begin(self, name: str, op: Op) -> None:
        items = set()
        if op.f == "read":
            items = set(self._present[name])
        elif op.f in _REMOVAL_WEIGHTS:
            self._removals[name] += 1
            scope = (
                {CONFIG, *ITEMS}
                if op.f == "delete"
                else {one for one in ITEMS if one.startswith(op.value["item"])}
            )
            for other, expected in ((name, self._present[name]), *self._pending.values()):
                if other == name:
                    expected.difference_update(scope)
        elif op.f != "touch" and not self._removals[name]:
            items = {op.value["item"]}
        self._pending[op.process] = name, items

    def _complete(self, name: str, items: set[str], op: Op) -> None:
        if op.f in _REMOVAL_WEIGHTS:
            self._removals[name] -= op.type != "info"
        elif op.type == "ok" and op.f != "read":
            self._present[name] |= items
        elif op.type == "ok" and items <= op.value.keys():
            self.suspects.discard(name)
        elif op.type == "ok" and len(self.suspects) < _SUSPECTS_MAX:
            self.suspects.add(name)


class LifecycleClient:
    """The client of the `lifecycle` workload. The probe reads a missing object of the kind `probed_kind`."""

    def __init__(self, client: Any, probed_kind: str) -> None:
        self._client: ManagingObjects = client
        self._probed_kind = probed_kind
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        name, change = str(operation.key), operation.value
        kind = _get_kind(name) or self._probed_kind
        if operation.f == "read":
            return dict(await self._client.read_object(name, kind))
        arguments = change["request"], change["item"], change["value"]
        number = await self._client.change_object(name, kind, *arguments)
        return change if number is None else {**change, SEQUENCE: number}


def _get_kind(name: object) -> str:
    return str(name).rpartition("-")[0]


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "put":
        yield "w", op.key, [op.value["value"]]
    elif op.f == "read":
        yield "r", op.key, [op.value.get(item) for item in ITEMS]


@dataclass(frozen=True)
class _ChangesAreRead(Requirement):
    """The requirement of a fresh read after each object's last change. It also lists the failing requests."""

    checker: ObjectLifecycle

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        fresh_ns = self.checker.compute_freshness_time_ns(run.history)
        unread: dict[str, int] = {}
        succeeded: set[str] = set()
        unsupported: set[str] = set()
        failed: set[str] = set()
        for began_ns, op in run.iter_completed():
            if op.f == "read":
                if op.type == "ok" and began_ns >= fresh_ns and began_ns >= unread.get(str(op.key), 0):
                    unread.pop(str(op.key), None)
            elif op.type == "ok":
                unread[str(op.key)] = began_ns
                succeeded.add(f"{_get_kind(op.key)} {op.value['request']}")
            else:
                is_unsupported = op.error_code == ErrorCode.UNSUPPORTED
                (unsupported if is_unsupported else failed).add(f"{_get_kind(op.key)} {op.value['request']}")
        if unread:
            sentence = f"No final read of {', '.join(sorted(unread))} succeeded."
            yield Finding("missing", "unread-objects", sentence, needs_recovery=True)
        yield Finding("tested", "requests", f"{len(succeeded)} kinds of request succeeded.")
        for requests, words in (
            (unsupported - succeeded, "This version lacks these requests"),
            (failed - succeeded - unsupported, "These requests never succeeded"),
        ):
            if requests:
                yield Finding("untested", "requests", f"{words}: {', '.join(sorted(requests))}.")
