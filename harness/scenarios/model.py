"""Scenarios: readable, editable descriptions that determine a simulated run.

A seeded run draws its operations, faults and departures at random, and is recorded as a scenario. A
*departure* is an injected deviation, such as a dropped packet or a slow fsync. Running the scenario repeats
all three without drawing them. The remaining randomness comes from the scenario's `entropy`: the agents' own
random choices, link latencies, and which unsynced bytes survive a power cut.

The file is JSON. Times are seconds since the first operation, with nanosecond precision.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Annotated, Any, Self, TypeVar

import msgspec

from splitbrain.harness.assembly import (
    build_test,
    create_configured_world,
    new_test_record,
    probe_world_capabilities,
)
from splitbrain.harness.faults.kinds import (
    KILL,
    KINDS,
    ActionRecord,
    RequestRecord,
    decode_record,
    get_fault_kind,
)
from splitbrain.harness.faults.kinds.operators import ADD, RESIZES
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.replayed import name_fault, require_fault
from splitbrain.harness.faults.requests import CLIENT, RequestPlace
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.generator.core import identify_fault
from splitbrain.harness.records import formats
from splitbrain.harness.records.spec import BaseSpec, Spec, generate_node_names
from splitbrain.harness.scenarios.fault_script import (
    FaultScript,
    ScriptStep,
)
from splitbrain.harness.scenarios.names import make_file_stem
from splitbrain.harness.scenarios.recorded_faults import RecordedNemesis, add_wait, schedule_recorded_faults
from splitbrain.harness.scenarios.script import Invocation, ScriptedGenerator
from splitbrain.harness.store import TestRecord
from splitbrain.harness.store.signatures import LACKS_EVIDENCE_LABEL
from splitbrain.harness.store.upgrade import silent_kills
from splitbrain.harness.systems.lookups import LeaderLookup
from splitbrain.harness.test import Script, Test
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.sim.departures import IoFault, Kind

MILLISECOND_NS = 1_000_000


class BrokenScenario(Exception):
    """An invalid scenario file. The message names the file and the error."""


class Fault(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A nemesis operation in a scenario, stored as `[at, f, value, key, wait]`. The last two are optional.

    `at` is the time in seconds, and `f` is the operation's name, such as "start-kill". `value` names the
    exact nodes or links to hit, in the format that `splitbrain.nemesis` describes.
    """

    at: Annotated[float, msgspec.Meta(ge=0)]
    f: str
    value: Any = None
    key: int | str | None = None
    """The fault's identity among those of its kind. A stop without a key heals them all."""
    wait: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    """For a start that overlapped other operations, the seconds from `at` to its effect."""

    def to_list(self) -> list[Any]:
        """Return the stored form, without the optional fields that have their defaults."""
        optional = [self.key, self.wait] if self.wait else [] if self.key is None else [self.key]
        return [self.at, self.f, self.value, *optional]

    @property
    def kind(self) -> str:
        """The name of the nemesis package that handles this fault."""
        return parse_fault_name(self.f)


_Step = TypeVar("_Step", Fault, ScriptStep)


