"""The kinds of fault. Each has a `FaultKind`, and a `FaultRecord` as the typed value of its faults.

Checkers, hunts, reports and the scheduler ask these. Only code that injects or plans a certain kind compares
a fault's name, and none reads a field of a stored value. A kind that is not listed here (a user's own
nemesis, or one in a foreign history) may have done anything.

A simple kind acts on whole nodes. To add one, write a module like `terminate.py`, and name it in
`catalogue.py`. Any other kind also needs its own nemesis, in `nemesis.catalogue`.

Checkers load this package, so it imports the worlds and asyncio only where it uses them.
"""

from splitbrain.harness.faults.kinds.base import FaultId, FaultKind
from splitbrain.harness.faults.kinds.catalogue import (
    KINDS,
    STARTUP_KINDS,
    decode_record,
    get_fault_kind,
)
from splitbrain.harness.faults.kinds.clock import CLOCK, ClockRecord
from splitbrain.harness.faults.kinds.disks import CRASH_POINT, DISK, STALLED_DISK, CrashPointRecord
from splitbrain.harness.faults.kinds.links import NETWORK, PARTITION, NetworkRecord, PartitionRecord
from splitbrain.harness.faults.kinds.operators import MAINTENANCE, MEMBERSHIP, UPGRADE, ActionRecord
from splitbrain.harness.faults.kinds.processes import KILL, PAUSE, POWER
from splitbrain.harness.faults.kinds.record import FaultRecord
from splitbrain.harness.faults.kinds.traps import (
    GOROUTINE,
    REQUEST,
    SYSCALL,
    SYSCALL_ERROR,
    RequestRecord,
    TrapRecord,
)

__all__ = (
    "CLOCK",
    "CRASH_POINT",
    "DISK",
    "GOROUTINE",
    "KILL",
    "KINDS",
    "MAINTENANCE",
    "MEMBERSHIP",
    "NETWORK",
    "PARTITION",
    "PAUSE",
    "POWER",
    "REQUEST",
    "STALLED_DISK",
    "STARTUP_KINDS",
    "SYSCALL",
    "SYSCALL_ERROR",
    "UPGRADE",
    "ActionRecord",
    "ClockRecord",
    "CrashPointRecord",
    "FaultId",
    "FaultKind",
    "FaultRecord",
    "NetworkRecord",
    "PartitionRecord",
    "RequestRecord",
    "TrapRecord",
    "decode_record",
    "get_fault_kind",
)
