"""The generator protocol, its context, and the generators that literals convert to.

The package's docstring has the rules.
"""

from __future__ import annotations

import enum
import inspect
from collections.abc import Callable, Iterable, Iterator
from functools import singledispatch
from math import floor
from random import Random
from typing import Any, Final, Literal, Protocol, TypeAlias, TypeGuard

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.harness.history import NEMESIS, Op

SECOND = 1_000_000_000
"""Nanoseconds in a second."""

Thread = int | str
"""The name of a thread: a client's number from 0 to concurrency - 1, or "nemesis"."""


class Pending(enum.Enum):
    """The type of `PENDING`, which a generator returns when it has no operation now but may have one
    later."""

    PENDING = "pending"


PENDING: Final = Pending.PENDING
"""The step of a generator that has no operation yet, but may have one after the next event."""


class Operation(msgspec.Struct, frozen=True, gc=False):
    """An action for a client or the nemesis to perform, such as a read or a write.

        Operation("read", key="x")
        Operation("write", 3, key="x")
        Operation("cas", [3, 4], key="x")

    A workload usually leaves `process` and `time` unset, and the generator fills them in. The history records
    an operation as two `Op` events: its invocation and its completion.
    """

    f: str
    """The name of the function, such as "read", "write" or "cas"."""
    value: Any = None
    """The function's argument. It must be a JSON value."""
    key: int | str | None = None
    """The object to operate on, if the workload has several independent objects. For the nemesis, the
    fault that the operation belongs to, which its events have as `Op.fault_id`. They have a key
    from your own `Package` as `Op.key` too."""
    process: int | str | None = None
    """The process that performs the operation. None means any free process."""
    time: int | None = None
    """The start time, in nanoseconds since the run began. None means as soon as possible."""
    kind: Literal["invoke", "sleep", "log"] = "invoke"
    """The kind of action. `sleep` and `log` occupy a thread, but are not recorded in the history."""
    _own_key: int | str | UnsetType | None = UNSET
    """The key that the operation had before the harness put a fault's identity into `key`."""


def identify_fault(operation: Operation, identity: int | str | None, own_key: int | str | None) -> Operation:
    """Return a nemesis's operation with a fault's identity as its key. Its events get `own_key` as theirs."""
    return msgspec.structs.replace(operation, key=identity, _own_key=own_key)


def get_own_key(operation: Operation) -> int | str | None:
    """Return the key that the operation's author gave it."""
    return operation.key if operation._own_key is UNSET else operation._own_key


class _SplitMix64(Random):
    """A random number generator that is cheap to reseed. `Random` fills 2.5 KB of state for each seed.

    The algorithm is SplitMix64 (Steele et al., Fast Splittable Pseudorandom Number Generators, OOPSLA 2014).
    """

    __slots__ = ("_x", "gauss_next")

    def seek(self, position: int) -> None:
        """Jump to a position in the random sequence. The same position always gives the same numbers."""
        self._x = position
        self.gauss_next = None  # discard the value that `gauss` has cached

    def random(self) -> float:
        return (self._next_bits() >> 11) * 2.0**-53

    def getrandbits(self, k: int, /) -> int:
        bits = 0
        for _ in range(0, k, 64):
            bits = bits << 64 | self._next_bits()
        return bits >> -k % 64

    def _next_bits(self) -> int:
        """Return the next 64 random bits."""
        self._x = x = (self._x + 0x9E3779B97F4A7C15) & 0xFFFFFFFFFFFFFFFF
        x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & 0xFFFFFFFFFFFFFFFF
        x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & 0xFFFFFFFFFFFFFFFF
        return x ^ (x >> 31)


