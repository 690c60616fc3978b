"""The built-in kinds of fault by name. Register a new kind here."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.clock import CLOCK
from splitbrain.harness.faults.kinds.disks import (
    BROKEN_DISK,
    CRASH_POINT,
    DISK,
)
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.kinds.limits import DESCRIPTORS, MEMORY, PROCESSOR
from splitbrain.harness.faults.kinds.links import NETWORK, PARTITION, NetworkRecord
from splitbrain.harness.faults.kinds.operators import MAINTENANCE, MEMBERSHIP, UPGRADE
from splitbrain.harness.faults.kinds.processes import KILL, PAUSE, POWER, SILENT_KILL
from splitbrain.harness.faults.kinds.readdress import READDRESS
from splitbrain.harness.faults.kinds.record import FaultRecord, list_fields
from splitbrain.harness.faults.kinds.terminate import TERMINATE
from splitbrain.harness.faults.kinds.traps import (
    GOROUTINE,
    REQUEST,
    SYSCALL,
    SYSCALL_ERROR,
)

STARTUP_KINDS = (PARTITION, NETWORK, PAUSE, CRASH_POINT, POWER, KILL)
"""The kinds that can hit before the cluster has formed, in the order in which they are healed."""

KINDS: Mapping[str, FaultKind] = {
    **{
        kind.name: kind
        for kind in (
            *(PARTITION, NETWORK, CLOCK, DISK, POWER, CRASH_POINT, KILL, PAUSE),
            *(PROCESSOR, MEMORY, DESCRIPTORS, MEMBERSHIP, MAINTENANCE, UPGRADE, SYSCALL, SYSCALL_ERROR),
            *(GOROUTINE, REQUEST, TERMINATE, READDRESS, SILENT_KILL),
        )
    },
    CRASH_IMAGES.name: CRASH_IMAGES,
    "broken-disk": BROKEN_DISK,
}
"""Every built-in kind, by the name that `--nemesis` takes."""


def get_fault_kind(name: str, value: Any = None) -> FaultKind:
    """Return the `FaultKind` for a name such as "partition".

    An unknown fault is assumed to disturb links, restart nodes and lose unsynced writes. Some kinds share a
    name in the history, such as slow and broken disks. To tell them apart, pass the `value` with which the
    start completed.
    """
    kind = KINDS.get(name)
    if kind is None:
        return FaultKind(name, degrades_links=True, restarts="while it lasts", loses_unsynced=True)
    return kind if value is None else kind.refine(kind.record_type.decode(value))


def decode_record(name: str, value: Any) -> FaultRecord:
    """Return the typed value of a completion of the fault `name`.

    The value of an unknown fault gets the type that has most of its fields.
    """
    if name in KINDS:
        return KINDS[name].record_type.decode(value)
    stored = value if isinstance(value, Mapping) else {}
    types: list[type[FaultRecord]] = [FaultRecord, *(kind.record_type for kind in KINDS.values())]
    best = max(types, key=lambda one: sum(field.encode_name in stored for field in list_fields(one)))
    return NetworkRecord.decode(value) if "links" in stored else best.decode(value)
