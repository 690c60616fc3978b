"""Chooses the promise that covers each key of a scripted test, and the checker of that promise.

A test does not say what its keys are. Their operations do: a key with `add` and `read` is a counter, and one
with `set` and `get` is a register.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec import structs

from splitbrain.checkers._common.decimals import is_number
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.counter import Counter, StaleCounter
from splitbrain.checkers.delivery import Delivery, build_delivery_checker
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import build_model_by_name
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.history.table import find_synonym
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.test import Checker
from splitbrain.harness.verdict import Verdict

REGISTER = "cas-register"

WORKLOADS_BY_MODEL = {
    REGISTER: ("register",),
    "counter": ("counter",),
    "set": ("mutable-set", "set"),
    "queue": ("queue",),
    "stack": ("stack",),
    "priority-queue": ("priority-queue",),
    "log": ("log",),
}
"""The models that a key can have, and the workloads whose promises concern such a key."""

UNAMBIGUOUS_MODELS = (REGISTER, "counter", "set", "queue")
"""The models that need no promise of the system. `push` and `pop`, for example, may be a queue's too."""

DEFAULT_PROMISE = Promise(
    "Recorded calls are linearizable, unless the system promises less", model="linearizable"
)

_FUNCTIONS = {model: build_model_by_name(model).functions for model in WORKLOADS_BY_MODEL}


def get_functions(model: str) -> frozenset[str]:
    return _FUNCTIONS[model]


def choose_model(events: Sequence[Op]) -> str:
    """Return the model that knows the most functions of one key's events."""
    used = {op.f for op in events}
    values = [op.value for op in events if op.type in ("invoke", "ok")]
    has_only_numbers = all(value is None or is_number(value) for value in values)
    removes_elements = any(op.f == "remove" and op.type == "invoke" and op.value is not None for op in events)

    def count_known(model: str) -> int:
        if model == "counter" and not has_only_numbers:  # a set has `add` and `read` too
            return 0
        if model == REGISTER and removes_elements:
            return 0
        return sum(translate(f, _FUNCTIONS[model]) in _FUNCTIONS[model] for f in used)

    return max(WORKLOADS_BY_MODEL, key=count_known)


def translate(f: str, functions: Collection[str]) -> str:
    """Return the name that a function has among `functions`, such as "read" for "get"."""
    synonym = find_synonym(f)
    return synonym if f not in functions and synonym in functions else f


def rename_functions(events: Iterable[Op], functions: Collection[str]) -> list[Op]:
    """Return the events with the names that their functions have among `functions`."""
    renamed = []
    arguments: dict[int | str, Any] = {}
    for op in events:
        f = op.f if op.process == NEMESIS or op.key is None else translate(op.f, functions)
        if f == op.f:
            renamed.append(op)
            continue
        if op.type == "invoke":
            arguments[op.process] = op.value
        if (f, op.type) == ("cas", "ok") and not op.value:
            op = structs.replace(op, type="fail", code=ErrorCode.MISMATCH)
        # A library's `set` may return anything, but the completion of an update repeats its argument.
        value = op.value if f == "read" else arguments[op.process]
        renamed.append(structs.replace(op, f=f, value=value))
    return renamed


def has_doubtful_write(events: Iterable[Op]) -> bool:
    """Return whether a write has returned False, which may mean "refused" or "there was no value before"."""
    results = (op for op in events if op.type == "ok" and op.value is False)
    return any(op.f != "write" and find_synonym(op.f) == "write" for op in results)


def find_promise(model: str, events: Sequence[Op], promises: Mapping[str, Promise]) -> Promise | None:
    """Return the system's promise for the key that has these events, or None."""
    workloads = WORKLOADS_BY_MODEL[model]
    updates = [op.f for op in events if op.type == "invoke" and op.f != "read"]
    if model == REGISTER and updates == ["write"]:
        workloads = (*workloads, "set")  # that workload also writes each key once
    return next((promises[name] for name in workloads if name in promises), None)


def find_initial_value(model: str, events: Sequence[Op]) -> Any:
    """Return what a read of one key showed before any update began.

    Without such a read, a register's checker has to infer the value, and any other object begins empty.
    """
    first = next((op for op in events if op.f != "read" or op.type == "ok"), None)
    if first is not None and first.f == "read":
        return first.value
    return INFER_INITIAL if model == REGISTER else None


def build_checker(model: str, promise: Promise, initial: Any) -> Checker | None:
    """Return the checker of a promise, or None if that needs the final reads of a generated run."""
    if promise.is_eventual:
        return None
    if model == "queue" and promise.model != "linearizable":
        return _UndrainedQueue(build_delivery_checker(promise.model or "at-least-once"))
    if model == "counter" and promise.model is None:
        return Counter(initial)
    if promise.forbids_stale_reads:
        return Linearizable(model, initial=initial)
    if model == REGISTER:
        return StaleReads(promise.staleness, initial=initial)
    if model == "counter" and not initial:
        return StaleCounter(promise.staleness)
    return None


def read_missing_counter_as_zero(events: Sequence[Op]) -> list[Op]:
    return [
        structs.replace(op, value=0) if (op.f, op.type, op.value) == ("read", "ok", None) else op
        for op in events
    ]


def drop_mismatches_of_rewritten_values(events: Sequence[Op]) -> list[Op]:
    """Return the events without the mismatches that a comparison of versions would explain.

    A store that compares versions rightly refuses an expected value that has since been written again.
    """
    written: dict[Any, list[Any]] = {}
    kept = []
    for op in events:
        is_swap = op.f == "cas" and isinstance(op.value, list) and len(op.value) == 2
        if op.type == "invoke" and (is_swap or op.f == "write"):
            written.setdefault(op.key, []).append(op.value[1] if is_swap else op.value)
        is_mismatch = is_swap and op.code == ErrorCode.MISMATCH
        is_explained = is_mismatch and written.get(op.key, []).count(op.value[0]) > 1
        kept.append(structs.replace(op, code=None) if is_explained else op)
    return kept


@dataclass(frozen=True, slots=True)
class _UndrainedQueue:
    """A checker of a queue that need not be empty at the end, just as a register need not be read."""

    delivery: Delivery

    @property
    def name(self) -> str:
        return self.delivery.name

    def check(self, history: History) -> Verdict:
        verdict = self.delivery.check(history)
        if verdict.valid != "unknown":
            return verdict
        was_found_empty = any((op.f, op.type, op.value) == ("dequeue", "ok", None) for op in history.ops)
        if verdict.doubts and was_found_empty:
            return verdict
        return Verdict(checker=self.name, valid="valid", summary="No dequeue broke the queue's promise.")
