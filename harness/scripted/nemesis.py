"""The nemesis of a scripted test. It performs the operations that the test's thread submits."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL, SCRIPT_END
from splitbrain.harness.generator import (
    PENDING,
    Context,
    Generator,
    Operation,
    Step,
    fill_in_process_and_time,
)
from splitbrain.harness.generator.core import identify_fault
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.test import Environment, Nemesis, Package
from splitbrain.harness.worlds import InjectionError
from splitbrain.nemesis import FaultTiming, compose, list_nemesis_factories

_KINDS = ("partition", "network", "pause", "kill")
"""The kinds of fault that a test can inject, in the order in which they are healed."""

ClusterAction = Callable[[Environment], Awaitable[Any]]


@dataclass(eq=False)
class PendingOperation:
    """One operation that the test waits for."""

    f: str
    value: Any = None
    work: ClusterAction | None = None
    """What to do instead of the built-in nemesis's operation. Its result is the value of the completion."""
    done: Future[Any] = field(default_factory=Future)
    number: int | None = None
    """The `fault_id` of a request, which tells its events from those of overlapping ones."""


class ScriptedFaults:
    """The queue of a test's operations. It is both the nemesis that performs them and its generator."""

    def __init__(self, nodes: int, capabilities: frozenset[str]) -> None:
        timing, factories = FaultTiming(time_limit=1.0), list_nemesis_factories()
        packages = [factories[kind](nodes, timing, Random(0), capabilities) for kind in _KINDS]
        self._package = compose(packages, name=SCRIPT, skipped={})
        self._nemesis: Nemesis = self._package.nemesis
        self.fs = self._nemesis.fs | {SCRIPT_CALL, SCRIPT_END}
        self.environment: Future[Environment] = Future()
        """Done once the system is ready."""
        self.loop: asyncio.AbstractEventLoop | None = None
        self.paused: list[str] = []
        self.events: list[Op] = []
        """The events of the test's own operations."""
        self.load_keys: set[str] = set()
        """The keys that a background load has used."""
        self._has_ended = False
        self._end_main_phase: Callable[[], None] = lambda: None
        self._waiting: list[PendingOperation] = []
        self._begun: dict[int | str | None, PendingOperation] = {}
        self._numbers = itertools.count(1)

    def build_package(self) -> Package:
        return replace(
            self._package, nemesis=self, generator=self, capabilities=frozenset(), asked=(), series=()
        )

    def submit(self, pending: PendingOperation) -> None:
        """Queue an operation. Any thread may call this."""
        if pending.f == SCRIPT_CALL:
            pending.number = next(self._numbers)
        self._waiting.append(pending)

    def attach(self, environment: Environment, end_main_phase: Callable[[], None]) -> None:
        """Give the test access to the cluster. Implements `harness.test.InteractiveNemesis`."""
        self._end_main_phase = end_main_phase
        self.loop = asyncio.get_running_loop()
        self.environment.set_result(environment)

    def note_load_key(self, key: int | str) -> None:
        self.load_keys.add(str(key))

    # --- Generator

    def op(self, context: Context) -> Step:
        if self._has_ended:
            return None
        if (pending := self._find_next()) is None:
            return PENDING
        operation = identify_fault(Operation(pending.f, pending.value), pending.number, None)
        filled = fill_in_process_and_time(operation, context)
        return (filled, self) if isinstance(filled, Operation) else PENDING

    def _find_next(self) -> PendingOperation | None:
        """Return the first operation that may begin. Faults take turns, and the end waits for everything."""
        for pending in self._waiting.copy():
            if pending.f == SCRIPT_END:
                return None if self._begun else pending
            if pending.number not in self._begun:
                return pending
        return None

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS or self._has_ended:
            return self
        if event.f != SCRIPT_END:
            self.events.append(event)
        if (pending := self._begun.pop(event.fault_id, None)) is None:
            pending = next(one for one in self._waiting.copy() if one.number == event.fault_id)
            self._waiting.remove(pending)
            self._begun[pending.number] = pending
            return self
        if pending.f == SCRIPT_END:
            self._has_ended = True
            self._end_main_phase()
        if event.error is None:
            pending.done.set_result(event.value)
        else:
            pending.done.set_exception(InjectionError(event.error))
        return self

    # --- Nemesis

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if (pending := self._begun.get(operation.key)) is not None and (work := pending.work) is not None:
            pending.work = None  # the final heal may begin before it ends
            return await work(environment)
        if operation.f == SCRIPT_END:
            return operation.value
        if operation.f == "stop-pause":  # the final heal; the test's own pauses bypass the built-in nemesis
            nodes, self.paused = self.paused, []
            await asyncio.gather(*map(environment.cluster.resume, nodes))
            return {"nodes": nodes}
        return await self._nemesis.invoke(environment, operation)
