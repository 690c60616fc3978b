"""The generators that make an application's checks outside the final rounds: during the faults, and late."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from splitbrain.checkers._invariant.run import TRICKLE, Poll, Polls, Run
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step
from splitbrain.harness.generator.core import fill_in_process_and_time
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.windows import Window

_COUNT_PAUSE_NS = gen.nanoseconds(0.5)
_COUNT_PAUSE_FACTOR = 4
"""A slow count is followed by a pause this many times as long, so that it does not displace the load."""
_TRICKLE_PAUSE_NS = gen.nanoseconds(2.0)


class CountWatch(msgspec.Struct, frozen=True):
    """A generator that reads the counts in turn, each time through a client that has just had a success."""

    checks: Sequence[Operation]
    end_ns: int
    listings: Sequence[Operation] = ()
    """The checks that are made once, before the counts."""
    turn: int = 0
    next_ns: int = 0
    process: int | str | None = None
    pending: Op | None = None

    def op(self, context: Context) -> Step:
        if context.time >= self.end_ns or not (self.checks or self.listings):
            return None
        for thread in range(context.concurrency if self.process is not None else 0):
            if context.processes[thread] == self.process and context.free & context.get_thread_bit(thread):
                check = self.listings[0] if self.listings else self.checks[self.turn % len(self.checks)]
                operation = replace(check, process=self.process, time=context.time)
                return operation, replace(self, listings=self.listings[1:], turn=self.turn + 1, process=None)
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
    """A generator of a trickle of operations and of checks, until it has its result or the time is up."""

    is_finished: Callable[[Polls], bool]
    polls: Polls
    """The latest results of the checks that wait for work."""
    steps: Sequence[Operation]
    """One round of checks and operations."""
    first_id: int
    end_ns: int
    pause_ns: int = _TRICKLE_PAUSE_NS
    """The time between two rounds."""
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
        is_done = event.f == "check" and self.is_finished(polls)
        pause_ns = 0 if self.turn % len(self.steps) else self.pause_ns
        return replace(self, polls=polls, is_done=is_done, is_busy=False, next_ns=event.time + pause_ns)


def is_earlier_work_done(history: History, due_ns: int, permitted: Sequence[Window]) -> bool:
    """Return whether each check since `due_ns` shows all the work that was acknowledged before it.

    `permitted` has the faults that may have lost operations. A count has no IDs, so it only has to grow.
    """
    run, first, last = Run(history), dict[str, Poll | None](), Polls()
    for invoke, completion in history.pairs():
        if invoke.f == "check" and invoke.time >= due_ns and completion is not None:
            last = last.add(invoke, completion)
            key = str(invoke.key)
            first[key] = first.get(key) or last.latest.get(key)
    for key, earliest in first.items():
        if earliest is None:  # the check has not succeeded yet
            return False
        latest = last.latest[key]
        if latest.query.expect == "growth":
            is_done = _has_grown(run, earliest, latest, due_ns)
        else:
            is_done = not _list_undone_ids(run, latest, due_ns, permitted)
        if not is_done:
            return False
    return True


def _has_grown(run: Run, first: Poll, last: Poll, since_ns: int) -> bool:
    sent = run.select(last.query)
    has_recent = any(one.effect == "ok" and one.invoke.time >= since_ns for one in sent.values())
    return (last.result.count or 0) > (first.result.count or 0) or (bool(sent) and not has_recent)


def _list_undone_ids(run: Run, poll: Poll, due_ns: int, permitted: Sequence[Window]) -> list[int]:
    """Return the IDs from before `due_ns` that a listing lacks, and that the final checks would require."""
    sent, listed = run.select(poll.query), poll.result.collect_ids()
    undone = []
    for key in run.list_living_ids(poll.query):
        one = sent[key]
        is_due = key not in listed and one.end.time <= due_ns
        if is_due and not any(window.may_take(one.invoke, one.end) for window in permitted):
            undone.append(key)
    return undone
