"""A generator that emits a scenario's operations at their recorded times, on their recorded threads."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.history import Op


class Invocation(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A client operation in a scenario, stored as `[at, thread, f, key, value]`. `at` is in seconds."""

    at: Annotated[float, msgspec.Meta(ge=0)]
    thread: int
    f: str
    key: int | str | None = None
    value: Any = None


class ScriptedGenerator(msgspec.Struct, frozen=True):
    """A generator that replays a scenario's client operations at their recorded times.

    The field `left` holds the remaining operations, sorted by time. If an operation's thread is busy, the
    operation waits. Operations of other threads do not wait for it.
    """

    left: tuple[Invocation, ...]

    def op(self, context: Context) -> Step:
        busy = 0
        for position, invocation in enumerate(self.left):
            bit = 1 << invocation.thread
            if busy & bit:
                continue
            if not context.free & bit:
                busy |= bit
                continue
            operation = Operation(
                invocation.f,
                invocation.value,
                invocation.key,
                context.processes[invocation.thread],
                max(context.time, nanoseconds(invocation.at)),
            )
            return operation, ScriptedGenerator((*self.left[:position], *self.left[position + 1 :]))
        return PENDING if self.left else None

    def update(self, context: Context, event: Op) -> Generator:
        return self
