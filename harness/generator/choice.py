"""Combinators that choose between generators, or assign generators to threads.

Each takes sources (`harness.generator.to_generator`) and returns a generator.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from math import floor
from typing import Any, Literal

import msgspec

from splitbrain.harness.generator.core import (
    EXHAUSTED,
    PENDING,
    Context,
    Generator,
    Operation,
    PassiveWrapper,
    Source,
    Step,
    Thread,
    is_reactive,
    replace_generator_at,
    to_generator,
    update_generators,
)
from splitbrain.harness.history import NEMESIS, Op


# --- Choosing a generator ----------------------------------------------------------------------------
class _EarliestStepSelector:
    """A helper that picks, from several generators' next operations, the one with the earliest time.

    Ties are broken at random, in proportion to the weights passed to `keep_step_if_earliest`.
    """

    __slots__ = ("context", "pending", "step", "weight", "which")

    def __init__(self, context: Context) -> None:
        self.context = context
        self.pending = False
        self.step: tuple[Operation, Generator] | None = None
        self.which: Any = None
        self.weight = 0

    def keep_step_if_earliest(self, step: Step, source_id: Any, weight: int = 1) -> None:
        if step is None:
            return
        if step is PENDING:
            self.pending = True
            return
        if self.step is not None:
            assert step[0].time is not None and self.step[0].time is not None
            if step[0].time > self.step[0].time:
                return
            if step[0].time == self.step[0].time:
                self.weight += weight
                if self.context.random.random() * self.weight >= weight:
                    return
                self.step, self.which = step, source_id
                return
        self.step, self.which, self.weight = step, source_id, weight


class _AnyOfGenerator(msgspec.Struct, frozen=True):
    sources: tuple[Generator, ...]
    ends: Literal["all", "first"]

    def op(self, context: Context) -> Step:
        soonest = _EarliestStepSelector(context)
        for index, source in enumerate(self.sources):
            step = source.op(context)
            if step is not None:
                soonest.keep_step_if_earliest(step, index)
            elif self.ends == "first":
                return None
        if soonest.step is None:
            return PENDING if soonest.pending else None
        operation, source = soonest.step
        return operation, _AnyOfGenerator(
            replace_generator_at(self.sources, soonest.which, source), self.ends
        )

    def update(self, context: Context, event: Op) -> Generator:
        sources = update_generators(self.sources, context, event)
        return self if sources is self.sources else _AnyOfGenerator(sources, self.ends)


is_reactive.register(_AnyOfGenerator, lambda choice: any(map(is_reactive, choice.sources)))


def any_of(*sources: Source) -> Generator:
    """Emit the earliest operation of any source, until all sources are exhausted."""
    generators = tuple(one for one in map(to_generator, sources) if one is not EXHAUSTED)
    if len(generators) > 1:
        return _AnyOfGenerator(generators, "all")
    return generators[0] if generators else EXHAUSTED


def shortest_any(*sources: Source) -> Generator:
    """Emit the earliest operation of any source, until one source is exhausted."""
    return _AnyOfGenerator(tuple(to_generator(source) for source in sources), "first")


class _MixGenerator(msgspec.Struct, frozen=True):
    sources: tuple[Generator, ...]

    def op(self, context: Context) -> Step:
        sources = self.sources
        while sources:
            index = first = floor(context.random.random() * len(sources))
            while (step := sources[index].op(context)) is not None:
                if isinstance(step, tuple):
                    if step[1] is not sources[index]:
                        sources = replace_generator_at(sources, index, step[1])
                    return step[0], self if sources is self.sources else _MixGenerator(sources)
                index = (index + 1) % len(sources)
                if index == first:
                    return PENDING
            sources = (*sources[:index], *sources[index + 1 :])
        return None

    def update(self, context: Context, event: Op) -> Generator:
        return self


is_reactive.register(_MixGenerator, lambda _: False)


def mix(*sources: Source) -> Generator:
    """Take each operation from a randomly chosen source, until all sources are exhausted.

    The sources' `update` methods are never called. If the chosen source has no operation ready, the next one
    is tried, whereas Jepsen's `mix` would stall.
    """
    return _MixGenerator(tuple(to_generator(source) for source in sources))


class _FlipFlopGenerator(msgspec.Struct, frozen=True):
    sources: tuple[Generator, ...]
    turn: int

    def op(self, context: Context) -> Step:
        step = self.sources[self.turn].op(context)
        if not isinstance(step, tuple):
            return step
        sources = replace_generator_at(self.sources, self.turn, step[1])
        return step[0], _FlipFlopGenerator(sources, (self.turn + 1) % len(sources))

    def update(self, context: Context, event: Op) -> Generator:
        sources = update_generators(self.sources, context, event)
        return self if sources is self.sources else _FlipFlopGenerator(sources, self.turn)


def flip_flop(first: Source, second: Source) -> Generator:
    """Alternate between the operations of two sources. Stop when the source whose turn it is has none
    left."""
    return _FlipFlopGenerator((to_generator(first), to_generator(second)), 0)


# --- Choosing threads --------------------------------------------------------------------------------


def _filter_thread_mask(predicate: Callable[[Thread], bool], concurrency: int, threads: int) -> int:
    """Return a bit mask of the threads that are in the bit mask `threads` and satisfy the predicate."""
    names = [*range(concurrency), NEMESIS]
    return sum(1 << i for i, name in enumerate(names) if threads >> i & 1 and predicate(name))


class _ThreadRestrictedGenerator(PassiveWrapper, frozen=True):
    mask: Callable[[int, int], int]
    """Maps the concurrency and the mask of available threads to the mask of selected threads."""

    def op(self, context: Context) -> Step:
        mask = self.mask(context.concurrency, context.threads)
        if not context.free & mask:
            return PENDING if mask else None
        step = self.source.op(context.restrict_to_threads(mask))
        return (step[0], _ThreadRestrictedGenerator(step[1], self.mask)) if isinstance(step, tuple) else step

    def update(self, context: Context, event: Op) -> Generator:
        mask = self.mask(context.concurrency, context.threads)
        if not mask & context.get_process_bit(event.process):
            return self
        source = self.source.update(context.restrict_to_threads(mask), event)
        return self if source is self.source else _ThreadRestrictedGenerator(source, self.mask)


def on_threads(predicate: Callable[[Thread], bool], source: Source) -> Generator:
    """Restrict the source to the threads that satisfy the predicate. It receives only their events.

    The predicate must be pure, because its results are cached.
    """
    # The cache belongs to the generator. A global one would keep alive all that a predicate refers to.
    return _ThreadRestrictedGenerator(to_generator(source), cache(partial(_filter_thread_mask, predicate)))


def _is_client(thread: Thread) -> bool:
    return thread != NEMESIS


def _is_nemesis(thread: Thread) -> bool:
    return thread == NEMESIS


def clients(source: Source) -> Generator:
    """Restrict the source to the client threads."""
    return on_threads(_is_client, source)


def nemesis(source: Source) -> Generator:
    """Restrict the source to the nemesis thread."""
    return on_threads(_is_nemesis, source)


class _PerThreadGenerator(msgspec.Struct, frozen=True):
    """A generator that gives each thread, or each process, its own copy of a source generator.

    The field `fresh` holds the unused source. A copy is created when it is first needed.
    """

    fresh: Generator
    by: Literal["thread", "process"]
    copies: dict[Thread, Generator]

    def op(self, context: Context) -> Step:
        soonest = _EarliestStepSelector(context)
        for name in context.iter_threads_in_mask(context.free):
            bit = context.get_thread_bit(name)
            owner = name if self.by == "thread" else context.processes[bit.bit_length() - 1]
            soonest.keep_step_if_earliest(
                self.copies.get(owner, self.fresh).op(context.restrict_to_threads(bit)), owner
            )
        if soonest.step is not None:
            operation, source = soonest.step
            return operation, _PerThreadGenerator(self.fresh, self.by, {**self.copies, soonest.which: source})
        if soonest.pending or context.free != context.threads:
            return PENDING  # a busy thread's copy may have more
        return None

    def update(self, context: Context, event: Op) -> Generator:
        thread = context.get_thread_of_process(event.process)
        owner = thread if self.by == "thread" else event.process
        copy = self.copies.get(owner)
        if copy is None:
            return self
        updated = copy.update(context.restrict_to_threads(context.get_thread_bit(thread)), event)
        return (
            self
            if updated is copy
            else _PerThreadGenerator(self.fresh, self.by, {**self.copies, owner: updated})
        )


def each_thread(source: Source) -> Generator:
    """Run an independent copy of the source on every thread."""
    return _PerThreadGenerator(to_generator(source), "thread", {})


def each_process(source: Source) -> Generator:
    """Run an independent copy of the source in every process. After a crash, a thread starts a new copy."""
    return _PerThreadGenerator(to_generator(source), "process", {})


class _ReservedThreadsGenerator(msgspec.Struct, frozen=True):
    counts: tuple[int, ...]
    sources: tuple[Generator, ...]
    """One generator for each count, followed by the default generator."""
    masked_threads: int = 0
    masks: tuple[int, ...] = ()

    def op(self, context: Context) -> Step:
        masks = self._compute_thread_masks(context)
        soonest = _EarliestStepSelector(context)
        for index, (mask, source) in enumerate(zip(masks, self.sources, strict=True)):
            if mask:
                soonest.keep_step_if_earliest(
                    source.op(context.restrict_to_threads(mask)), index, mask.bit_count()
                )
        if soonest.step is None:
            return PENDING if soonest.pending else None
        operation, source = soonest.step
        return operation, _ReservedThreadsGenerator(
            self.counts, replace_generator_at(self.sources, soonest.which, source), context.threads, masks
        )

    def update(self, context: Context, event: Op) -> Generator:
        bit = context.get_process_bit(event.process)
        for index, mask in enumerate(self._compute_thread_masks(context)):
            if mask & bit:
                source = self.sources[index].update(context.restrict_to_threads(mask), event)
                return msgspec.structs.replace(
                    self, sources=replace_generator_at(self.sources, index, source)
                )
        return self

    def _compute_thread_masks(self, context: Context) -> tuple[int, ...]:
        if context.threads == self.masked_threads:
            return self.masks
        left = context.threads
        masks = []
        for count in self.counts:
            mask = 0
            for _ in range(count):
                mask |= left & -left
                left &= left - 1 if left else 0
            masks.append(mask)
        return (*masks, left)


def reserve(*reservations: tuple[int, Source], default: Source = None) -> Generator:
    """Assign a fixed number of threads to each source, and the remaining threads to `default`.

    With `reserve((5, writes), (2, cas), default=reads)`, five threads write, two compare-and-set, and the
    rest read. Operations for the same time are chosen at random, weighted by their sources' thread counts.
    """
    counts = tuple(count for count, _ in reservations)
    return _ReservedThreadsGenerator(
        counts, (*(to_generator(source) for _, source in reservations), to_generator(default))
    )
