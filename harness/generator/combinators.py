"""Combinators that sequence, repeat, limit and transform the operations of generators.

Each takes sources (`harness.generator.to_generator`) and returns a generator.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

import msgspec

from splitbrain.harness.generator.core import (
    PENDING,
    Context,
    Generator,
    GeneratorError,
    GeneratorWrapper,
    Operation,
    PassiveWrapper,
    Source,
    Step,
    is_generator,
    to_generator,
)
from splitbrain.harness.history import Op

_log = logging.getLogger("splitbrain.harness.generator")


# --- Sequencing --------------------------------------------------------------------------------------


def concat(*sources: Source) -> Generator:
    """Emit all operations of each source, one source after another."""
    return to_generator(list(sources))


def then(first: Source, second: Source) -> Generator:
    """Emit `first`, wait until every thread is free, and then emit `second`."""
    return concat(first, synchronize(second))


def phases(*sources: Source) -> Generator:
    """Emit each source in turn, waiting until every thread is free before each one."""
    return to_generator([synchronize(source) for source in sources])


class _BarrierGenerator(PassiveWrapper, frozen=True):
    def op(self, context: Context) -> Step:
        return self.source.op(context) if context.free == context.threads else PENDING


def synchronize(source: Source) -> Generator:
    """Wait until all threads are free at the same time, and then emit the source."""
    return _BarrierGenerator(to_generator(source))


# --- Repeating and limiting --------------------------------------------------------------------------


class _CountLimitGenerator(PassiveWrapper, frozen=True):
    remaining: int

    def op(self, context: Context) -> Step:
        if self.remaining <= 0:
            return None
        step = self.source.op(context)
        return (
            (step[0], _CountLimitGenerator(step[1], self.remaining - 1)) if isinstance(step, tuple) else step
        )


def limit(count: int, source: Source) -> Generator:
    """Emit at most `count` operations of the source."""
    return _CountLimitGenerator(to_generator(source), count)


def once(source: Source) -> Generator:
    """Emit only the first operation of the source."""
    return limit(1, source)


class _RepeatGenerator(PassiveWrapper, frozen=True):
    remaining: int

    def op(self, context: Context) -> Step:
        if self.remaining == 0:
            return None
        step = self.source.op(context)
        return (
            (step[0], _RepeatGenerator(self.source, self.remaining - 1)) if isinstance(step, tuple) else step
        )


def repeat(source: Source, count: int = -1) -> Generator:
    """Emit the source's first operation `count` times, or forever by default.

    For example, `repeat(Operation("read"), 3)` emits three reads. If the source is a function, it is called
    again for each repetition, so it can return a different operation each time.
    """
    return _RepeatGenerator(to_generator(source), count)


class _CycleGenerator(GeneratorWrapper, frozen=True):
    original: Generator
    remaining: int

    def op(self, context: Context) -> Step:
        if self.remaining == 0:
            return None
        step = self.source.op(context)
        if isinstance(step, tuple):
            return step[0], _CycleGenerator(step[1], self.original, self.remaining)
        if step is PENDING or self.remaining == 1:
            return step
        step = self.original.op(context)
        if isinstance(step, tuple):
            return step[0], _CycleGenerator(step[1], self.original, self.remaining - 1)
        return step


def cycle(source: Source, count: int = -1) -> Generator:
    """Emit the whole source `count` times, or forever by default."""
    generator = to_generator(source)
    return _CycleGenerator(generator, generator, count)


class _ProcessLimitGenerator(PassiveWrapper, frozen=True):
    count: int
    seen: frozenset[int | str]

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        process = step[0].process
        assert process is not None
        seen = self.seen if process in self.seen else self.seen | {process}
        return (
            None if len(seen) > self.count else (step[0], _ProcessLimitGenerator(step[1], self.count, seen))
        )


def process_limit(count: int, source: Source) -> Generator:
    """Emit the source's operations, and stop before they would use more than `count` distinct processes.

    A thread gets a new process after each operation with an unknown outcome, so the limit also bounds the
    number of such operations that a checker must handle. Only processes that performed an operation count,
    whereas Jepsen counts all that could have.
    """
    return _ProcessLimitGenerator(to_generator(source), count, frozenset())


class _ConcurrencyLimitGenerator(GeneratorWrapper, frozen=True):
    count: int
    busy: frozenset[int | str]

    def op(self, context: Context) -> Step:
        if len(self.busy) >= self.count:
            return PENDING
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        assert step[0].process is not None
        return step[0], _ConcurrencyLimitGenerator(step[1], self.count, self.busy | {step[0].process})

    def update(self, context: Context, event: Op) -> Generator:
        busy = self.busy
        if event.process in busy and _is_completion(event):
            busy = busy - {event.process}
        return _ConcurrencyLimitGenerator(self.source.update(context, event), self.count, busy)


def concurrency_limit(count: int, source: Source) -> Generator:
    """Emit the source with at most `count` of its operations in flight. Use it for client operations only."""
    return _ConcurrencyLimitGenerator(to_generator(source), count, frozenset())


def _is_completion(event: Op) -> bool:
    return event.type != "invoke"


class _UntilOkGenerator(GeneratorWrapper, frozen=True):
    active: frozenset[int | str]
    done: bool

    def op(self, context: Context) -> Step:
        if self.done:
            return None
        step = self.source.op(context)
        if not isinstance(step, tuple):
            return step
        assert step[0].process is not None
        return step[0], _UntilOkGenerator(step[1], self.active | {step[0].process}, False)

    def update(self, context: Context, event: Op) -> Generator:
        source, active, done = self.source.update(context, event), self.active, self.done
        if event.process in active and _is_completion(event):
            active, done = active - {event.process}, done or event.type == "ok"
        return _UntilOkGenerator(source, active, done)


def until_ok(source: Source) -> Generator:
    """Emit the source until one of its operations completes as `ok`."""
    return _UntilOkGenerator(to_generator(source), frozenset(), False)


# --- Transforming ------------------------------------------------------------------------------------


class _MapGenerator(PassiveWrapper, frozen=True):
    function: Callable[[Operation], Operation]

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        return (
            (self.function(step[0]), _MapGenerator(step[1], self.function))
            if isinstance(step, tuple)
            else step
        )


def map_operations(function: Callable[[Operation], Operation], source: Source) -> Generator:
    """Apply the function to each operation of the source, like Jepsen's `map`."""
    return _MapGenerator(to_generator(source), function)


