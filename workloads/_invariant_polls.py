"""The generators that make an application's checks outside the final rounds: during the faults, and late."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from splitbrain.checkers._invariant.run import TRICKLE, Poll, Polls, Run
from splitbrain.checkers._invariant.violations import list_unfinished_work
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step
from splitbrain.harness.generator.core import fill_in_process_and_time
from splitbrain.harness.history import History, Op

_COUNT_PAUSE_NS = gen.nanoseconds(0.5)
_COUNT_PAUSE_FACTOR = 4
"""A slow count is followed by a pause this many times as long, so that it does not displace the load."""
_TRICKLE_PAUSE_NS = gen.nanoseconds(2.0)


class CountWatch(msgspec.Struct, frozen=True):
    """A generator that reads the counts in turn, each time through a client that has just had a success."""

    checks: Sequence[Operation]
    end_ns: int
    turn: int = 0
    next_ns: int = 0
    process: int | str | None = None
    pending: Op | None = None

    def op(self, context: Context) -> Step:
        if context.time >= self.end_ns:
            return None
        for thread in range(context.concurrency if self.process is not None else 0):
            if context.processes[thread] == self.process and context.free & context.get_thread_bit(thread):
                check = self.checks[self.turn % len(self.checks)]
                operation = replace(check, process=self.process, time=context.time)
                return operation, replace(self, turn=self.turn + 1, process=None)
        return PENDING

    def update(self, context: Context, event: Op) -> Generator:
        if event.f != "check":
            is_due = event.type == "ok" and self.pending is None and event.time >= self.next_ns
            return replace(self, process=event.process) if is_due else self
        if event.type == "invoke":
            return replace(self, pending=event)
        took_ns = event.time - self.pending.time if self.pending and event.type == "ok" else 0
        pause_ns = max(_COUNT_PAUSE_NS, _COUNT_PAUSE_FACTOR * took_ns)
        return replace(self, pending=None, next_ns=event.time + pause_ns)


class Overtime(msgspec.Struct, frozen=True):
    """A generator of a trickle of operations and of checks, until the work is done or the time is up."""

    run: Run
    polls: Polls
    """The latest results of the checks that wait for work."""
    steps: Sequence[Operation]
    """One round: the checks, and then each operation."""
    first_id: int
    end_ns: int
    turn: int = 0
    next_ns: int = 0
    is_busy: bool = False
    is_done: bool = False
    pending: Op | None = None

    def op(self, context: Context) -> Step:
        if self.is_busy:
            return PENDING
        if self.is_done or self.next_ns > self.end_ns:
            return None
        step = self.steps[self.turn % len(self.steps)]
        value = self.first_id + self.turn if step.f == TRICKLE else step.value
        at = max(context.time, self.next_ns)
        operation = fill_in_process_and_time(Operation(step.f, value, step.key, time=at), context)
        if not isinstance(operation, Operation):
            return PENDING
        return operation, replace(self, turn=self.turn + 1, is_busy=True)

    def update(self, context: Context, event: Op) -> Generator:
        if event.f not in ("check", TRICKLE):
            return self
        if event.type == "invoke" or self.pending is None:
            return replace(self, pending=event)
        polls = self.polls.add(self.pending, event)
        is_done = not list_unfinished_work(self.run, polls, are_final=True)
        pause_ns = 0 if self.turn % len(self.steps) else _TRICKLE_PAUSE_NS
        return replace(self, polls=polls, is_done=is_done, is_busy=False, next_ns=event.time + pause_ns)


def has_work_moved(history: History, since_ns: int) -> bool:
    """Return whether each check that was made since that time shows progress, or has nothing to wait for."""
    run, first, last = Run(history), dict[str, Poll | None](), Polls()
    for invoke, completion in history.pairs():
        if invoke.f == "check" and invoke.time >= since_ns and completion is not None:
            last = last.add(invoke, completion)
            key = str(invoke.key)
            first[key] = first.get(key) or last.latest.get(key)
    return all(one and _shows_progress(run, one, last.latest[key], since_ns) for key, one in first.items())


def _shows_progress(run: Run, first: Poll, last: Poll, since_ns: int) -> bool:
    sent = run.select(last.query)
    recent = [key for key, one in sent.items() if one.effect == "ok" and one.invoke.time >= since_ns]
    if last.query.expect == "growth":
        return (last.result.count or 0) > (first.result.count or 0) or (bool(sent) and not recent)
    listed, earlier = set[int]().union(*last.result.ids), set[int]().union(*first.result.ids)
    is_up_to_date = not recent and listed.issuperset(run.list_living_ids(last.query))
    return bool(listed - earlier) or not listed.isdisjoint(recent) or is_up_to_date
