"""Generators: immutable values that decide which operations happen, when, and on which thread.

    from splitbrain import Operation, generator as gen

    reads = gen.repeat(Operation("read"))
    writes = (Operation("write", value) for value in itertools.count())
    source = gen.time_limit(30, gen.stagger(0.1, gen.mix(reads, writes)))

Rules
-----
1. A generator is immutable, and `op(context)` has no side effects. It returns `(operation, next)`,
   `PENDING` (nothing yet: call again after the next event) or `None` (exhausted).
2. An operation may be in the future (`operation.time > context.time`). The caller then discards `next`,
   waits, and calls `op` again, because an event may have happened in between.
3. `update(context, event)` passes an invocation or completion to a generator, and returns the generator to
   continue with. A generator also receives events that it did not cause.
4. Times are integer nanoseconds since the run began. Durations in arguments are seconds, as in asyncio.
5. All randomness comes from `context.random`. `with_own_random_stream(name, ...)` gives a generator its own
   stream, so that a change in one part of a test does not change the draws of the others.

Threads and processes
---------------------
A *thread* performs one operation at a time. Client threads are numbered from 0 to concurrency - 1, and one
more thread is called "nemesis". A *process* is a thread's identity in the history. After an indeterminate
operation, a client thread continues as process + concurrency, so thread = process mod concurrency.

The context tracks which threads are free. A set of threads is a bit mask (bit i for thread i, bit
`concurrency` for the nemesis), so restricting a context to some threads takes one `&`.

Sources
-------
Wherever a generator is expected, these literals are accepted too (`to_generator` converts them):

- `None`: no operations.
- an `Operation`: emitted once, with the time and a free process filled in.
- an iterable of sources: each source in turn.
- a function that takes no argument or the context, and returns a source. When that source is exhausted, the
  function is called again, until it returns None.

The design, and most combinators' names and meanings, follow Jepsen's `jepsen.generator`
(github.com/jepsen-io/generator). A combinator's docstring notes any difference.
`splitbrain.harness.generator.simulate` runs a generator in virtual time.
"""

from __future__ import annotations

from splitbrain.harness.generator.choice import (
    any_of,
    clients,
    each_process,
    each_thread,
    flip_flop,
    mix,
    nemesis,
    on_threads,
    reserve,
    shortest_any,
)
from splitbrain.harness.generator.combinators import (
    concat,
    concurrency_limit,
    cycle,
    filter_operations,
    limit,
    map_operations,
    on_update,
    once,
    phases,
    process_limit,
    rename_operations,
    repeat,
    synchronize,
    then,
    trace,
    until_ok,
    validate,
    with_own_random_stream,
)
from splitbrain.harness.generator.core import (
    EXHAUSTED,
    PENDING,
    SECOND,
    Context,
    Generator,
    GeneratorError,
    Operation,
    Pending,
    RandomStreams,
    Source,
    Step,
    Thread,
    fill_in_process_and_time,
    to_generator,
)
from splitbrain.harness.generator.timing import (
    cycle_times,
    delay,
    log,
    nanoseconds,
    sleep,
    stagger,
    time_limit,
)

__all__ = [
    "EXHAUSTED",
    "PENDING",
    "SECOND",
    "Context",
    "Generator",
    "GeneratorError",
    "Operation",
    "Pending",
    "RandomStreams",
    "Source",
    "Step",
    "Thread",
    "any_of",
    "clients",
    "concat",
    "concurrency_limit",
    "cycle",
    "cycle_times",
    "delay",
    "each_process",
    "each_thread",
    "fill_in_process_and_time",
    "filter_operations",
    "flip_flop",
    "limit",
    "log",
    "map_operations",
    "mix",
    "nanoseconds",
    "nemesis",
    "on_threads",
    "on_update",
    "once",
    "phases",
    "process_limit",
    "rename_operations",
    "repeat",
    "reserve",
    "shortest_any",
    "sleep",
    "stagger",
    "synchronize",
    "then",
    "time_limit",
    "to_generator",
    "trace",
    "until_ok",
    "validate",
    "with_own_random_stream",
]
