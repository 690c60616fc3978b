"""Fault scripts: a few faults that repeat on a real cluster, while the workload generates its operations.

A real run cannot be replayed by the clock, because its nodes elect other leaders and work at another pace. A
script therefore times each step from the end of the step before it, and may wait for an event. Its node names
are placeholders: a step that names a `leader` or a `logger` gives that name to the node which has the role,
and the name stays with that node in later steps.

Users may edit a script, which is the field `script` of a scenario's file. `ScriptStep` has the fields of a
step, whose `f` and `value` are those of history.jsonl:

    "script": {"symptom": "stale-read", "steps": [
      {"after": 1, "f": "start-partition", "value": {"cut": [["n1", "n2"], ["n2", "n1"]]}, "leader": "n1"},
      {"after": 3, "f": "stop-partition"}
    ]}

After an edit, the counts `runs` and `failures` are outdated, and should be deleted. Two faults of one kind
overlap if their steps have different values of `key`. A line in a log is awaited for 10 s, and a fault that
is active at the time limit lasts until the final heal.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Protocol

import msgspec

from splitbrain.harness.faults.kinds import FaultId, FaultRecord, decode_record, get_fault_kind
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.requests import RequestPlace
from splitbrain.nemesis.values import describe_explicit_value, list_victims

Seconds = Annotated[float, msgspec.Meta(ge=0)]
Count = Annotated[int, msgspec.Meta(ge=0)]

ELECTION, LOG = "election", "log:"
"""The moment of an election, and the prefix of the moment of a line in a log."""


class ScriptStep(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One step of a fault script: a nemesis operation, and when to perform it.

    `f` is the operation's name, such as "start-kill", and `value` names the nodes or links to hit.
    """

    after: Seconds
    """The time since the end of the previous step. The first step follows the last one."""
    f: str
    value: Any = None
    leader: str | None = None
    """The name that stands for the current leader."""
    moment: str = ""
    """The event that the step waits for when its time has come: "election" or "log:TEXT"."""
    logger: str | None = None
    """The name that stands for the node which has logged the line."""
    delay: Seconds = 0.0
    """The time from the moment to the fault."""
    jitter: Seconds = 0.0
    """The longest random addition to `delay`."""
    key: int | str | None = None
    """The fault's identity among those of its kind. A stop without a key heals them all."""
    overlaps: bool = False
    """Whether `after` counts from the beginning of the previous step, which may then still be under way."""

    @property
    def fault(self) -> FaultId:
        """The fault that the step starts or stops."""
        return FaultId(parse_fault_name(self.f), self.key)

    @property
    def record(self) -> FaultRecord:
        """`value` as the typed value of the fault's kind."""
        return decode_record(self.fault.kind, self.value)

    def ends(self, fault: FaultId) -> bool:
        """Return whether the step heals an active fault, or takes its place."""
        if not is_fault_start(self.f):
            return self.fault.heals(fault)
        return self.fault == fault or (
            self.fault.kind == fault.kind and get_fault_kind(fault.kind).is_exclusive
        )

    def get_non_default_fields(self) -> dict[str, Any]:
        """Return the fields that differ from their defaults."""
        fields = ((field, getattr(self, field.name)) for field in msgspec.structs.fields(self))
        return {field.name: value for field, value in fields if value != field.default}

    @property
    def victims(self) -> list[str]:
        return list_victims(self.value)

    def list_added_victims(self, already_hit: Collection[str]) -> list[str]:
        """Return the victims that the step adds to an active fault of its kind, or all if it adds none."""
        return [name for name in self.victims if name not in already_hit] or self.victims


