"""Life after the crash: what the run of a crash image does between its recovery and its final operations.

    read the latest keys -> a moment of the workload -> (maintenance -> recovery) ... -> another moment

A moment is a few dozen operations. If one of them gets an error, or a kind gets only conflicts, the ordinary
recovery phase takes over. It keeps the workload going until each kind of operation is served as before, or
the system's time is up.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from itertools import cycle

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import MAINTENANCE
from splitbrain.harness.generator import Generator, Operation
from splitbrain.harness.generator.core import EXHAUSTED
from splitbrain.harness.history import Op
from splitbrain.harness.reading.judge.resumed import UNJUDGED, UNJUDGED_OUTAGES
from splitbrain.harness.run import final_phase
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.evidence import may_be_unserved
from splitbrain.harness.systems.declared import find_longest_recovery
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Resumption, Test

_MOMENT_SECONDS = 0.4
_OPERATIONS_MIN, _OPERATIONS_MAX = 20, 50
_SECONDS_MAX = 3.0
"""The limit of a moment at a low rate."""
_MOMENTS_BEFORE_REPEAT = 4
"""An interrupted operation's leftovers do harm only once the data has moved on."""
_PAUSE_SECONDS = 0.2

Recover = Callable[[Test, Generator], Awaitable[Generator | None]]
"""Runs the recovery phase of a test with these clients, and returns their remaining operations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Continuation(Resumption):
    """A resumption, and what follows its recovery."""

    reads: Sequence[Operation] = ()
    clients: Generator | None = None
    """The workload's operations from the crash on, at its rate."""
    maintenance: Sequence[tuple[str, Sequence[str], bool]] = ()
    """Each operation's name, its nodes, and whether the crash has interrupted it."""
    unjudged: str = ""
    """Why only an exit shows a bug. Once an adapter has repeated its operations, wrong data does too."""


class ContinuationPhase:
    """The performance of a `Continuation`."""

    def __init__(self, test: Test, continuation: Continuation, driver: PhaseDriver, recover: Recover) -> None:
        self._test, self._continuation, self._driver, self._recover = test, continuation, driver, recover
        self._clients = continuation.clients
        self._successes = 0

    async def run(self) -> None:
        continuation, problems = self._continuation, self._driver.problems
        if not self._is_over():
            await final_phase.read_on_each_node(self._test, self._driver, continuation.reads)
        await self._repeat_stored_writes()
        unfinished = interrupted = sum(was_interrupted for *_, was_interrupted in continuation.maintenance)
        await self._run_workload(_MOMENTS_BEFORE_REPEAT if interrupted else 1)
        for name, nodes, was_interrupted in continuation.maintenance:
            if not self._is_over() and await self._perform_maintenance(name, nodes) and was_interrupted:
                unfinished -= 1
        if continuation.maintenance:
            await self._run_workload(1)
        if continuation.unjudged:
            # A system file's steps, such as a dump, a wipe and a load, may not bear a start from the first.
            may_repeat = not isinstance(self._test.system, DescribedSystem)
            code = UNJUDGED_OUTAGES if interrupted and may_repeat and not unfinished else UNJUDGED
            problems.add("untested", continuation.unjudged, code=code, detail=continuation.unjudged)
        elif not (self._successes or continuation.writes):
            message = "The workload after the recovery."
            if continuation.clients is not None:
                message += " Its generator had ended, or draws from another source than `context.random`."
            problems.add("untested", message, code="not-continued")

    def _is_over(self) -> bool:
        problems = self._driver.problems
        return problems.is_fatal() or problems.has_kind("interrupted", "recovery", "no-success")

    async def _run_workload(self, moments: int) -> None:
        if self._clients is None or self._is_over():
            return
        count = moments * min(max(self._test.rate * _MOMENT_SECONDS, _OPERATIONS_MIN), _OPERATIONS_MAX)
        completions: list[Op] = []

        def should_stop(completion: Op) -> bool:
            completions.append(completion)
            return len(completions) >= count

        deadline_ns = self._driver.now() + gen.nanoseconds(_SECONDS_MAX)
        self._clients = await self._driver.run_generator(
            self._clients, deadline=deadline_ns, stop_when=should_stop
        )
        self._successes += sum(op.type == "ok" for op in completions)
        if may_be_unserved(completions) and self._clients is not None and not self._is_over():
            self._clients = await self._recover(replace(self._test, script=None), self._clients)

    async def _perform_maintenance(self, name: str, nodes: Sequence[str]) -> bool:
        """Return whether some node has completed the operation, and none has failed at it."""
        completions: list[Op] = []

        def record(completion: Op) -> bool:
            completions.append(completion)
            return False

        start = Operation(MAINTENANCE.start_operation_name, {"nodes": [*nodes], "condition": name})
        for operation in (start, Operation(MAINTENANCE.stop_operation_name)):
            await self._driver.run_generator(gen.nemesis(operation), stop_when=record)
        await self._recover(self._test, EXHAUSTED)
        result = completions[0].value if completions and completions[0].error is None else {}
        is_done = bool(result.get("nodes")) and not result.get("failed")
        if not is_done:
            message = f"The maintenance operation {name} after the recovery, because it did not succeed."
            self._driver.problems.add("untested", message, code="maintenance-refused")
        return is_done

    async def _repeat_stored_writes(self) -> None:
        """Require one success of the writes that an image of 0.4.0 has in place of a generator."""
        test, driver = self._test, self._driver
        seconds = find_longest_recovery(test.system, test.options)[0]
        began_ns = driver.now()
        for write, thread in zip(cycle(self._continuation.writes), cycle(range(test.concurrency))):
            if self._is_over() or driver.last_success_ns > began_ns:
                return
            if thread == 0 and driver.now() > began_ns + gen.nanoseconds(seconds):
                message = f"no write succeeded in {seconds:g} s; the last: {driver.latest[-1].error}"
                driver.problems.add("recovery", message, code="no-write")
                return
            attempt = gen.concat(gen.sleep(_PAUSE_SECONDS), write)
            await driver.run_generator(gen.on_threads({thread}.__contains__, attempt), patient=True)
