"""The nemesis's operations in a history, each with its kind, its identity and its typed value."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from weakref import WeakKeyDictionary

from splitbrain.harness.faults.kinds import FaultId, FaultKind, FaultRecord, decode_record, get_fault_kind
from splitbrain.harness.history import COMPARE, History, Op

CHECK_OFFSETS = "check-offsets"
"""The function that reads clocks which have been off."""
AWAIT_MOMENT = "await-moment"
"""The function that watches the nodes' logs for the line that a fault waits for."""
COLLECT_ASSERTIONS = "collect-assertions"
"""The function that reads the assertions which the nodes have made."""
CONTROL = "control"
"""The function that records how a fresh cluster served the same load without faults."""
SCRIPT = "script"
"""The name of a scripted test's nemesis."""
SCRIPT_CALL = "script-call"
"""The function of a scripted test's own request to a node."""
SCRIPT_END = "script-end"
"""The function that records whether a scripted test's own assertions held."""
OBSERVATIONS = frozenset(
    {CHECK_OFFSETS, AWAIT_MOMENT, COMPARE, COLLECT_ASSERTIONS, CONTROL, SCRIPT_CALL, SCRIPT_END}
)
"""Functions of the nemesis that are no faults."""


def is_fault_operation(f: str) -> bool:
    """Return whether the operation name `f` starts or stops a fault, as "start-kill" and "stop-kill" do."""
    return f.startswith(("start-", "stop-"))


def is_fault_start(f: str) -> bool:
    """Return whether the operation name `f` starts a fault, as "start-kill" does."""
    return f.startswith("start-")


def parse_fault_name(f: str) -> str:
    """Return the fault's name in an operation name: "kill" for "start-kill" or "stop-kill". Other names are
    returned unchanged."""
    return f.partition("-")[2] if is_fault_operation(f) else f


@dataclass(frozen=True, slots=True, eq=False)
class FaultOperation:
    """A start or a stop of a fault, or a foreign nemesis's operation such as Jepsen's `kill`."""

    begun: Op
    completed: Op | None
    fault: FaultId
    kind: FaultKind
    """For a start, the variant that it has injected."""
    record: FaultRecord
    """The value of the completion."""

    @staticmethod
    def decode(begun: Op, completed: Op | None) -> FaultOperation:
        name = parse_fault_name(begun.f)
        kind, record = get_fault_kind(name), decode_record(name, completed and completed.value)
        kind = kind.refine(record) if is_fault_start(begun.f) else kind
        return FaultOperation(begun, completed, FaultId(name, begun.fault_id), kind, record)

    @property
    def names_members(self) -> bool:
        """Whether its record has the cluster's members. A user's fault may have such a field too."""
        return self.record.members is not None and self.kind.changes_members

    @property
    def is_start(self) -> bool:
        return is_fault_start(self.begun.f)

    @property
    def is_stop(self) -> bool:
        return is_fault_operation(self.begun.f) and not self.is_start

    @property
    def has_succeeded(self) -> bool:
        return self.completed is not None and self.completed.error is None

    @property
    def effect_ns(self) -> int:
        """When the operation took effect: at its completion, or earlier if it is long and says so."""
        if self.record.waited is not None:
            return self.begun.time + round(self.record.waited * 1e9)
        return (self.completed or self.begun).time

    def ends(self, fault: FaultId) -> bool:
        """Return whether this is a stop that heals the active `fault`, or a start that takes its place."""
        return self.fault == fault if self.is_start else self.is_stop and self.fault.heals(fault)


_DECODED: WeakKeyDictionary[History, Sequence[FaultOperation]] = WeakKeyDictionary()


def list_nemesis_operations(history: History) -> Sequence[FaultOperation]:
    """Return all operations but the `OBSERVATIONS`, in the order of their invocations. They may overlap."""
    if history not in _DECODED:
        pairs = (pair for pair in history.nemesis if pair[0].f not in OBSERVATIONS)
        _DECODED[history] = tuple(FaultOperation.decode(*pair) for pair in pairs)
    return _DECODED[history]


def list_fault_operations(history: History) -> list[FaultOperation]:
    """Return the starts and stops of faults, in the order of their invocations."""
    return [one for one in list_nemesis_operations(history) if is_fault_operation(one.begun.f)]


def list_leader_answers(history: History) -> list[tuple[float, str | None]]:
    """Return when, in seconds, the system named which leader to a scripted test's `leader()`."""
    ends = (end.value for begun, end in history.nemesis if begun.f == SCRIPT_END and end)
    changes = (change for value in ends for change in decode_record("", value).list_leader_changes())
    return [(at_ns / 1e9, node) for at_ns, node in changes]


def find_first_start(history: History, is_wanted: Callable[[FaultKind], bool]) -> Op | None:
    """Return the invocation of the first fault of a wanted kind, whether or not it has completed."""
    starts = (one for one in list_nemesis_operations(history) if one.is_start)
    return next((one.begun for one in starts if is_wanted(one.kind)), None)
