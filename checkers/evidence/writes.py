"""The requirement that a workload's writes do not all fail after the last heal.

A system that has become read-only keeps every promise of safety. So no declaration excuses that: not the code
of a refusal, and not the workload's own requirements.

A workload's own function may be a read or a write. A kind that always fails is taken for a write, but a
success counts as one only if something shows that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import WRITING_TRANSACTION, classify_operation
from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.checkers.evidence.visibility import WritesAreSeen
from splitbrain.checkers.service_account import UNSENT
from splitbrain.harness.history import Op

_READING_KINDS = ("read", "exists", "dequeue", "txn")
_WRITING_KINDS = ("write", "cas", "add", "enqueue", WRITING_TRANSACTION)


@dataclass(frozen=True)
class SomeWriteSucceeds(Requirement):
    """The requirement that a write succeeds after the last heal, if any was attempted."""

    declared: Sequence[Requirement]
    """The workload's requirements, which may say what its writes are."""
    acts_like: Mapping[str, str]
    """`WorkloadProfile.acts_like`."""
    is_built_in: bool
    """Whether the workload is built in. Those with reads under other names require their writes anyway."""

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        failures: dict[str, Op] = {}
        succeeded: set[str] = set()
        for invoke, done in _iter_operations_after_heal(run):
            if done.type != "ok":
                if done.error_code not in UNSENT and self._may_write(invoke):
                    failures[invoke.f] = done
            elif self._has_written(invoke, done):
                return
            elif self._may_write(invoke):
                succeeded.add(invoke.f)
        if not (failing := sorted(failures.keys() - succeeded)):
            return
        last = failures[failing[0]]
        sentence = (
            f"No write succeeded{run.after_heal}: each {failing[0]} failed; the last: {last.error}. "
            "If the system has only run out of something, such as items to sell, start it with more."
        )
        if succeeded:
            sentence += f" If {min(succeeded)} is a write, let `WritesAreSeen` list it."
        yield Finding("missing", "recovery", sentence, needs_recovery=True, example=last)

    def _may_write(self, invoke: Op) -> bool:
        return self._classify(invoke) not in _READING_KINDS

    def _has_written(self, invoke: Op, done: Op) -> bool:
        if self._may_write(invoke):
            is_only_acknowledged = invoke.value is not None and done.value == invoke.value
            if self.is_built_in or is_only_acknowledged or self._classify(invoke) in _WRITING_KINDS:
                return True
        listers = (one.list_accesses for one in self.declared if isinstance(one, WritesAreSeen))
        return any(mode == "w" for list_accesses in listers for mode, _, _ in list_accesses(done))

    def _classify(self, invoke: Op) -> str | None:
        return classify_operation(replace(invoke, f=self.acts_like.get(invoke.f, invoke.f)))


def _iter_operations_after_heal(run: ObservedRun) -> Iterator[tuple[Op, Op]]:
    """Yield the invocation and completion of each operation that began after the last heal."""
    if run.heal_ns is None:
        return
    history, operations = run.history, run.history.operations
    for row in np.flatnonzero((operations.complete >= 0) & (history.time[operations.invoke] >= run.heal_ns)):
        yield history.ops[int(operations.invoke[row])], history.ops[int(operations.complete[row])]