def rename_operations(names: dict[str, str], source: Source) -> Generator:
    """Emit the source with each operation's name (`f`) translated through `names`. Unlisted names stay the
    same.

    With different names, one test can use the same generator twice and still tell the operations apart.
    """

    def rename_operation(operation: Operation) -> Operation:
        return msgspec.structs.replace(operation, f=names.get(operation.f, operation.f))

    return map_operations(rename_operation, source)


class _FilterGenerator(PassiveWrapper, frozen=True):
    predicate: Callable[[Operation], bool]

    def op(self, context: Context) -> Step:
        source = self.source
        while True:
            step = source.op(context)
            if not isinstance(step, tuple):
                return step
            if self.predicate(step[0]):
                return step[0], _FilterGenerator(step[1], self.predicate)
            source = step[1]


def filter_operations(predicate: Callable[[Operation], bool], source: Source) -> Generator:
    """Emit only the operations that satisfy the predicate, like Jepsen's `filter`."""
    return _FilterGenerator(to_generator(source), predicate)


class _UpdateHookGenerator(GeneratorWrapper, frozen=True):
    function: Callable[[Generator, Context, Op], Source]

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        return (step[0], _UpdateHookGenerator(step[1], self.function)) if isinstance(step, tuple) else step

    def update(self, context: Context, event: Op) -> Generator:
        source = to_generator(self.function(self.source, context, event))
        return self if source is self.source else _UpdateHookGenerator(source, self.function)


