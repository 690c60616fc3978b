"""Turns a fault script (`harness.scenarios.fault_script`) into a track, and binds its names to nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.assembly import build_test
from splitbrain.harness.campaigns.shrinking.steps import get_script
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.operations import AWAIT_MOMENT, CHECK_OFFSETS, is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan import Place, PlannedFault, Trigger
from splitbrain.harness.faults.replayed import name_fault, require_fault
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.generator.core import fill_in_process_and_time
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.scenarios.fault_script import ELECTION, LOG, ScriptStep, rename_nodes
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.systems import try_fetch_leader
from splitbrain.harness.test import Environment, Nemesis, Test
from splitbrain.nemesis import targets
from splitbrain.nemesis.aiming import AimedFault, PlanNemesis
from splitbrain.nemesis.offers import LEADER
from splitbrain.nemesis.sequences import SUCCESSOR
from splitbrain.nemesis.tracks import Track, schedule_tracks

LINE_TIMEOUT_SECONDS = 10.0
"""How long a step waits for its line in the logs. Then it is done anyway, and the history records that."""
_LOOKUP_SECONDS = 0.25
"""How long a fault that spares the leader waits to learn which node that is."""
_READING_INTERVAL_NS = nanoseconds(1.0)
_READING_MARGIN_NS = nanoseconds(0.25)
"""Clocks are not read this soon before a step, because the reading could delay it."""


def build_script_test(scenario: Scenario) -> Test:
    """Build a `Test` that injects the scenario's fault script in a loop, while the workload runs as usual.

    Raises `registry.UnknownName`, or NemesisError if the world cannot inject one of the faults.
    """
    record = scenario.build_test_record(scenario.world)
    test, script = build_test(record), get_script(scenario)
    scenario.require_known_faults(test)
    capabilities = scenario.create_world(scenario.world).capabilities.union(record.besides)
    reads_clocks = CHECK_OFFSETS in test.nemesis.nemesis.fs and "clock reading" in capabilities
    steps = script.steps_by_label
    nemesis = ScriptedNemesis(test.nemesis.nemesis, steps)
    aimed = {
        label: AimedFault(PlannedFault(step.fault.kind, trigger=_build_trigger(step)), nemesis, label)
        for label, step in steps.items()
        if is_fault_start(step.f)
    }
    source = ScriptSchedule(
        tuple(steps.items()),
        nanoseconds(scenario.time_limit),
        len(script.background),
        reading_due_ns=_READING_INTERVAL_NS if reads_clocks else None,
    )
    track = Track(source, find_watch=lambda start: aimed[start.value].find_watch(start), may_overlap=True)
    package = replace(
        test.nemesis,
        nemesis=PlanNemesis(nemesis, aimed, get_label=lambda operation: operation.value),
        generator=schedule_tracks([track]) if steps else None,
        safety_only=scenario.safety_only,
        core=None,
        asked=list_required_faults(scenario),
        series=(),  # the script has the faults that its run has added
    )
    return replace(test, nemesis=package, expected_symptom=script.symptom)


def list_required_faults(scenario: Scenario) -> tuple[frozenset[str], ...]:
    labels: dict[str, list[str]] = {}
    for label, step in get_script(scenario).steps_by_label.items():
        if is_fault_start(step.f):
            labels.setdefault(name_fault(step.fault.kind, step.value, step.moment), []).append(label)
    return tuple(require_fault(name, some) for name, some in labels.items() if name not in scenario.optional)


def _build_trigger(step: ScriptStep) -> Trigger:
    if step.moment.startswith(LOG):
        line = Place("log", step.moment.removeprefix(LOG))
        return Trigger(at=line, seen_on=("all",), timeout=LINE_TIMEOUT_SECONDS)
    return Trigger(at=Place("election") if step.moment == ELECTION else None)


class ScriptSchedule(msgspec.Struct, frozen=True):
    """The source of a script's track: it emits the steps over and over, each timed from the previous one.

    The value of a start is its step's label, such as "step 2".
    """

    steps: tuple[tuple[str, ScriptStep], ...]
    end_ns: int
    """No round begins after this time. The run itself is longer if faults have waited for elections."""
    loop_start: int = 0
    """The position at which a round begins. The steps before it run only once."""
    position: int = 0
    previous: tuple[str, Hashable] | None = None
    """The function and the key of the previous step."""
    previous_times_ns: tuple[int, ...] = (0, 0)
    """The times of its invocation and its completion, as far as they have happened."""
    unfinished: frozenset[tuple[str, Hashable]] = frozenset()
    """The operations that are under way."""
    reading_due_ns: int | None = None
    """When the skewed clocks are next to be measured, or None if they never are."""

    def op(self, context: Context) -> Step:
        if (CHECK_OFFSETS, None) in self.unfinished:
            return PENDING
        if self.position == len(self.steps):
            return self._emit_reading(context, self.end_ns)
        label, step = self.steps[self.position]
        since = self.previous_times_ns[0 if step.overlaps else 1 :]
        if not since or (step.f, step.key) in self.unfinished:
            return PENDING
        due = since[0] + nanoseconds(step.after)
        if (reading := self._emit_reading(context, min(due, self.end_ns))) is not None:
            return reading
        if self.position == self.loop_start and due >= self.end_ns:
            return None
        start = Operation(step.f, label if is_fault_start(step.f) else None, step.key, time=due)
        operation = fill_in_process_and_time(start, context)
        position = self.position + 1 if self.position + 1 < len(self.steps) else self.loop_start
        rest = msgspec.structs.replace(
            self, position=position, previous=(step.f, step.key), previous_times_ns=()
        )
        return (operation, rest) if isinstance(operation, Operation) else PENDING

    def _emit_reading(self, context: Context, idle_until_ns: int) -> Step:
        if self.reading_due_ns is None:
            return None
        at = max(self.reading_due_ns, context.time)
        if at + _READING_MARGIN_NS > idle_until_ns:
            return None
        operation = fill_in_process_and_time(Operation(CHECK_OFFSETS, time=at), context)
        return (operation, self) if isinstance(operation, Operation) else PENDING

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS or event.f == AWAIT_MOMENT:
            return self
        schedule = msgspec.structs.replace(self, unfinished=self.unfinished ^ {(event.f, event.fault_id)})
        if event.f == CHECK_OFFSETS:
            return msgspec.structs.replace(schedule, reading_due_ns=event.time + _READING_INTERVAL_NS)
        if (event.f, event.fault_id) == self.previous:
            return msgspec.structs.replace(schedule, previous_times_ns=(*self.previous_times_ns, event.time))
        return schedule


class ScriptedNemesis:
    """A nemesis that performs the steps of a fault script through another nemesis.

    It replaces the script's node names, which are placeholders, by the nodes that they currently stand for.
    """

    def __init__(self, nemesis: Nemesis, steps: Mapping[str, ScriptStep]) -> None:
        self.fs = nemesis.fs
        self._nemesis = nemesis
        self._steps = steps
        self._nodes: dict[str, str] = {}
        """The node that each name stands for. It is always a permutation."""
        self._victims: dict[FaultId, list[str]] = {}
        """The names that each active fault has hit."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.value is None:
            stop = FaultId(parse_fault_name(operation.f), operation.key)
            self._victims = {fault: names for fault, names in self._victims.items() if not stop.heals(fault)}
            return await self._nemesis.invoke(environment, operation)
        self._nodes = self._nodes or {node: node for node in environment.cluster.nodes}
        step = self._steps[operation.value]
        if environment.one is not None and step.logger is not None:
            self._bind_placeholder_to_node(step.logger, environment.one)
        return await self._start_fault(replace(environment, one=None), step)

    async def _start_fault(self, environment: Environment, step: ScriptStep) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        began = loop.time()
        if step.delay or step.jitter:
            await asyncio.sleep(step.delay + environment.random.uniform(0.0, step.jitter))
        note = await self._bind_placeholder_to_leader(environment, step) if step.leader else {}
        self._victims[step.fault] = step.victims
        waited = loop.time() - began
        value = rename_nodes(step.value, self._nodes)
        completion = {**await self._nemesis.invoke(environment, Operation(step.f, value, step.key)), **note}
        if "waited" in completion:  # the time of a long operation's effect
            completion["waited"] = round(waited + completion["waited"], 9)
        return completion

    async def _bind_placeholder_to_leader(self, environment: Environment, step: ScriptStep) -> dict[str, Any]:
        """Make the placeholder node name `step.leader` stand for the node that is the leader now.

        Return extra fields for the fault's completion event, which may be none.
        """
        assert step.leader is not None
        home = environment.options.restrict_to_datacenter_of(step.leader)
        if step.list_added_victims(self._victims.get(step.fault, ())) == [step.leader]:
            node, note = await targets.choose_leader(replace(environment, where=home))
            self._bind_placeholder_to_node(step.leader, node)
            return {"target": LEADER if len(step.victims) == 1 else SUCCESSOR, **note}
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOOKUP_SECONDS):
                leader = await try_fetch_leader(environment.system, environment.cluster, home)
                if leader in environment.cluster.nodes and environment.cluster.is_process_running(leader):
                    self._bind_placeholder_to_node(step.leader, leader)
        return {}

    def _bind_placeholder_to_node(self, name: str, node: str) -> None:
        former = next(other for other, named in self._nodes.items() if named == node)
        self._nodes[former], self._nodes[name] = self._nodes[name], node
