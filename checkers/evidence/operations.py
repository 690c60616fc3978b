"""The requirement that each kind of operation works again after the last heal.

Rules
-----
1. A failure within the system's time to recover says nothing. Only *late* failures count against it.
2. Many operations also fail on a healthy node. So a kind has stopped working only if its failures in a row
   are too many for chance, given how often it succeeded before.
3. A workload may stop generating a kind, such as its set-up. That is reported, and costs the pass only if
   the workload requires the kind.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass, field

from splitbrain.checkers.evidence.requirement import DRAWS_MAX, Collector, Finding, ObservedRun, Requirement
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import Op

WRITING_TRANSACTION = "writing txn"

LATE_FAILURES_MIN = 3
PROBABILITY_MAX = 1e-5
"""How improbable a series of failures must be for a healthy system."""

_LISTED_MAX = 8


def classify_operation(op: Op) -> str | None:
    """Return the operation's function. A `txn` with a micro-operation that writes is a kind of its own."""
    micros = op.value if op.f == "txn" and isinstance(op.value, list | tuple) else ()
    writes = any(isinstance(micro, list | tuple) and micro and micro[0] != "r" for micro in micros)
    return WRITING_TRANSACTION if writes else op.f


@dataclass(frozen=True)
class OperationsRecover(Requirement):
    """The requirement that each kind of operation that once worked also succeeds after the last heal.

    For example, `OperationsRecover(required=["buy"])`. The recovery keeps the clients running until that has
    happened, or the system's time to recover is over.
    """

    required: Sequence[str] = ()
    """The kinds that must succeed then. Another kind need not if the workload no longer sends it, or if
    the system only declines it with `ErrorCode.CONFLICT`, like the purchase of an item that is sold out."""
    classify: Callable[[Op], str | None] = classify_operation
    """Returns the kind of a completion, or None to ignore it. By default, the kind is the function."""
    grace_seconds: float = 0.0
    """How long operations may still fail after the recovery, such as until an abandoned lock expires."""

    def create_collector(self, functions: Set[str], nodes: Set[str]) -> Collector:
        return _SuccessCollector(self, functions)

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        if run.heal_ns is None:
            yield Finding("untested", "recovery", "Recovery was not tested: a fault may have lasted.")
            return
        deadline_ns = run.heal_ns + round((run.recovery_seconds + self.grace_seconds) * 1e9)
        kinds = defaultdict(_Attempts, {kind: _Attempts() for kind in self.required})
        for began_ns, op in run.iter_completed():
            if (kind := self.classify_attempt(op)) is not None:
                kinds[kind].record(op, began_ns >= run.heal_ns, began_ns >= deadline_ns)
        recovered, untried = [], []
        for kind, attempts in sorted(kinds.items()):
            if attempts.has_stopped_working():
                yield self._describe_failures(run, kind, attempts)
            elif attempts.has_recovered:
                recovered.append(kind)
            elif kind in self.required or (attempts.successes and attempts.late >= LATE_FAILURES_MIN):
                yield self._describe_failures(run, kind, attempts)
            elif attempts.successes:
                untried.append(kind)
        if recovered:
            yield Finding("tested", "recovery", f"Succeeded{run.after_heal}: {_format_kinds(recovered)}.")
        if untried:
            sentence = f"Too few attempts after the last heal to test recovery: {_format_kinds(untried)}."
            yield Finding("untested" if recovered else "missing", "recovery", sentence, needs_recovery=True)

    def classify_attempt(self, op: Op) -> str | None:
        """Return the kind of a completion, or None if the completion says nothing about recovery."""
        if op.type == "ok":
            return self.classify(op)
        if op.error_code in (ErrorCode.NOT_SENT, ErrorCode.UNSUPPORTED):
            return None
        kind = self.classify(op)
        return None if op.error_code == ErrorCode.CONFLICT and kind not in self.required else kind

    def _describe_failures(self, run: ObservedRun, kind: str, attempts: _Attempts) -> Finding:
        last = attempts.last_failure
        if last is None:
            sentence = f"No {kind} was attempted{run.after_heal}. Raise --rate or --concurrency."
            return Finding("missing", "recovery", sentence, needs_recovery=True)
        sentence = (
            f"No {kind} succeeded on {', '.join(sorted(attempts.nodes))} in {attempts.failures:,} attempts "
            f"and {(last.time - (run.heal_ns or 0)) / 1e9:.1f} s{run.after_heal} "
            f"(bound {run.recovery_seconds + self.grace_seconds:g} s); the last: {last.error}."
        )
        if attempts.has_stopped_working():
            return Finding("unrecovered", "not-recovered", sentence, needs_recovery=True, example=last)
        advice = " That is too few attempts to blame the system: raise --rate." if attempts.successes else ""
        return Finding("missing", "recovery", sentence + advice, needs_recovery=True, example=last)


@dataclass(slots=True)
class _Attempts:
    """The outcomes of one kind of operation, up to its first success after the last heal."""

    before_heal: int = 0
    successes: int = 0
    """Of the attempts before the heal."""
    success_rate: float = 0.0
    """Their share, up to the last of them. It errs low, because it includes the faults."""
    failures: int = 0
    """After the heal."""
    late: int = 0
    nodes: set[str] = field(default_factory=set)
    last_failure: Op | None = None
    has_recovered: bool = False

    def record(self, op: Op, is_after_heal: bool, is_late: bool) -> None:
        if not is_after_heal:
            self.before_heal += 1
            if op.type == "ok":
                self.successes += 1
                self.success_rate = self.successes / (self.before_heal + 1)
        elif op.type == "ok":
            self.has_recovered = True
        elif not self.has_recovered:
            self.failures += 1
            self.late += is_late
            self.nodes.add(str(op.node))
            self.last_failure = op

    def has_stopped_working(self) -> bool:
        # Timeouts and missing connections need no statistics: a healthy node does not cause them.
        last = self.last_failure
        is_down = last is not None and last.error_code in (ErrorCode.TIMEOUT, ErrorCode.NO_CONNECTION)
        if not self.successes or self.late < LATE_FAILURES_MIN:
            return False
        if self.has_recovered:
            return (1 - self.success_rate) ** self.late < PROBABILITY_MAX
        return is_down or (1 - self.success_rate) ** self.failures < PROBABILITY_MAX


class _SuccessCollector:
    """Waits for a success of each required kind, and of each other kind that the workload still sends."""

    def __init__(self, requirement: OperationsRecover, functions: Set[str]) -> None:
        self._requirement = requirement
        self._functions = functions
        self._undrawn = set(functions)
        self._succeeded: set[str] = set()
        self._failed_at: dict[str, int] = {}
        """For each kind without a success, the count of operations at its last failure."""
        self._count = 0

    def record(self, completion: Op) -> None:
        self._count += 1
        if (kind := self._requirement.classify_attempt(completion)) is None:
            return
        self._undrawn.discard(completion.f)
        if completion.type == "ok":
            self._succeeded.add(kind)
            self._failed_at.pop(kind, None)
        elif kind not in self._succeeded and completion.f in self._functions:
            self._failed_at[kind] = self._count

    def is_complete(self) -> bool:
        if not self._succeeded.issuperset(self._requirement.required):
            return False
        last_failure = max(self._failed_at.values(), default=0)
        return not (self._undrawn or self._failed_at) or self._count >= last_failure + DRAWS_MAX


def _format_kinds(kinds: Sequence[str]) -> str:
    more = len(kinds) - _LISTED_MAX
    return ", ".join(kinds[:_LISTED_MAX]) + (f" and {more} more" if more > 0 else "")