class PacketOrDiskFault(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A small fault that the simulator injects into one event, such as dropping a packet or delaying a disk
    sync.

    It is stored as `[place, number, kind, delay_ms]`. For example, the place "n1>n2 datagram" and the number
    3 mean the third datagram from n1 to n2.
    """

    place: str
    number: Annotated[int, msgspec.Meta(ge=1)]
    kind: Kind
    delay_ms: Annotated[float, msgspec.Meta(ge=0)] = 0.0


class Scenario(BaseSpec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The operations, faults and parameters of one run.

    Only the simulator repeats it exactly. A regression test builds a scenario and simulates it:

        scenario = Scenario(
            workload="register",
            time_limit=2.0,
            operations=[Invocation(0.1, 0, "write", "x", 1), Invocation(1.0, 1, "read", "x")],
            faults=[Fault(0.5, "start-kill", {"nodes": ["n1"]})],
        )
        assert simulate(scenario).failure is None
    """

    version: Annotated[int, msgspec.Meta(ge=1)] = formats.SCENARIO
    failure: str | None = None
    """The outcome of the recorded run, and what detected it (`RunResult.shown`)."""
    key: str | None = None
    """The key of the recorded failure, such as "lost-write". A replay compares this, if it is given."""
    world: str = "sim"
    """The world in which the scenario was recorded. Replay and shrinking use it by default."""
    workload: str
    nodes: int = 5
    """The total number of nodes in all datacenters."""
    names: list[str] = msgspec.field(default_factory=list)
    """The nodes' names, if they are those of a project's services."""
    placement: dict[str, str] = msgspec.field(default_factory=dict)
    """The options with which the world creates the nodes, such as "compose" (`PLACEMENT_FIELDS`)."""
    rate: float = 20.0
    """Operations per second in the final phase, whose operations the scenario does not list."""
    time_limit: float
    entropy: int = 0
    safety_only: bool = False
    final: bool = True
    """Whether the workload's final operations follow."""
    left_out: list[str] = msgspec.field(default_factory=list)
    """The nodes that are killed after the heal, and restarted once the others have recovered without them."""
    recovered: float = 0.0
    """The earliest time at which the recovery may end. Some systems need a period of reads to recover."""
    healed: float = 0.0
    """The earliest time at which the faults are healed. It is capped at `time_limit`."""
    rejoined: float = 0.0
    """The earliest time at which the nodes in `left_out` are restarted."""
    startup: list[Fault] = msgspec.field(default_factory=list)
    """The faults while the cluster forms, timed from the start of its processes (simulator only)."""
    operations: list[Invocation] = msgspec.field(default_factory=list)
    faults: list[Fault] = msgspec.field(default_factory=list)
    own_kinds: list[str] = msgspec.field(default_factory=list)
    """The "module:Class" of each kind of fault that is not built in."""
    optional: list[str] = msgspec.field(default_factory=list)
    """The names of the faults that need not fire, such as those that did not in the recorded run."""
    departures: list[PacketOrDiskFault] = msgspec.field(default_factory=list)
    lookups: list[LeaderLookup] = msgspec.field(default_factory=list)
    script: FaultScript | None = None
    """The faults to repeat while the workload generates operations at `rate`. It replaces all the lists."""

    def __post_init__(self) -> None:
        steps: Sequence[Fault | ScriptStep] = self.script.all_steps if self.script else self.faults
        if silent_kills.are_silent_kills(((step.f, step.value) for step in steps), self.placement):
            self._rename_power_cuts()

    def _rename_power_cuts(self) -> None:
        def rename(steps: Sequence[_Step]) -> list[_Step]:
            return [msgspec.structs.replace(step, f=silent_kills.rename(step.f)) for step in steps]

        script = self.script and msgspec.structs.replace(
            self.script, steps=rename(self.script.steps), background=rename(self.script.background)
        )
        msgspec.structs.force_setattr(self, "script", script)
        msgspec.structs.force_setattr(self, "faults", rename(self.faults))
        msgspec.structs.force_setattr(self, "optional", [*map(silent_kills.rename, self.optional)])

    @property
    def nemesis(self) -> str:
        """The kinds of fault in the scenario, as a value for `--nemesis`."""
        kinds = {fault.kind for fault in self.faults} | ({KILL.name} if self.left_out else set())
        kinds |= {parse_fault_name(step.f) for step in self.script.all_steps} if self.script else set()
        if self.own_kinds and kinds - KINDS.keys():
            return ",".join([*self.own_kinds, *map(self._format_kind, sorted(kinds & KINDS.keys()))])
        return ",".join(map(self._format_kind, sorted(kinds))) or "none"

    def _format_kind(self, kind: str) -> str:
        """Return the kind with the words that make the world set up spare nodes, or links for the client."""
        if get_fault_kind(kind).changes_members and self.is_resizing:
            return f"{kind}:{ADD}"
        steps = (*self.faults, *(self.script.all_steps if self.script else ()))
        for record in (decode_record(kind, one.value) for one in steps if one.f == f"start-{kind}"):
            if record.client_links:
                return f"{kind}:{CLIENT}"
            if isinstance(record, RequestRecord) and RequestPlace.parse(record.place or "").caller == CLIENT:
                return f'{kind}[at="request:* from {CLIENT}"]'
        return kind

    @property
    def is_resizing(self) -> bool:
        """Whether a fault adds or removes a member. Clients then move, and the run has spare nodes."""
        steps: Sequence[Fault | ScriptStep] = self.script.all_steps if self.script else self.faults
        names = {kind.start_operation_name for kind in KINDS.values() if kind.changes_members}
        starts = (step.value for step in steps if step.f in names)
        return any(ActionRecord.decode(value).change in RESIZES for value in starts)

    def require_known_faults(self, test: Test) -> None:
        """Raise NemesisError for a fault that none of `own_kinds` performs. Only their code can tell."""
        known = test.nemesis.nemesis.fs
        used = {fault.f for fault in self.faults}
        if self.script is not None:
            used.update(step.f for step in self.script.all_steps)
        if self.own_kinds and (unknown := used - known):
            names = ", ".join(sorted(known))
            raise NemesisError(f"no fault {min(unknown)[:80]!r}; with `own_kinds`, the scenario has {names}")

    @property
    def node_names(self) -> list[str]:
        return self.names or generate_node_names(self.nodes, self.datacenters)

    @property
    def wall_clock_seconds(self) -> float:
        """The length of the main phase in wall-clock seconds: `time_limit` divided by `speed`."""
        return self.time_limit / self.speed

    def to_builtins(self) -> dict[str, Any]:
        """Return the fields in their stored form."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        for name in ("startup", "faults"):
            fields[name] = msgspec.to_builtins([fault.to_list() for fault in getattr(self, name)])
        return fields

    def describe_size(self) -> str:
        """Describe the scenario's size, as in "3 nodes, 2 operations, 1 fault, 0 departures".

        "Departures" are the simulator's packet and disk faults.
        """
        faults = len(self.startup) + len(self.faults)
        parts = [(self.nodes, "node"), (len(self.operations), "operation"), (faults, "fault")]
        parts.append((len(self.departures), "departure"))
        if self.script is not None:
            parts = [(self.nodes, "node"), (len(self.script.faults), "fault")]
        return ", ".join(f"{count} {what}{'s' * (count != 1)}" for count, what in parts)

    def build_test_record(self, world: str) -> TestRecord:
        """Return the record for a run of this scenario in `world`. Raises `registry.UnknownName`."""
        spec = self._build_spec(world)
        return msgspec.structs.replace(
            new_test_record(spec),
            name=f"{make_file_stem(self.workload)}-scenario",
            adopted=spec.project is not None,
            **(
                {}
                if get_world_traits(world).is_simulated
                else probe_world_capabilities(self.create_world(world), self.nemesis)
            ),
        )

    def create_world(self, world: str) -> World:
        """Return the real world called `world`, configured for this scenario. Raises
        `registry.UnknownName`."""
        return create_configured_world(self._build_spec(world))

    def with_share(self, share: str | None) -> Self:
        """Return the scenario with this `--share`, if there is one."""
        return msgspec.structs.replace(self, placement=self.placement | {"share": share}) if share else self

    def _build_spec(self, world: str) -> Spec:
        return Spec(
            **self.get_base_fields() | (self.placement if world == self.world else {}),
            seed=self.entropy,
            world=world,
            workload=self.workload,
            nemesis=self.nemesis,
            nodes=self.node_names,
            rate=self.rate,
            time_limit=self.time_limit,
        )

    def build_test(self, world: str = "sim") -> Test:
        """Build the test that replays this scenario. Raises `registry.UnknownName` or
        `nemesis.NemesisError`."""
        if self.script is not None:
            raise ValueError(
                "a scenario with a script is run by splitbrain.harness.campaigns.shrinking.script_runs"
            )
        test = build_test(self.build_test_record(world))
        self.require_known_faults(test)
        # An edited file may be out of order, and a generator waits for its first entry.
        operations = tuple(sorted(self.operations, key=attrgetter("at")))
        faults, nemesis = _schedule_faults(self.faults), RecordedNemesis(test.nemesis.nemesis)
        core = Operation(KILL.start_operation_name, {"nodes": self.left_out}) if self.left_out else None
        forming = None
        if self.startup and get_world_traits(world).is_simulated:
            early = msgspec.structs.replace(self, faults=self.startup, left_out=[]).build_test_record(world)
            forming = replace(build_test(early).nemesis, generator=_schedule_faults(self.startup))
        return replace(
            test,
            script=Script(
                ScriptedGenerator(operations),
                schedule_recorded_faults(faults),
                self.final,
                recovered_ns=nanoseconds(self.recovered),
                healed_ns=nanoseconds(min(self.healed, self.time_limit)),
                rejoined_ns=nanoseconds(min(self.rejoined, self.recovered)),
                lookups=sorted(self.lookups, key=attrgetter("at")),
                requires_evidence=self.failure == LACKS_EVIDENCE_LABEL,
            ),
            nemesis=replace(
                test.nemesis,
                nemesis=nemesis,
                core=core,
                safety_only=self.safety_only,
                asked=tuple(map(require_fault, self._list_required_faults())),
                startup=forming,
            ),
        )

    def _list_required_faults(self) -> list[str]:
        return [one for one in name_faults(self.faults) if one not in self.optional]

    def index_packet_and_disk_faults(self) -> dict[tuple[str, int], IoFault]:
        """Return the scenario's packet and disk faults, keyed by (place, event number), for the simulator."""
        return {
            (one.place, one.number): IoFault(one.kind, round(one.delay_ms * MILLISECOND_NS))
            for one in self.departures
        }


def name_faults(faults: Sequence[Fault]) -> list[str]:
    """Return the different names of these faults, as `Scenario.optional` has them."""
    return sorted({name_fault(one.kind, one.value) for one in faults if is_fault_start(one.f)})


def _schedule_faults(faults: Sequence[Fault]) -> list[Operation]:
    ordered = sorted(faults, key=attrgetter("at"))
    return [
        identify_fault(
            Operation(one.f, add_wait(one.value, one.wait), time=nanoseconds(one.at)), one.key, None
        )
        for one in ordered
    ]
