"""The nemesis of a scripted test. It performs the operations that the test's thread submits."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from functools import cache
from random import Random
from typing import Any

from splitbrain.harness.faults.operations import (
    SCRIPT,
    SCRIPT_CALL,
    SCRIPT_END,
    is_fault_start,
    parse_fault_name,
)
from splitbrain.harness.faults.timeline import FAULTS
from splitbrain.harness.generator import (
    PENDING,
    Context,
    Generator,
    Operation,
    Step,
    fill_in_process_and_time,
    to_generator,
)
from splitbrain.harness.generator.core import identify_fault
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.systems import try_fetch_leader
from splitbrain.harness.test import Environment, FaultChartStyle, Nemesis, Package, Test
from splitbrain.harness.worlds import InjectionError
from splitbrain.nemesis.catalogue import list_all_factories
from splitbrain.nemesis.offers import NemesisOptions

ClusterAction = Callable[[Environment], Awaitable[Any]]


@dataclass(eq=False)
class PendingOperation:
    """One operation that the test waits for."""

    f: str
    value: Any = None
    work: ClusterAction | None = None
    """Performs a request, or the end. Its result is the value of the completion."""
    nemesis: Nemesis | None = None
    """Performs the operation of a fault."""
    key: int | str | None = None
    """The `fault_id` of its events, which tells them from those of overlapping operations."""
    done: Future[Any] = field(default_factory=Future)


class ScriptedFaults:
    """The queue of a test's operations. It is both the nemesis that performs them and its generator."""

    fs = FAULTS | {SCRIPT_CALL, SCRIPT_END}

    def __init__(self, test: Test) -> None:
        self._test = test
        self.environment: Future[Environment] = Future()
        """Done once the system is ready."""
        self.loop: asyncio.AbstractEventLoop | None = None
        self.events: list[Op] = []
        """The events of the test's own operations."""
        self.load_keys: set[str] = set()
        """The keys that a background load has used."""
        self.leaders: list[tuple[float, str | None]] = []
        """Each answer that the test's `leader()` got, with its time in seconds."""
        self._now: Callable[[], int] = lambda: 0
        self._has_ended = False
        self._end_main_phase: Callable[[], None] = lambda: None
        self._waiting: list[PendingOperation] = []
        self._begun: dict[int | str | None, PendingOperation] = {}
        self._numbers = itertools.count(1)
        self._latest: dict[str, Nemesis] = {}
        """For each kind, the nemesis that started last. It performs the final heal."""

    def build_package(self, prepared: Sequence[Package]) -> Package:
        """Return the run's package. The world is set up for the faults of `prepared`."""
        marks = (*_list_built_in_marks(), *(mark for one in prepared for mark in one.marks))
        return Package(
            SCRIPT,
            frozenset[str]().union(*(one.capabilities for one in prepared)),
            nemesis=self,
            generator=self,
            final_generator=_FinalHeal(self._latest),
            marks=tuple(dict.fromkeys(marks)),
        )

    def submit(self, pending: PendingOperation) -> None:
        """Queue an operation. Any thread may call this."""
        if pending.f == SCRIPT_CALL:
            pending.key = next(self._numbers)
        self._waiting.append(pending)

    def attach(
        self, environment: Environment, end_main_phase: Callable[[], None], now: Callable[[], int]
    ) -> None:
        """Give the test access to the cluster. Implements `harness.test.InteractiveNemesis`."""
        self._end_main_phase, self._now = end_main_phase, now
        self.loop = asyncio.get_running_loop()
        self.environment.set_result(environment)

    async def fetch_leader(self, environment: Environment) -> str | None:
        """Ask the system for its leader, and keep the answer for the history."""
        leader = await try_fetch_leader(environment.system, environment.cluster, environment.options)
        self.leaders.append((self._now() / 1e9, leader))
        return leader

    def note_load_key(self, key: int | str) -> None:
        self.load_keys.add(str(key))

    # --- Generator

    def op(self, context: Context) -> Step:
        if self._has_ended:
            return None
        if (pending := self._find_next()) is None:
            return PENDING
        operation = identify_fault(Operation(pending.f, pending.value), pending.key, None)
        filled = fill_in_process_and_time(operation, context)
        return (filled, self) if isinstance(filled, Operation) else PENDING

    def _find_next(self) -> PendingOperation | None:
        """Return the first operation that may begin. The end waits for all others."""
        for pending in self._waiting.copy():
            if pending.f == SCRIPT_END:
                return None if self._begun else pending
            if pending.key not in self._begun:
                return pending
        return None

    def update(self, context: Context, event: Op) -> Generator:
        if event.process != NEMESIS or self._has_ended:
            return self
        if event.f != SCRIPT_END:
            self.events.append(event)
        if (pending := self._begun.pop(event.fault_id, None)) is None:
            pending = next(one for one in self._waiting.copy() if one.key == event.fault_id)
            self._waiting.remove(pending)
            self._begun[pending.key] = pending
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
        kind, pending = parse_fault_name(operation.f), self._begun.get(operation.key)
        if pending is None or pending.f != operation.f:  # the final heal
            return await self._latest[kind].invoke(environment, operation)
        if pending.nemesis is None:
            assert pending.work is not None
            return await pending.work(environment)
        if is_fault_start(operation.f):
            self._latest[kind] = pending.nemesis
        if not self._test.has_load:  # the system's promise says whether a power cut must find data
            promises = self._test.system.promises(self._test.options)
            environment = replace(environment, data_promise=promises.get("register"))
        return await pending.nemesis.invoke(environment, operation)


@dataclass(frozen=True)
class _FinalHeal:
    """A generator of one stop for each kind of fault that the test has used, in the usual order."""

    kinds: dict[str, Nemesis]

    def op(self, context: Context) -> Step:
        order = {kind: position for position, kind in enumerate(list_all_factories())}
        kinds = sorted(self.kinds, key=lambda kind: order.get(kind, -1))
        return to_generator([Operation(f"stop-{kind}") for kind in kinds]).op(context)

    def update(self, context: Context, event: Op) -> Generator:
        return self


@cache
def _list_built_in_marks() -> list[FaultChartStyle]:
    options = NemesisOptions(3, frozenset())
    packages = [factory(options, Random(0)).package for factory in list_all_factories().values()]
    return [mark for package in packages for mark in package.marks]
