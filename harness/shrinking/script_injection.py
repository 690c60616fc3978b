"""Injects the faults of a script (`harness.scenarios.fault_script`)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from splitbrain.harness.assembly import build_test
from splitbrain.harness.faults.timeline import AWAIT_MOMENT, CHECK_OFFSETS, is_fault_start, parse_fault_name
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.generator.core import fill_in_process_and_time
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.scenarios.fault_script import ScriptStep, rename_nodes
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.shrinking.candidates import get_script
from splitbrain.harness.systems import try_fetch_leader
from splitbrain.harness.test import Environment, Nemesis, Test
from splitbrain.nemesis import targets
from splitbrain.nemesis.moments import ELECTION, LOG, EventTriggeredNemesis
from splitbrain.nemesis.schedule import LEADER
from splitbrain.nemesis.sequences import SUCCESSOR

LINE_TIMEOUT_SECONDS = 10.0
"""How long a step waits for its line in the logs. Then it is done anyway, and the history records that."""
_WATCH_SECONDS = 1.0
"""The length of one `await-moment` operation. The run cannot end while one lasts."""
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
    capabilities = scenario.create_world(scenario.world).capabilities.union(record.besides)
    reads_clocks = CHECK_OFFSETS in test.nemesis.nemesis.fs and "clock reading" in capabilities
    schedule = ScriptSchedule(
        tuple(script.steps_by_label.items()),
        nanoseconds(scenario.time_limit),
        len(script.background),
        reading_due_ns=_READING_INTERVAL_NS if reads_clocks else None,
    )
    package = replace(
        test.nemesis,
        nemesis=ScriptedNemesis(test.nemesis.nemesis, script.steps_by_label),
        generator=schedule if schedule.steps else None,
        safety_only=scenario.safety_only,
        core=None,
        asked=(),
        spare={},
    )
    return replace(test, nemesis=package)


class ScriptSchedule(msgspec.Struct, frozen=True):
    """A generator that emits a fault script's steps as nemesis operations, over and over.

    An operation that starts a fault has a label such as "step 2" as its value. `ScriptedNemesis` uses the
    label to look up the step.
    """

    steps: tuple[tuple[str, ScriptStep], ...]
    end_ns: int
    """No round begins after this time. The run itself is longer if faults have waited for elections."""
    loop_start: int = 0
    """The position at which a round begins. The steps before it run only once."""
    position: int = 0
    since_ns: int = 0
    """When the previous step ended."""
    events_left: int = 0
    """How many events of the current operation are still to come: its invocation and its completion."""
    has_moment_come: bool = False
    reading_due_ns: int | None = None
    """When the skewed clocks are next to be measured, or None if they never are."""

    def op(self, context: Context) -> Step:
        if self.events_left:
            return PENDING
        if self.position == len(self.steps):
            return self._emit_reading(context, self.end_ns)
        label, step = self.steps[self.position]
        due = self.since_ns + nanoseconds(step.after)
        if (reading := self._emit_reading(context, min(due, self.end_ns))) is not None:
            return reading
        if self.position == self.loop_start and due >= self.end_ns:
            return None
        is_waiting = (
            step.moment.startswith(LOG)
            and not self.has_moment_come
            and context.time < due + nanoseconds(LINE_TIMEOUT_SECONDS)
        )
        value = label if is_fault_start(step.f) else None
        return self._emit(Operation(AWAIT_MOMENT if is_waiting else step.f, value, time=due), context)

    def _emit_reading(self, context: Context, idle_until_ns: int) -> Step:
        if self.reading_due_ns is None:
            return None
        at = max(self.reading_due_ns, context.time)
        has_time = at + _READING_MARGIN_NS <= idle_until_ns
        return self._emit(Operation(CHECK_OFFSETS, time=at), context) if has_time else None

    def _emit(self, operation: Operation, context: Context) -> Step:
        filled = fill_in_process_and_time(operation, context)
        if not isinstance(filled, Operation):
            return PENDING
        return filled, msgspec.structs.replace(self, events_left=2)

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS or not self.events_left:
            return self
        if self.events_left == 2:
            return msgspec.structs.replace(self, events_left=1)
        if event.f == CHECK_OFFSETS:
            due = event.time + _READING_INTERVAL_NS
            return msgspec.structs.replace(self, events_left=0, reading_due_ns=due)
        if event.f == AWAIT_MOMENT:
            has_come = isinstance(event.value, Mapping) and event.value["node"] is not None
            return msgspec.structs.replace(self, events_left=0, has_moment_come=has_come)
        position = self.position + 1 if self.position + 1 < len(self.steps) else self.loop_start
        return msgspec.structs.replace(
            self, position=position, since_ns=event.time, events_left=0, has_moment_come=False
        )


class ScriptedNemesis:
    """A nemesis that performs the steps of a fault script through another nemesis.

    It waits for the event that triggers a step, such as an election or a log line. It also replaces the
    script's node names, which are placeholders, by the nodes that they currently stand for.
    """

    def __init__(self, nemesis: Nemesis, steps: Mapping[str, ScriptStep]) -> None:
        self.fs = nemesis.fs
        self._nemesis = nemesis
        self._steps = steps
        self._nodes: dict[str, str] = {}
        """The node that each name stands for. It is always a permutation."""
        self._victims: dict[str, list[str]] = {}
        """The names that each active kind of fault has hit."""
        self._watcher: EventTriggeredNemesis | None = None
        self._logger: str | None = None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.value is None:
            self._victims.pop(parse_fault_name(operation.f), None)
            return await self._nemesis.invoke(environment, operation)
        self._nodes = self._nodes or {node: node for node in environment.cluster.nodes}
        step = self._steps[operation.value]
        if operation.f == AWAIT_MOMENT:
            self._watcher = self._watcher or EventTriggeredNemesis(self._nemesis, step.moment)
            seen = await self._watcher.invoke(environment, Operation(AWAIT_MOMENT, _WATCH_SECONDS))
            self._logger = seen["node"]
            return seen
        if step.moment == ELECTION:
            start = _CallbackNemesis(self.fs, lambda: self._start_fault(environment, step))
            return await EventTriggeredNemesis(start, ELECTION).invoke(environment, operation)
        if not step.moment:
            return await self._start_fault(environment, step)
        logger, self._logger, self._watcher = self._logger, None, None
        if logger is not None and step.logger is not None:
            self._bind_placeholder_to_node(step.logger, logger)
        missed = {"missed": True, "note": f"{step.moment} did not come"} if logger is None else {}
        return {**await self._start_fault(environment, step), "moment": step.moment, **missed}

    async def _start_fault(self, environment: Environment, step: ScriptStep) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        began = loop.time()
        if step.delay or step.jitter:
            await asyncio.sleep(step.delay + environment.random.uniform(0.0, step.jitter))
        note = await self._bind_placeholder_to_leader(environment, step) if step.leader else {}
        self._victims[parse_fault_name(step.f)] = step.victims
        waited = loop.time() - began
        value = rename_nodes(step.value, self._nodes)
        completion = {**await self._nemesis.invoke(environment, Operation(step.f, value)), **note}
        if "waited" in completion:  # the time of a long operation's effect
            completion["waited"] = round(waited + completion["waited"], 9)
        elif step.moment:
            completion["waited"] = round(loop.time() - began, 9)
        return completion

    async def _bind_placeholder_to_leader(self, environment: Environment, step: ScriptStep) -> dict[str, Any]:
        """Make the placeholder node name `step.leader` stand for the node that is the leader now.

        Return extra fields for the fault's completion event, which may be none.
        """
        assert step.leader is not None
        home = environment.options.restrict_to_datacenter_of(step.leader)
        if step.list_added_victims(self._victims.get(parse_fault_name(step.f), ())) == [step.leader]:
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


@dataclass
class _CallbackNemesis:
    """A nemesis that calls one function, whatever the operation."""

    fs: frozenset[str]
    call: Callable[[], Awaitable[Any]]

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        return await self.call()
