"""Performs the faults of a generated run, while its clients work. `Scheduler.list_steps` has their order.

A fault is timed in one of two ways:

- A *turn* is timed by what the system does. It starts once the system has recovered from the last fault, and
  ends once it was felt, for example by a takeover. `harness.run.turns` chooses the turns, one at a time, and
  `harness.run.cycle` waits for their conditions.
- A *track* has times, which the user has given or the seed has drawn (`nemesis.schedule`). Tracks run side by
  side, and wait neither for a takeover nor for a recovery.

If one fault has times, all get a track. Times come from:

- a plan's `start`, `duration`, `every`, `times` and `after`, which are exact;
- `--interval` and `--fault-duration`, which are means: each fault lasts from half to one and a half times its
  duration, and starts anywhere in its interval;
- the seed, in the simulator, for `all` and `swarm`, for a sequence such as `rolling`, and for faults with a
  trigger (`--moment`, `at`, `during`). When such a fault is due, it waits for its trigger. It does not wait
  for an `election`, but causes one.

Among turns, the kinds that restart nodes come first, whatever the order of `--nemesis`. A restart would
repair what another kind has broken, so it may follow that kind only after a whole recovery phase.

A turn that hits the leader lasts until the takeover, and a few seconds more. Any other turn has a drawn
length, which the restart of its nodes prolongs. The first target of a kind without named targets is the
leader. For `partition` it is `succession`: two cuts, of the leader and then of its successor. No turn starts
that would not fit into the time limit, so a run often ends with some seconds without a fault.

Drawn tracks may miss what a turn would have shown. After the time limit and a heal, the run then adds one of
these turns. It adds neither to a fault whose times the user has given.

- A turn on the leader, if the fault may hit it, and no poll has named a second leader during any such fault.
  An election takes proconsul 1 to 2 seconds, or longer on slow links.
- A turn that outlasts the failure detector, if the workload tests one, as `gossip` does, and no fault has
  lasted that long. proconsul's detector takes up to 18 seconds.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Step, nanoseconds
from splitbrain.harness.generator.timing import compute_delayed_step
from splitbrain.harness.history import Op
from splitbrain.harness.run.cycle import Ended, FaultCycle
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.readiness import compute_longest_wait_ns, is_ready_for_faults
from splitbrain.harness.run.turns import TurnTaker
from splitbrain.harness.test import Test

_LEAD_IN_SECONDS = 2.0
"""How long the clients work before the first turn, unless that is over a tenth of the time limit."""


@runtime_checkable
class _MovableSchedule(Protocol):
    def find_movable_start_ns(self) -> int | None: ...


def starts_with_turns(test: Test) -> bool:
    """Return whether turns come first, because no fault has times, or because all have `until`.

    The seed also times overlapping faults from which the system need not recover, such as `broken-disk,kill`.
    One of those alone may do damage after which no overlap can be tested.
    """
    nemesis = test.nemesis
    is_drawn = test.is_simulated or (nemesis.has_overlaps and nemesis.safety_only)
    timings = {series.timing for series in nemesis.series}
    return timings == {"until"} or (timings == {"open"} and not is_drawn)


class Scheduler:
    """The main phase of one run."""

    def __init__(
        self,
        test: Test,
        driver: PhaseDriver,
        cycle: FaultCycle,
        turns: TurnTaker | None,
        *,
        heal: Callable[[], Awaitable[None]],
        run_until: Callable[[int, Generator], Awaitable[Generator | None]],
    ) -> None:
        """A run without `turns` has only tracks.

        `run_until` performs a generator up to a time, and returns what is left of it.
        """
        self._test = test
        self._driver = driver
        self._cycle = cycle
        self._turns = turns
        self._heal = heal
        self._run_until = run_until

    def list_steps(self) -> list[Callable[[], Awaitable[None]]]:
        turns = self._turns
        if turns is None:
            return [self._perform_tracks]
        if not starts_with_turns(self._test):
            # Times may miss what a turn would have shown, such as a takeover. Those turns are then owed.
            return [self._perform_tracks, self._heal, turns.take_owed_turns]
        if self._test.nemesis.series[0].timing == "until":
            # Each fault of the plan has one turn. The time limit is only their bound.
            return [self._lead_in, turns.take_planned_turns]
        if self._test.nemesis.has_overlaps:
            # The run has five or more nodes, or its kinds spare the majority. Each kind has its turns
            # alone. After a whole recovery phase they overlap, usually well past the time limit.
            return [self._lead_in, turns.take_owed_turns, turns.await_recovery, self._overlap_tracks]
        return [self._lead_in, turns.take_owed_turns, turns.take_further_turns, self._run_to_time_limit]

    async def run(self, clients: Generator) -> Generator | None:
        """Return the clients' remaining operations, or None if their generator has failed."""
        self._cycle.clients = clients
        with suppress(Ended):
            for step in self.list_steps():
                await step()
        return self._cycle.clients

    async def _lead_in(self) -> None:
        """Let the clients work before the first turn."""
        planned_seconds = self._test.nemesis.series[0].fault.trigger.start
        usual_seconds = min(_LEAD_IN_SECONDS, self._test.time_limit / 10)
        due_ns = nanoseconds(planned_seconds or usual_seconds)
        await self._cycle.wait(due_ns)
        await self._await_first_success(due_ns)

    async def _perform_tracks(self) -> None:
        """Perform the tracks up to the time limit. They wait for a late first success, and for nothing else.

        In the simulator, or if the plan has a fixed `start`, they do not even wait for that.
        """
        test = self._test
        tracks = test.nemesis.generator
        due_ns = None
        if isinstance(tracks, _MovableSchedule) and not test.is_simulated:
            due_ns = tracks.find_movable_start_ns()
        delay = _Delay()
        self._cycle.add_faults(tracks if due_ns is None else _DelayedFaults(gen.to_generator(tracks), delay))
        if due_ns is not None and due_ns < self._cycle.limit_ns:
            await self._cycle.wait(due_ns)
            if not is_ready_for_faults(test, self._driver, due_ns):
                delay.nanoseconds = None  # the tracks stand still during the wait
                delay.nanoseconds = await self._await_first_success(due_ns)
        await self._run_to_time_limit()

    async def _overlap_tracks(self) -> None:
        """Perform the tracks from now on, for at least half of the time limit."""
        now_ns = self._driver.now()
        least_end_ns = now_ns + nanoseconds(self._test.time_limit / 2)
        self._cycle.limit_ns = max(self._cycle.limit_ns, least_end_ns)
        tracks = gen.to_generator(self._test.nemesis.generator)
        self._cycle.add_faults(_DelayedFaults(tracks, _Delay(now_ns)))
        await self._run_to_time_limit()

    async def _run_to_time_limit(self) -> None:
        cycle = self._cycle
        assert cycle.operations is not None
        cycle.resume_main_phase()
        left = await self._run_until(cycle.limit_ns, cycle.operations)
        cycle.clients = left and gen.clients(left)
        if left is None:
            raise Ended

    async def _await_first_success(self, due_ns: int) -> int:
        """Wait until the fault that is due has something to break, and the clients have had their lead-in.

        The time limit moves by that wait. Return its nanoseconds.
        """
        test, driver, cycle = self._test, self._driver, self._cycle
        longest_ns = compute_longest_wait_ns(test)
        cycle.limit_ns += longest_ns  # so that the wait is not shown as overtime
        await cycle.wait(due_ns + longest_ns, lambda: is_ready_for_faults(test, driver, due_ns))
        lead_in_ns = min(due_ns, nanoseconds(_LEAD_IN_SECONDS))
        await cycle.wait(driver.first_success_ns + lead_in_ns)
        waited_ns = driver.now() - due_ns
        cycle.limit_ns += waited_ns - longest_ns
        return waited_ns


@dataclass(slots=True)
class _Delay:
    nanoseconds: int | None = 0
    """How far the tracks' clock is behind that of the run. It is None while they stand still."""


class _DelayedFaults(msgspec.Struct, frozen=True):
    """A generator of faults whose times are all later by a delay."""

    source: Generator
    delay: _Delay

    def op(self, context: Context) -> Step:
        if self.delay.nanoseconds is None:
            return PENDING
        step = compute_delayed_step(self.source, context, self.delay.nanoseconds)
        if not isinstance(step, tuple):
            return step
        operation, rest = step
        return operation, _DelayedFaults(rest, self.delay)

    def update(self, context: Context, event: Op) -> Generator:
        if delay_ns := self.delay.nanoseconds:
            context = context.with_time(context.time - delay_ns)
            event = replace(event, time=event.time - delay_ns)
        return replace(self, source=self.source.update(context, event))