class RandomStreams:
    """Named random streams derived from one seed. Draws from one stream do not affect the others."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._bases: dict[str, int] = {}
        self._stream = _SplitMix64(0)

    def seek_stream(self, name: str, position: int) -> Random:
        """Return the random stream `name`, moved to `position`. The same arguments always give the same
        numbers.

        All calls reuse one `Random` object, so the result is only valid until the next call.
        """
        base = self._bases.get(name)
        if base is None:
            # Seeding with a string hashes it with SHA-512: the same in every process and version.
            base = self._bases[name] = Random(f"{self.seed}/{name}").getrandbits(64)
        self._stream.seek(base + position)
        return self._stream


class Context(msgspec.Struct, frozen=True, gc=False):
    """The state of the run as a generator sees it: the time, the threads, and a source of randomness."""

    time: int
    """Nanoseconds since the run began."""
    concurrency: int
    """The number of client threads in the whole run."""
    threads: int
    """Mask of the threads that this generator may use."""
    free: int
    """Mask of those `threads` that have no operation in flight."""
    processes: tuple[int | str, ...]
    """Each thread's process: index i for thread i, the last for the nemesis."""
    random: Random
    streams: RandomStreams

    @staticmethod
    def initial(concurrency: int, seed: int = 0) -> Context:
        """Return the context at the start of a run: the time is 0, and all threads are free."""
        all_threads = (1 << (concurrency + 1)) - 1
        return Context(
            0,
            concurrency,
            all_threads,
            all_threads,
            (*range(concurrency), NEMESIS),
            Random(seed),
            RandomStreams(seed),
        )

    def restrict_to_threads(self, mask: int) -> Context:
        """Return a copy of the context that is restricted to the threads in the bit mask `mask`."""
        return Context(
            self.time,
            self.concurrency,
            self.threads & mask,
            self.free & mask,
            self.processes,
            self.random,
            self.streams,
        )

    def with_random_stream(self, stream: Random) -> Context:
        """Return a copy of the context that draws its random numbers from `stream`."""
        return Context(
            self.time, self.concurrency, self.threads, self.free, self.processes, stream, self.streams
        )

    def with_time(self, time: int) -> Context:
        """Return a copy of the context with its time set to `time`."""
        return Context(
            time, self.concurrency, self.threads, self.free, self.processes, self.random, self.streams
        )

    def with_thread_busy(self, thread: Thread) -> Context:
        """Return a copy of the context in which the thread is busy."""
        free = self.free & ~self.get_thread_bit(thread)
        return Context(
            self.time, self.concurrency, self.threads, free, self.processes, self.random, self.streams
        )

    def with_thread_free(self, thread: Thread) -> Context:
        """Return a copy of the context in which the thread is free."""
        free = self.free | self.get_thread_bit(thread)
        return Context(
            self.time, self.concurrency, self.threads, free, self.processes, self.random, self.streams
        )

    def with_new_process(self, thread: Thread) -> Context:
        """Return a copy of the context in which the thread runs a new process, as it must after an operation
        with an unknown outcome (`info`).

        The new process number is the old one plus `concurrency`. The nemesis thread is left unchanged.
        """
        if isinstance(thread, str):
            return self
        processes = list(self.processes)
        process = processes[thread]
        assert isinstance(process, int)
        processes[thread] = process + self.concurrency
        return msgspec.structs.replace(self, processes=tuple(processes))

    def get_thread_bit(self, thread: Thread) -> int:
        """Return the bit mask that contains only this thread."""
        return 1 << self.concurrency if isinstance(thread, str) else 1 << thread

    def get_process_bit(self, process: int | str) -> int:
        """Return the bit mask that contains only the thread on which a process runs or ran."""
        return 1 << (self.concurrency if isinstance(process, str) else process % self.concurrency)

    def get_thread_of_process(self, process: int | str) -> Thread:
        """Return the thread on which a process runs or ran."""
        return process if isinstance(process, str) else process % self.concurrency

    def iter_threads_in_mask(self, mask: int) -> Iterator[Thread]:
        """Yield the threads in a mask, in ascending order, with the nemesis last."""
        while mask:
            lowest = mask & -mask
            index = lowest.bit_length() - 1
            yield NEMESIS if index == self.concurrency else index
            mask ^= lowest

    @property
    def client_mask(self) -> int:
        """The mask of all client threads of the run."""
        return (1 << self.concurrency) - 1

    @property
    def nemesis_mask(self) -> int:
        """The mask that contains only the nemesis thread."""
        return 1 << self.concurrency

    def is_free(self, process: int | str) -> bool:
        """Return whether the process can start an operation.

        It can if its thread is idle, and the thread has not moved on to a new process after an `info`
        outcome.
        """
        if isinstance(process, str):
            return process == NEMESIS and bool(self.free & self.nemesis_mask)
        thread = process % self.concurrency
        return bool(self.free & (1 << thread)) and self.processes[thread] == process

    def choose_free_process(self) -> int | str | None:
        """Return a free process chosen uniformly at random, or None if all are busy."""
        free = self.free
        if not free:
            return None
        if free & (free - 1):  # more than one
            skipped = floor(self.random.random() * free.bit_count())
            while skipped:
                free &= free - 1
                skipped -= 1
        return self.processes[(free & -free).bit_length() - 1]


