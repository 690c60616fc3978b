"""Combinators that control when operations happen. Durations are in seconds.

Each takes sources (`harness.generator.to_generator`) and returns a generator.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from splitbrain.harness.generator.core import (
    PENDING,
    SECOND,
    Context,
    Generator,
    GeneratorError,
    Operation,
    PassiveWrapper,
    Source,
    Step,
    replace_generator_at,
    to_generator,
    update_generators,
)
from splitbrain.harness.history import Op


def nanoseconds(seconds: float) -> int:
    """Convert seconds to integer nanoseconds."""
    return round(seconds * SECOND)


def compute_delayed_step(source: Generator, context: Context, delay_ns: int) -> Step:
    """Return the next step of the generator `source`, with its operation delayed by `delay_ns`."""
    step = source.op(context.with_time(context.time - delay_ns))
    if not isinstance(step, tuple):
        return step
    operation, rest = step
    assert operation.time is not None
    return msgspec.structs.replace(operation, time=operation.time + delay_ns), rest


class _TimeLimitGenerator(PassiveWrapper, frozen=True):
    duration: int
    end: int | None

    def op(self, context: Context) -> Step:
        if self.end is not None and context.time >= self.end:
            return None
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        time = step[0].time
        assert time is not None
        end = time + self.duration if self.end is None else self.end
        return None if time >= end else (step[0], _TimeLimitGenerator(step[1], self.duration, end))


def time_limit(seconds: float, source: Source) -> Generator:
    """Emit the source for `seconds`, counted from its first operation."""
    return _TimeLimitGenerator(to_generator(source), nanoseconds(seconds), None)


class _StaggerGenerator(PassiveWrapper, frozen=True):
    interval: int
    next_time: int
    burst: int = 1
    count: int = 1
    get_speed: Callable[[int], float] | None = None

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        operation, source = step
        time = operation.time
        assert time is not None
        if time < self.next_time:
            time = self.next_time
            operation = _copy_with_time(operation, time)
        gap = 0 if self.count % self.burst else int(context.random.random() * 2 * self.interval)
        if self.get_speed is not None:
            gap = int(gap / self.get_speed(time))
        rest = _StaggerGenerator(
            source, self.interval, time + gap, self.burst, self.count + 1, self.get_speed
        )
        return operation, rest


def stagger(seconds: float, source: Source) -> Generator:
    """Emit the source with a random interval between operations, uniform between 0 and twice `seconds`.

    The intervals apply to all threads together, so they set the total rate. If operations fall behind, the
    generator does not catch up, so a cluster that recovers is not hit by a burst.
    """
    return _StaggerGenerator(to_generator(source), nanoseconds(seconds), 0)


def stagger_bursts(
    seconds: float, size: int, source: Source, get_speed: Callable[[int], float] | None = None
) -> Generator:
    """Emit the source at the average rate of `stagger`, but `size` operations at the same time.

    `get_speed` returns the factor of that rate at a time in nanoseconds.
    """
    return _StaggerGenerator(to_generator(source), nanoseconds(seconds * size), 0, size, get_speed=get_speed)


class _FixedIntervalGenerator(PassiveWrapper, frozen=True):
    interval: int
    next_time: int | None

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        operation, source = step
        assert operation.time is not None
        next_time = operation.time if self.next_time is None else self.next_time
        if operation.time < next_time:
            operation = _copy_with_time(operation, next_time)
        return operation, _FixedIntervalGenerator(source, self.interval, next_time + self.interval)


def delay(seconds: float, source: Source) -> Generator:
    """Schedule the operations of `source` at fixed intervals of `seconds`.

    Operations that are late follow each other faster, until they are back on schedule.
    """
    return _FixedIntervalGenerator(to_generator(source), nanoseconds(seconds), None)


def _copy_with_time(operation: Operation, time: int) -> Operation:
    return Operation(
        operation.f,
        operation.value,
        operation.key,
        operation.process,
        time,
        operation.kind,
        operation._own_key,
    )


def sleep(seconds: float) -> Operation:
    """Return an operation that keeps a thread idle for `seconds`. It is not recorded in the history."""
    return Operation("sleep", value=nanoseconds(seconds), kind="sleep")


def log(message: str) -> Operation:
    """Return an operation that writes a message to the harness's log. It is not recorded in the history."""
    return Operation("log", value=message, kind="log")


class _TimedRotationGenerator(msgspec.Struct, frozen=True):
    durations: tuple[int, ...]
    sources: tuple[Generator, ...]
    start: int | None

    def op(self, context: Context) -> Step:
        start = context.time if self.start is None else self.start
        period = sum(self.durations)
        time = context.time
        # Try the current window, each other window, and then the current one in the next period.
        for _ in range(len(self.sources) + 1):
            window_end = start + (time - start) // period * period
            for current, duration in enumerate(self.durations):  # noqa: B007 - `current` is used below
                window_end += duration
                if time < window_end:
                    break
            step = self.sources[current].op(context.with_time(time))
            if not isinstance(step, tuple):
                # The source keeps its turn, whether it is exhausted or waits for an event.
                if step is PENDING:
                    return PENDING
                return None
            assert step[0].time is not None
            if step[0].time < window_end:
                return step[0], _TimedRotationGenerator(
                    self.durations, replace_generator_at(self.sources, current, step[1]), start
                )
            time = window_end
        return PENDING

    def update(self, context: Context, event: Op) -> Generator:
        sources = update_generators(self.sources, context, event)
        return (
            self if sources is self.sources else _TimedRotationGenerator(self.durations, sources, self.start)
        )


def cycle_times(*schedule: float | Source) -> Generator:
    """Rotate between several sources, each for a fixed time. The arguments alternate between seconds and
    sources.

    `cycle_times(5, a, 10, b)` emits `a` for five seconds, `b` for ten, and then resumes `a` where it paused.
    The generator ends when the current source is exhausted.
    """
    if not schedule or len(schedule) % 2:
        raise GeneratorError("cycle_times takes alternating seconds and generators")
    durations: list[int] = []
    sources: list[Generator] = []
    for duration, source in zip(schedule[::2], schedule[1::2], strict=True):
        if not isinstance(duration, int | float) or duration <= 0 or isinstance(source, int | float):
            raise GeneratorError("cycle_times takes alternating seconds (more than 0) and generators")
        durations.append(nanoseconds(duration))
        sources.append(to_generator(source))
    return _TimedRotationGenerator(tuple(durations), tuple(sources), None)
