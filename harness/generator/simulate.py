"""Runs a generator in virtual time, without a cluster, and returns the events that a run would record."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable

from splitbrain.harness.generator.combinators import validate
from splitbrain.harness.generator.core import (
    PENDING,
    Context,
    Generator,
    GeneratorError,
    Operation,
    Source,
    to_generator,
)
from splitbrain.harness.history import NEMESIS, Op, OpType

Complete = Callable[[Op], Op]
"""A simulated system: a function from an invocation to its completion. The completion's `index` is
ignored."""


def simulate(
    source: Source,
    complete: Complete,
    *,
    concurrency: int = 3,
    seed: int = 45100,
    limit: int = 1_000_000,
) -> list[Op]:
    """Run a generator in virtual time without a real system, and return at most `limit` events of the
    history.

    `complete` stands in for the system: it returns the completion of each invocation. Raises GeneratorError
    if the source breaks the generator contract, or is pending with no operation in flight.
    """
    return Simulation(source, complete, Context.initial(concurrency, seed)).run(limit)


class Simulation:
    """An event loop in virtual time that runs a generator against a simulated system."""

    def __init__(self, source: Source, complete: Complete, context: Context) -> None:
        self.generator: Generator = validate(to_generator(source))
        self.complete = complete
        self.context = context
        self.events: list[Op] = []
        self._in_flight: list[tuple[int, int, Op | None, int | str]] = []
        """Heap of (time, order, completion or None after a sleep, process)."""
        self._order = itertools.count()

    def run(self, limit: int) -> list[Op]:
        while len(self.events) < limit:
            step = self.generator.op(self.context)
            if isinstance(step, tuple):
                operation, generator = step
                assert operation.time is not None
                if not self._in_flight or operation.time < self._in_flight[0][0]:
                    self.generator = generator
                    self._start_operation(operation)
                    continue
            if self._in_flight:
                self._finish_operation(*heapq.heappop(self._in_flight))
            elif step is PENDING:
                raise GeneratorError(f"pending forever, with no operation in flight: {self.generator!r}")
            else:
                break
        return self.events

    def _start_operation(self, operation: Operation) -> None:
        process, time = operation.process, operation.time
        assert process is not None and time is not None
        self.context = self.context.with_time(time).with_thread_busy(
            self.context.get_thread_of_process(process)
        )
        if operation.kind == "invoke":
            kind: OpType = "info" if process == NEMESIS else "invoke"
            invocation = Op(0, time, kind, process, operation.f, operation.key, operation.value)
            if process == NEMESIS:
                invocation.fault_id = operation.key
            self._record_event(invocation)
            completion = self.complete(invocation)
            heapq.heappush(self._in_flight, (completion.time, next(self._order), completion, process))
        else:
            until = time + operation.value if operation.kind == "sleep" else time
            heapq.heappush(self._in_flight, (until, next(self._order), None, process))

    def _finish_operation(self, time: int, _order: int, completion: Op | None, process: int | str) -> None:
        thread = self.context.get_thread_of_process(process)
        self.context = self.context.with_time(time).with_thread_free(thread)
        if completion is not None:
            if completion.type == "info":
                self.context = self.context.with_new_process(thread)
            self._record_event(completion)

    def _record_event(self, event: Op) -> None:
        event.index = len(self.events)
        self.events.append(event)
        self.generator = self.generator.update(self.context, event)
