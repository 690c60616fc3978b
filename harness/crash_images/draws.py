"""Brings a workload's generator back to the state that it had at an image's crash.

A generator is a pure function of its calls. So the recorded run notes each call, and the image's run repeats
them on a new generator. That one then continues the old values, keys and IDs, whatever its workload is.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from splitbrain.harness import generator as gen
from splitbrain.harness.crash_images.history import end_by_crash
from splitbrain.harness.generator import Context, Generator, Operation, Source, Step
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.run.pacing import CLIENTS_STREAM
from splitbrain.harness.test import Test

_SAMPLES = 50
"""How many random draws may be needed to see that a generator treats a process specially."""


class Draw(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One call of a generator, with the fields of its context."""

    time_ns: int
    free: int
    processes: tuple[int | str, ...]
    position: int
    """The position in the clients' random stream."""
    event: int | None = None
    """The index of the event of an `update`. None for an `op` whose operation the run performed."""


@dataclass
class DrawLog:
    """The calls of one run's generator."""

    draws: list[Draw] = field(default_factory=list)
    is_plain: bool = True
    """Whether the generator has ignored all events and never slept, so that its operations fit any state."""

    def follow(self, source: Source) -> LoggedGenerator:
        return LoggedGenerator(gen.to_generator(source), self)


class LoggedGenerator(msgspec.Struct, frozen=True):
    """A generator that logs its calls. The run discards most steps, so one waits for the next event."""

    source: Generator
    log: DrawLog
    position: int = 0
    unlogged: tuple[Draw, ...] = ()

    def op(self, context: Context) -> Step:
        random = context.streams.seek_stream(CLIENTS_STREAM, self.position)
        step = self.source.op(context.with_random_stream(random))
        if not isinstance(step, tuple):
            return step
        self.log.is_plain &= step[0].kind != "sleep"
        draw = Draw(context.time, context.free, context.processes, self.position)
        return step[0], LoggedGenerator(step[1], self.log, self.position + 1, (*self.unlogged, draw))

    def update(self, context: Context, event: Op) -> LoggedGenerator:
        source = self.source.update(context, event)
        self.log.is_plain &= source is self.source
        draw = Draw(context.time, context.free, context.processes, self.position, event.index)
        self.log.draws += *self.unlogged, draw
        return LoggedGenerator(source, self.log, self.position)


def cut_draws(draws: Sequence[Draw], count: int) -> Sequence[Draw]:
    """Return the calls up to the last one about any of the history's first `count` events."""
    ends = (end for end, draw in enumerate(draws, 1) if draw.event is not None and draw.event < count)
    return draws[: max(ends, default=0)]


def restore_generator(
    test: Test, events: Sequence[Op], draws: Sequence[Draw]
) -> tuple[LoggedGenerator, list[Op]] | None:
    """Return the generator after the crash, and the history with the end of each client that it waited for.

    Return None if the generator does not repeat its operations, as when it draws from the module `random`.
    """
    try:
        replay = _Replay(test, events)
        if not all(map(replay.repeat_call, draws)):
            return None
        replay.end_clients()
    except Exception:  # a user's generator may fail on a value that has been through JSON
        return None
    return replay.generator, replay.events


class _Replay:
    def __init__(self, test: Test, events: Sequence[Op]) -> None:
        self.generator, self.events = DrawLog().follow(test.workload.generator(test)), [*events]
        context = Context.initial(test.concurrency, test.seed)
        self._context = context.restrict_to_threads(context.client_mask)
        self._drawn: Operation | None = None
        self._last_seen: dict[int | str, Op] = {}

    def repeat_call(self, draw: Draw) -> bool:
        """Make the call, and return whether the generator still agrees with the history."""
        self._context = replace(self._context, time=draw.time_ns, free=draw.free, processes=draw.processes)
        if draw.event is None:
            self._drawn = self._accept(replace(self.generator, position=draw.position).op(self._context))
            return self._drawn is not None
        self._update(event := self.events[draw.event], self._context)
        if event.type != "invoke" or self._drawn is None:  # the generator also sees other sources' events
            return True
        drawn, self._drawn = self._drawn, None
        value = msgspec.json.decode(msgspec.json.encode(drawn.value))
        return drawn.kind != "invoke" or (drawn.f, drawn.key, value) == (event.f, event.key, event.value)

    def end_clients(self) -> None:
        """Tell the generator and the history that no client has outlived the crash.

        A process ends with an `info`. One that was idle, but had more to do than a new process, gets an
        `info` for that operation. Otherwise it would seem to hold its lock for ever.
        """
        old = replace(self._context, time=self.events[-1].time, free=self._context.threads)
        last_events = {event.process: event for event in self.events if event.process != NEMESIS}
        first = (max(map(int, last_events), default=0) // old.concurrency + 1) * old.concurrency
        new = replace(old, processes=(*range(first, first + old.concurrency), NEMESIS))
        for process, event in last_events.items():
            if process in self._last_seen and self._last_seen[process].type == "invoke":
                later = self.events[self._last_seen[process].index + 1 :]
                self._update(next(done for done in later if done.process == process), new)
            if event.type != "info" and old.is_free(process) and not self.generator.log.is_plain:
                own = replace(old, free=old.get_process_bit(process))
                if step := next(self._iter_special_steps(own, replace(new, free=own.free)), None):
                    self._accept(step)
                    begun = Op(len(self.events), old.time, "invoke", process, step[0].f, node=event.node)
                    begun = replace(begun, key=step[0].key, value=step[0].value)
                    self.events += begun, end_by_crash(begun, begun.index + 1, old.time)
                    self._update(begun, replace(old, free=old.free & ~own.free))
                    self._update(self.events[-1], new)

    def _iter_special_steps(self, old: Context, new: Context) -> Iterator[tuple[Operation, Generator]]:
        for offset in range(_SAMPLES):
            generator = replace(self.generator, position=self.generator.position + offset)
            own, usual = generator.op(old), generator.op(new)
            usual_function = usual[0].f if isinstance(usual, tuple) else None
            if isinstance(own, tuple) and own[0].kind == "invoke" and own[0].f != usual_function:
                yield own

    def _accept(self, step: Step) -> Operation | None:
        if not isinstance(step, tuple):
            return None
        assert isinstance(step[1], LoggedGenerator)
        self.generator = step[1]
        return step[0]

    def _update(self, event: Op, context: Context) -> None:
        self.generator = self.generator.update(context, event)
        self._last_seen[event.process] = event