class Generator(Protocol):
    """An immutable schedule of operations. The docstring of `splitbrain.generator` has the contract."""

    def op(self, context: Context) -> Step:
        """Return `(operation, next generator)`, `PENDING`, or None if exhausted. Must have no side
        effects."""
        ...

    def update(self, context: Context, event: Op) -> Generator:
        """Return the generator to continue with after the event. `context` already reflects the event."""
        ...


Step: TypeAlias = tuple[Operation, Generator] | Pending | None
Source: TypeAlias = (
    Generator | Operation | Iterable[Any] | Callable[[], Any] | Callable[[Context], Any] | None
)
"""A generator, or a literal that `to_generator` converts to one: None, an `Operation`, an iterable of
sources, or a function that returns a source. The nested sources are typed `Any`, because mypy cannot express
the recursion."""


class GeneratorError(Exception):
    """A violation of the generator contract. The message names the generator and what it returned."""


def fill_in_process_and_time(operation: Operation, context: Context) -> Operation | Pending:
    """Fill in the operation's process and time. Return PENDING if no suitable process is free."""
    process = operation.process
    if process is None:
        process = context.choose_free_process()
        if process is None:
            return PENDING
    elif not context.is_free(process):
        return PENDING
    time = operation.time
    if time is None or time < context.time:
        time = context.time
    return Operation(
        operation.f, operation.value, operation.key, process, time, operation.kind, operation._own_key
    )


def is_generator(source: object) -> TypeGuard[Generator]:
    """Return whether `source` implements the `Generator` protocol, that is, has `op` and `update`.

    This function replaces `isinstance`, which is too slow with a Protocol.
    """
    return hasattr(source, "op") and hasattr(source, "update")


@singledispatch
def is_reactive(generator: Generator) -> bool:
    """Return whether the generator, or any generator that it turns into, may react to an event.

    If not, the run loop does not call `update`. A class is reactive unless it registers another rule here.
    """
    return True


def to_generator(source: Source) -> Generator:
    """Convert a source (None, an operation, an iterable, a function or a generator) to a generator.

    Raises GeneratorError for any other value.
    """
    if source is None:
        return EXHAUSTED
    if isinstance(source, Operation):
        return SingleOperationGenerator(source)
    if is_generator(source):
        return source
    if isinstance(source, str | bytes | dict):
        raise GeneratorError(f"{source!r} is not a generator: write Operation(f, value) for an operation")
    if isinstance(source, Iterable):
        return IterableGenerator(LazyListNode.from_iterator(iter(source)), None)
    if callable(source):
        return FunctionGenerator(source, _has_context_parameter(source), None)
    raise GeneratorError(f"{source!r} is not a generator, Operation, iterable, function or None")


def _has_context_parameter(function: Callable[..., Any]) -> bool:
    """Return whether a source function expects the `Context` as an argument, that is, has one required
    parameter.

    Parameters with defaults, as in `lambda k=k:`, do not count. Raises GeneratorError if several are
    required.
    """
    required = [
        parameter
        for parameter in inspect.signature(function).parameters.values()
        if parameter.default is parameter.empty
        and parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
    ]
    if len(required) > 1:
        raise GeneratorError(f"{function!r} must take no argument, or the context alone")
    return bool(required)


class ExhaustedGenerator(msgspec.Struct, frozen=True):
    """A generator with no operations."""

    def op(self, context: Context) -> Step:
        return None

    def update(self, context: Context, event: Op) -> Generator:
        return self


EXHAUSTED = ExhaustedGenerator()
is_reactive.register(ExhaustedGenerator, lambda _: False)


class SingleOperationGenerator(msgspec.Struct, frozen=True):
    """A generator that emits one operation."""

    operation: Operation

    def op(self, context: Context) -> Step:
        operation = fill_in_process_and_time(self.operation, context)
        return PENDING if operation is PENDING else (operation, EXHAUSTED)

    def update(self, context: Context, event: Op) -> Generator:
        return self


is_reactive.register(SingleOperationGenerator, lambda _: False)


class LazyListNode:
    """A node of a linked list whose elements are taken from an iterator on demand.

    Unlike the iterator, the list can be read repeatedly. Nodes that no generator refers to are freed.
    """

    __slots__ = ("_rest", "_source", "element")

    def __init__(self, element: Any, source: Iterator[Any]) -> None:
        self.element = element
        self._source: Iterator[Any] | None = source
        self._rest: LazyListNode | None = None

    @property
    def next_node(self) -> LazyListNode | None:
        """The next node of the list, or None if this is the last one."""
        if self._source is not None:
            self._rest = LazyListNode.from_iterator(self._source)
            self._source = None
        return self._rest

    @staticmethod
    def from_iterator(source: Iterator[Any]) -> LazyListNode | None:
        """Return a list node with the iterator's next element, or None if the iterator is exhausted."""
        try:
            return LazyListNode(next(source), source)
        except StopIteration:
            return None


