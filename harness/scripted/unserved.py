"""Finds the calls that a system still failed when a scripted test's faults were over.

A test may suppress the errors of its calls, because a fault excuses them. Afterwards nothing does: a key that
cannot be read may be lost, and a server that takes no write has not recovered.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import structs

from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.scripted import promised

_UPDATES = ("write", "add", "enqueue", "push", "append")
"""The functions that have no condition. A healthy system may refuse any other."""


def _get_kind(event: Op) -> tuple[str, object] | None:
    """Return what a call shows to work: the reading of its key, or updates of any key."""
    f = promised.translate(event.f, ("read", *_UPDATES))
    if event.process == NEMESIS or event.key is None:
        return None
    if f == "read":
        return "read", event.key
    return ("update", None) if f in _UPDATES else None


def list_unserved_calls(
    events: Sequence[Op], recovered_at: int, repeatable: Collection[int | str]
) -> list[Op]:
    """Return the last failure of each kind of call that was tried after the faults, and never succeeded.

    `recovered_at` is the index up to which the test has waited for the recovery. That wait excuses an earlier
    update, unless its process is `repeatable`.
    """
    healed_at = find_last_fault_index(events)
    begun: set[int | str] = set()
    served: set[tuple[str, object]] = set()
    failures: dict[tuple[str, object], Op] = {}
    for op in events:
        if op.index <= healed_at or (kind := _get_kind(op)) is None:
            continue
        if op.type == "invoke":
            begun.add(op.process)
        elif op.type == "ok":
            served.add(kind)
        elif op.process in begun:
            is_awaited = kind[0] == "update" and op.index < recovered_at and op.process not in repeatable
            if not is_awaited:
                failures[kind] = op
    unserved = [op for kind, op in failures.items() if kind not in served]
    return unserved if unserved and owes_service(events) else []


def _list_fault_events(events: Sequence[Op]) -> list[Op]:
    return [op for op in events if op.process == NEMESIS and is_fault_operation(op.f)]


def find_last_fault_index(events: Sequence[Op]) -> int:
    """Return the index at which a fault last started or ended, or -1."""
    return max((op.index for op in _list_fault_events(events)), default=-1)


def build_fault_history(events: Sequence[Op]) -> History:
    return History(structs.replace(op, index=at) for at, op in enumerate(_list_fault_events(events)))


def owes_service(events: Sequence[Op]) -> bool:
    """Return whether all faults have ended, and none was of a kind from which a system need not recover."""
    faults = list_injected_faults(build_fault_history(events))
    return all(fault.stop is not None and not fault.kind_definition.safety_only for fault in faults)


def describe(unserved: Sequence[Op]) -> str | None:
    """Return why these failures prevent a pass, or None if there are none."""
    if not unserved:
        return None
    last = unserved[0]
    kind = _get_kind(last)
    what = f"read of the key {last.key}" if kind and kind[0] == "read" else "update"
    return (
        f"No {what} has succeeded, although no fault was in effect any more. It got: {last.error}. "
        "Repeat it with cluster.wait_until(), or if it is meant to fail, call cluster.ignore_keys()."
    )
