"""The check that an operation recorded as `fail` was applied nowhere.

A program's `InvariantChecker` reports each change that is requested of a process, and each effect that a
change has. A change is any hashable value that stays the same on its way through the cluster, such as a log
entry's bytes.

Rules
-----
1. A request belongs to the operation that last wrote to its connection (`ConnectionEnd.write`). Other
   requests belong to no operation: the system's own, and those that a client marks as
   `exclude_from_current_attempt`.
2. A request has at most one effect, however many nodes apply it. A request that the state machine refuses,
   such as a compare-and-set, has none.
3. Equal changes cannot be told apart. So the promise is broken when a change has more effects than it has
   requests that did not fail, and one request did fail.
4. The ledger only listens: it draws no random number, and schedules nothing before a violation.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol, runtime_checkable

import msgspec

from splitbrain.harness.history import Op
from splitbrain.harness.worlds.attempts import ATTEMPT, OperationAttempt
from splitbrain.harness.worlds.errors import InvariantReport

INVARIANT = "Failed Operations Have No Effect"


@runtime_checkable
class WriteReporter(Protocol):
    """An `InvariantChecker` that can also report requested and applied writes to a
    `WriteTracker`."""

    def report_to(self, ledger: WriteTracker) -> None:
        """Start notifying the tracker `ledger` whenever a process receives a write request or applies a
        write.

        This affects only the processes that start after this call.
        """
        ...


@dataclass(slots=True)
class _TrackedWrite:
    """The information that `WriteTracker` keeps about one write.

    It has the number of times that the write was requested, the client operations that requested it, and its
    effects.
    """

    requests: int = 0
    attempts: list[OperationAttempt] = field(default_factory=list)
    effects: dict[Hashable, str] = field(default_factory=dict)
    """The description of each effect, as it was first seen."""


class WriteTracker:
    """A record of the writes that were requested and applied in a simulated cluster.

    It reports a violation if an operation that was recorded as `fail` took effect.
    """

    def __init__(self, on_violation: Callable[[str], None]) -> None:
        self._on_violation = on_violation
        self._accounts: defaultdict[Hashable, _TrackedWrite] = defaultdict(_TrackedWrite)

    def record_request(self, write: Hashable) -> None:
        """Record that a node received a request for `write`.

        Call this in the context of the connection on which the request arrived, because that context
        identifies the client operation.
        """
        tracked_write = self._accounts[write]
        tracked_write.requests += 1
        if (attempt := ATTEMPT.get()) is not None:
            tracked_write.attempts.append(attempt)
            attempt.on_fail.append(partial(self._check_failed_writes_had_no_effect, tracked_write))

    def record_internal_write_request(self, write: Hashable) -> None:
        """Record a write request that originates in the system under test, and not in a client operation."""
        self._accounts[write].requests += 1

    def record_applied_write(self, write: Hashable, effect: Hashable, description: str) -> None:
        """Record that a node applied `write`.

        `effect` identifies this application of the write. All replicas that apply the same request must pass
        an equal value, so that it counts only once. `description` is shown if a violation is reported.
        """
        tracked_write = self._accounts.get(write)
        if tracked_write is not None and effect not in tracked_write.effects:
            tracked_write.effects[effect] = description
            self._check_failed_writes_had_no_effect(tracked_write)

    def _check_failed_writes_had_no_effect(self, tracked_write: _TrackedWrite) -> None:
        if not tracked_write.effects:
            return
        failed = [one.completion for one in tracked_write.attempts if one.has_failed and one.completion]
        if failed and len(tracked_write.effects) > tracked_write.requests - len(failed):
            *others, last = failed
            alike = f" (or one of {len(others)} other failed operations with an equal request)" * bool(others)
            *_, effect = tracked_write.effects.values()
            text = f"{INVARIANT}: {_describe_failed_operation(last)}{alike}, but {effect}"
            self._on_violation(InvariantReport(text, INVARIANT))


def _describe_failed_operation(op: Op) -> str:
    words = [op.f, *([] if op.key is None else [str(op.key)])]
    if op.value is not None:
        words.append(msgspec.json.encode(op.value).decode())
    operation = f"`{' '.join(words)}` of process {op.process} on {op.node}"
    return f"event {op.index} records {operation} as failed ({op.error})"
