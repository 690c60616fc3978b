"""The history of a run as if all nodes had crashed at one instant, and the reads that show what survived."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test

_ACTIVE_KEYS, _LATEST_KEYS, _OLDER_KEYS = 8, 20, 8

Write = tuple[str, Any, int | str | None]
"""An operation's function, value and key."""


class Maintenance(NamedTuple):
    """A maintenance operation, and the nodes that are asked for it."""

    name: str
    nodes: tuple[str, ...]
    was_interrupted: bool = False


def cut_history(history: History, time_ns: int, crash: Mapping[str, Any]) -> list[Op]:
    """Return the events up to `time_ns`, followed by the crash, whose fault has the value `crash`.

    Open operations end as `info`. A fault that was starting counts as injected. The crash ends all faults.
    """
    events = [*history.ops[: int(history.time.searchsorted(time_ns, "right"))]]
    count = len(events)

    def add(event: Op, **changes: Any) -> None:
        events.append(replace(event, index=len(events), time=time_ns, **changes))

    def add_fault_operation(f: str, value: Mapping[str, Any]) -> None:
        for one in (None, value):
            add(Op(0, 0, "info", NEMESIS, f, value=one))

    for begun, completed in history.nemesis:
        if begun.index < count and (completed is None or completed.index >= count):
            value = (completed or begun).value
            if isinstance(value, dict):  # these fields may name times after the crash
                value = {name: one for name, one in value.items() if name not in ("waited", "leaders")}
            add(completed or begun, value=value)
    active = [one for one in list_injected_faults(History([*events])) if one.stop is None]
    for kind in dict.fromkeys(one.kind for one in active):
        nodes = sorted({node for one in active if one.kind == kind for node in one.nodes})
        add_fault_operation(f"stop-{kind}", {"nodes": nodes, "cut": []})
    add_fault_operation(CRASH_IMAGES.start_operation_name, crash)
    for event in {one.process: one for one in events[:count]}.values():
        if event.type == "invoke":
            events.append(_add_expected_element(end_by_crash(event, len(events), time_ns), history, count))
    return events


def _add_expected_element(ended: Op, history: History, count: int) -> Op:
    """Note what an open dequeue went on to get. Otherwise that element's absence leaves a doubt."""
    if ended.f != "dequeue":
        return ended
    later = (event for event in history.ops[count:] if event.process == ended.process)
    if (completion := next(later, None)) is None or completion.type == "fail":
        return ended
    element = completion.value
    if completion.type == "info":
        element = element.get("received") if isinstance(element, dict) else None
    return ended if element is None else replace(ended, value={"expected": element})


def end_by_crash(invocation: Op, index: int, time_ns: int) -> Op:
    """Return the completion of an operation that was open at the crash."""
    ended = replace(invocation, type="info", error="all nodes crashed", code=ErrorCode.INDETERMINATE)
    return replace(ended, index=index, time=time_ns)


def checks_timeouts(test: Test) -> bool:
    """Return whether the workload's verdict depends on times, which an image does not preserve."""
    needs_true_clocks = test.workload.needs_true_clocks
    return needs_true_clocks or bool(test.workload.long_fault_seconds(test.system, test.options))


def explain_unjudged_reads(test: Test, history: History, time_ns: int) -> str:
    """Return why only an exit shows a bug after a crash at this time, or "" if any failure does."""
    if checks_timeouts(test):
        return f"{test.workload.name} checks timeouts, and an image starts long after its crash"
    if not all(_is_one_step(test, work.name) for work in list_interrupted_maintenance(history, time_ns)):
        return "the crash interrupts a maintenance operation, which the operator would have to finish"
    return ""


def _is_one_step(test: Test, operation: str) -> bool:
    """Return whether a maintenance operation is known to leave no further step to the operator."""
    system = test.system
    return isinstance(system, DescribedSystem) and len(system.description.maintenance.get(operation, ())) == 1


def list_interrupted_maintenance(history: History, time_ns: int) -> list[Maintenance]:
    """Return the maintenance operations that may have been under way at this time."""
    operations, found = list_fault_operations(history), []
    for number, start in enumerate(operations):
        if start.is_start and start.kind.operator_action and start.begun.time <= time_ns:
            end, fields = start.completed, start.record.raw if start.record.is_readable else {}
            if fields.get("background"):
                stops = (stop for stop in operations[number:] if stop.is_stop and stop.ends(start.fault))
                end = next((stop.completed for stop in stops), None)
            if (end.time if end else math.inf) > time_ns:
                nodes = (*fields.get("nodes", ()), *fields.get("refused", ()))
                found.append(Maintenance(start.record.subject, nodes, was_interrupted=True))
    return found


def list_first_reads(test: Test, events: Sequence[Op]) -> list[Operation]:
    """Return reads of the keys that the workload is about to overwrite.

    If it has final operations, it may have any kind of key, so only its own reads are repeated.
    """
    if test.workload.final_generator(test) is not None:
        events = [event for event in events if event.f in ("read", "txn")]
    return _list_reads(test, events)[:_ACTIVE_KEYS]


def list_reads_of_earlier_keys(test: Test, events: Sequence[Op]) -> list[Operation]:
    """Return reads of the latest keys and of some older ones, for a workload without final reads.

    Only older keys depend on snapshots. The workload's probe shows whether a read is a transaction.
    """
    if test.workload.final_generator(test) is not None:
        return []
    return _list_reads(test, events)


def _list_reads(test: Test, events: Sequence[Op]) -> list[Operation]:
    probe, keys = test.workload.make_probe_operation(), dict[Any, None]()
    can_read = probe.key is not None and probe.value is None
    for event in reversed(events):
        if event.type == "invoke":
            is_plain = event.value is None if event.f == "read" else can_read and event.f in ("write", "cas")
            if probe.f == "read" and is_plain:
                keys[event.key] = None
            elif event.f == probe.f == "txn" and event.key is None and _is_transaction(event.value):
                keys |= dict.fromkeys(key for _, key, _ in event.value)
    older = [*keys][_LATEST_KEYS:]
    chosen = [*keys][:_LATEST_KEYS] + older[:: -1 - len(older) // _OLDER_KEYS]
    if probe.f == "txn":
        return [Operation("txn", [["r", key, None]]) for key in chosen]
    return [Operation("read", key=key) for key in chosen]


def consists_of_probes(test: Test, events: Sequence[Op]) -> bool:
    """Return whether the probe is all that the clients do. An unrecorded one could then hide the evidence."""
    probe = test.workload.make_probe_operation()
    calls = ((one.f, one.key, one.value) for one in events if one.type == "invoke")
    return {call == (probe.f, probe.key, probe.value) for call in calls} == {True}


def _is_transaction(value: object) -> bool:
    return isinstance(value, list) and all(
        isinstance(step, list) and len(step) == 3 and step[0] in ("r", "w", "append") for step in value
    )
