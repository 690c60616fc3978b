"""Names the faults that a replay must fire, and finds those that it has missed.

A name has the fault's kind and its subject, such as the request that it waits for. It has no victims, because
those may change from run to run. One fault of each name must fire.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from splitbrain.harness.faults.kinds import PartitionRecord, decode_record
from splitbrain.harness.faults.timeline import Fault

MISSED_FAULT = "missed-fault"
"""The kind of the evidence that a fault of a replay never fired."""

_REPLAYED = "replayed "
"""The prefix of such a name in `Package.asked`."""


def name_fault(kind: str, value: Any, moment: str = "") -> str:
    """Return a name such as "kill", or "request (reset at GET from api to db)"."""
    subject = ", ".join(filter(None, (decode_record(kind, value).subject, moment and f"at {moment}")))
    return f"{kind} ({subject})" if subject else kind


def require_fault(name: str, steps: Iterable[str] = ()) -> frozenset[str]:
    """Return the entry of `Package.asked` for a fault. `steps` has the labels of a script's steps for it."""
    return frozenset({_REPLAYED + name, *steps})


def get_replayed_name(entry: frozenset[str]) -> str | None:
    """Return the fault's name, if the entry is from `require_fault`."""
    return next((one.removeprefix(_REPLAYED) for one in entry if one.startswith(_REPLAYED)), None)


def list_missed_faults(
    asked: Iterable[frozenset[str]], injected: Sequence[Fault], *, needs_traffic: bool = True
) -> list[str]:
    """Return the names that no fault has fired for. With `needs_traffic`, a partition must drop a packet."""
    required = {name: entry for entry in asked if (name := get_replayed_name(entry))}
    if not required:
        return []
    fired = {name for fault in injected for name in _list_fired_names(fault, needs_traffic)}
    return [name for name, entry in required.items() if fired.isdisjoint(entry)]


def _list_fired_names(fault: Fault, needs_traffic: bool) -> Iterator[str]:
    record = fault.record
    is_idle = needs_traffic and isinstance(record, PartitionRecord) and record.dropped == 0
    if fault.start is None or is_idle or not record.has_acted:
        return
    order = fault.start.begun.value
    if isinstance(order, str):  # the label of a script's step
        if record.missed:
            return
        yield order
    # The completion has the defaults that a written order may leave out.
    yield from (_REPLAYED + name_fault(fault.kind, value) for value in (order, fault.value))