def on_update(function: Callable[[Generator, Context, Op], Source], source: Source) -> Generator:
    """Emit the source's operations, and call `function(source, context, event)` for each event of the
    history.

    The function returns the source to continue with. The source sees the event only if the function calls
    `source.update`.
    """
    return _UpdateHookGenerator(to_generator(source), function)


class _IndependentlySeededGenerator(PassiveWrapper, frozen=True):
    name: str
    position: int

    def op(self, context: Context) -> Step:
        step = self.source.op(
            context.with_random_stream(context.streams.seek_stream(self.name, self.position))
        )
        return (
            (step[0], _IndependentlySeededGenerator(step[1], self.name, self.position + 1))
            if isinstance(step, tuple)
            else step
        )


def with_own_random_stream(name: str, source: Source) -> Generator:
    """Give the source its own stream of random numbers, called `name`.

    The numbers for its n-th operation depend only on the seed, `name` and n. Other generators cannot change
    them, and neither can operations that were generated but then discarded.
    """
    return _IndependentlySeededGenerator(to_generator(source), name, 0)


# --- Debugging ---------------------------------------------------------------------------------------


class _TracingGenerator(GeneratorWrapper, frozen=True):
    label: str
    write: Callable[[str], None]

    def op(self, context: Context) -> Step:
        step = self.source.op(context)
        self.write(f"{self.label} op at {context.time}: {step[0] if isinstance(step, tuple) else step}")
        return (
            (step[0], _TracingGenerator(step[1], self.label, self.write)) if isinstance(step, tuple) else step
        )

    def update(self, context: Context, event: Op) -> Generator:
        self.write(f"{self.label} update at {context.time}: {event}")
        return _TracingGenerator(self.source.update(context, event), self.label, self.write)


def trace(label: str, source: Source, write: Callable[[str], None] = _log.info) -> Generator:
    """Emit the source, and log each call of its `op` and `update` methods through `write`."""
    return _TracingGenerator(to_generator(source), label, write)


class _ValidatingGenerator(PassiveWrapper, frozen=True):
    def op(self, context: Context) -> Step:
        try:
            step = self.source.op(context)
        except Exception as error:
            raise GeneratorError(
                f"{type(error).__name__}: {error}\nin op of {self.source!r}\nat {context.time} ns"
            ) from error
        if step is None or step is PENDING:
            return step
        fault = _find_step_error(step, context)
        if fault:
            raise GeneratorError(f"{fault}\nin {step!r}\nfrom {self.source!r}")
        return step[0], self if step[1] is self.source else _ValidatingGenerator(step[1])

    def update(self, context: Context, event: Op) -> Generator:
        try:
            source = self.source.update(context, event)
        except Exception as error:
            raise GeneratorError(
                f"{type(error).__name__}: {error}\nin update of {self.source!r}\nwith {event!r}"
            ) from error
        return self if source is self.source else _ValidatingGenerator(source)


def _find_step_error(step: Any, context: Context) -> str | None:
    """Describe how a step breaks the generator contract, or return None if it is valid."""
    if not isinstance(step, tuple) or len(step) != 2 or not isinstance(step[0], Operation):
        return "op must return (Operation, Generator), PENDING or None"
    operation = step[0]
    if operation.process is None or operation.time is None:
        return "the operation has no process or no time (see splitbrain.generator.fill_in_process_and_time)"
    if operation.time < context.time:
        return f"the operation's time is before now, {context.time}"
    if not context.is_free(operation.process):
        return f"process {operation.process!r} is not free"
    if not is_generator(step[1]):
        return f"{step[1]!r} is not a generator (see splitbrain.generator.to_generator)"
    return None


def validate(source: Source) -> Generator:
    """Emit the source's operations, and check that the source follows the rules for generators.

    The result raises GeneratorError if the source breaks a rule or raises an exception. The docstring of
    `splitbrain.generator` lists the rules. The run loop validates every generator.
    """
    return source if isinstance(source, _ValidatingGenerator) else _ValidatingGenerator(to_generator(source))