class FaultScript(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A sequence of faults that repeats until the scenario's time limit.

    A scenario with such a script has no recorded client operations: its workload generates them.
    """

    symptom: str
    """The key of the failure that the script causes, or its name in an earlier release."""
    steps: list[ScriptStep] = []
    runs: Count = 0
    """How often the script was run while it was shrunk."""
    failures: Count = 0
    """How many of those runs had the symptom."""
    background: list[ScriptStep] = []
    """The steps that run once, before `steps`. They start faults that last for the whole run."""

    @property
    def all_steps(self) -> list[ScriptStep]:
        return [*self.background, *self.steps]

    @property
    def steps_by_label(self) -> dict[str, ScriptStep]:
        """All steps in their order, by the names that histories and error messages give them."""
        lists = (("background step", self.background), ("step", self.steps))
        return {f"{name} {number}": step for name, steps in lists for number, step in enumerate(steps, 1)}

    @property
    def faults(self) -> list[ScriptStep]:
        """The steps that start a fault."""
        return [step for step in self.all_steps if is_fault_start(step.f)]


@dataclass(frozen=True, slots=True)
class RecordedStep:
    """A fault script step extracted from a run's history, and the time in seconds at which it took effect."""

    at: float
    step: ScriptStep


class _KeyedOperation(Protocol):
    @property
    def f(self) -> str: ...

    @property
    def key(self) -> int | str | None: ...


def find_kinds_with_several_faults(operations: Iterable[_KeyedOperation]) -> set[str]:
    """Return the kinds whose starts have different keys. A text need not show the keys of the others."""
    faults = {FaultId(parse_fault_name(one.f), one.key) for one in operations if is_fault_start(one.f)}
    return {kind for kind, count in Counter(fault.kind for fault in faults).items() if count > 1}


def round_seconds(seconds: float) -> float:
    """Round a time to two significant digits, and to whole milliseconds."""
    return round(float(f"{max(seconds, 0.0):.2g}"), 3)


def rename_nodes(value: Any, names: Mapping[str, str]) -> Any:
    """Return a copy of a fault's value with its nodes renamed. `names` maps old names to new ones."""
    if isinstance(value, str):
        return names.get(value, value)
    if isinstance(value, Mapping):
        if isinstance(place := value.get("place"), str):
            request, *ends = RequestPlace.parse(place)
            value = {**value, "place": str(RequestPlace(request, *rename_nodes(ends, names)))}
        return {rename_nodes(key, names): rename_nodes(item, names) for key, item in value.items()}
    return [rename_nodes(item, names) for item in value] if isinstance(value, list | tuple) else value


def find_step_field_errors(step: ScriptStep, nodes: Collection[str]) -> Iterator[str]:
    """Yield an error message for each invalid field, or invalid combination of fields, of a script's step.

    Examples are a `leader` that is not in `nodes`, an unknown `moment`, and a `delay` without a `moment`.
    """
    for name in (step.leader, step.logger):
        if name is not None and name not in nodes:
            yield f"there is no node {name}"
    waits_for_line = step.moment.startswith(LOG) and step.moment != LOG
    if step.moment not in ("", ELECTION) and not waits_for_line:
        yield f"no trigger {step.moment!r}; there are {ELECTION} and {LOG}TEXT"
    if step.logger is not None and not waits_for_line:
        yield f"a logger needs the trigger {LOG}TEXT"
    if (step.delay or step.jitter) and not step.moment:
        yield "delay and jitter need a trigger; use `after`"
    if not is_fault_start(step.f) and (step.moment or step.leader or step.value is not None):
        yield "a stop has no value, leader or trigger"
    if is_fault_start(step.f) and not isinstance(step.value, Mapping):
        yield describe_explicit_value(step.f)


def find_schedule_errors(script: FaultScript, time_limit: float) -> Iterator[str]:
    """Yield an error message for each fault that would never start, or that would end the background."""
    at, lasting = 0.0, set[FaultId]()
    for position, (label, step) in enumerate(script.steps_by_label.items()):
        at, kind = at + step.after + step.delay, step.fault.kind
        if is_fault_start(step.f) and at >= time_limit:
            yield f"{label}, {step.f}: it is due at {at:g} s; raise `time_limit`, or shorten the waits"
        if any(map(step.ends, lasting)):
            yield f"{label}, {step.f}: it would end the background's {kind} fault; move that into `steps`"
        if position < len(script.background):
            lasting.add(step.fault)