class IterableGenerator(msgspec.Struct, frozen=True):
    """A generator made from an iterable of operations or other generators, which it emits one after another.

    Events are passed only to the element that is currently being emitted.
    """

    cell: LazyListNode | None
    current: Generator | None
    """The generator of the cell's element, once it has started."""

    def op(self, context: Context) -> Step:
        cell, current = self.cell, self.current
        while cell is not None:
            if current is None:
                if isinstance(cell.element, Operation):
                    operation = fill_in_process_and_time(cell.element, context)
                    return (
                        PENDING
                        if operation is PENDING
                        else (operation, IterableGenerator(cell.next_node, None))
                    )
                current = to_generator(cell.element)
            step = current.op(context)
            if isinstance(step, tuple):
                return step[0], IterableGenerator(cell, step[1])
            if step is PENDING:
                return PENDING
            cell, current = cell.next_node, None
        return None

    def update(self, context: Context, event: Op) -> Generator:
        if self.current is None:
            return self
        current = self.current.update(context, event)
        return self if current is self.current else IterableGenerator(self.cell, current)


class FunctionGenerator(msgspec.Struct, frozen=True):
    """A generator that calls a function and emits what it returns, over and over, until it returns None."""

    function: Callable[..., Any]
    takes_context: bool
    current: Generator | None
    """The rest of the source that the last call returned, if any."""

    def op(self, context: Context) -> Step:
        if not context.free:
            return PENDING  # skip the call: its result would be discarded
        current, exhausted = self.current, 0
        while exhausted < 1000:
            if current is None:
                result = self.function(context) if self.takes_context else self.function()
                if isinstance(result, Operation):
                    operation = fill_in_process_and_time(result, context)
                    rest = self if self.current is None else self._copy_with_current_source(None)
                    return PENDING if operation is PENDING else (operation, rest)
                if result is None:
                    return None
                if isinstance(result, Pending):
                    return PENDING
                current = to_generator(result)
            step = current.op(context)
            if isinstance(step, tuple):
                return step[0], self._copy_with_current_source(step[1])
            if step is PENDING:
                return PENDING
            current, exhausted = None, exhausted + 1
        raise GeneratorError(f"{self.function!r} returned 1000 exhausted generators: return None to end")

    def update(self, context: Context, event: Op) -> Generator:
        return (
            self
            if self.current is None
            else self._copy_with_current_source(self.current.update(context, event))
        )

    def _copy_with_current_source(self, current: Generator | None) -> FunctionGenerator:
        return (
            self if current is self.current else FunctionGenerator(self.function, self.takes_context, current)
        )


class GeneratorWrapper(msgspec.Struct, frozen=True):
    """Base class of generators that wrap one source and pass every event on to it."""

    source: Generator

    def op(self, context: Context) -> Step:
        raise NotImplementedError

    def update(self, context: Context, event: Op) -> Generator:
        source = self.source.update(context, event)
        return self if source is self.source else msgspec.structs.replace(self, source=source)


class PassiveWrapper(GeneratorWrapper, frozen=True):
    """Base class of wrappers that need events only for their source, and never switch to another source."""


@is_reactive.register(PassiveWrapper)
def _has_reactive_source(generator: Generator) -> bool:
    while isinstance(generator, PassiveWrapper):  # without recursion, because each phase adds wrappers
        generator = generator.source
    return is_reactive(generator)


def replace_generator_at(
    sources: tuple[Generator, ...], index: int, source: Generator
) -> tuple[Generator, ...]:
    """Return a copy of `sources` that has `source` at `index`. If it is there already, return `sources`
    itself."""
    if sources[index] is source:
        return sources
    return (*sources[:index], source, *sources[index + 1 :])


def update_generators(sources: tuple[Generator, ...], context: Context, event: Op) -> tuple[Generator, ...]:
    """Call `update` on each generator, and return the updated generators.

    If none of them has changed, return the original tuple.
    """
    for index, source in enumerate(sources):
        updated = source.update(context, event)
        if updated is not source:
            sources = replace_generator_at(sources, index, updated)
    return sources
