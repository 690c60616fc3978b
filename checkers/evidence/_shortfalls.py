"""Finds the stretches of a recovery in which a subject got too few answers, and judges each."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Literal, NamedTuple

import numpy as np

from splitbrain.checkers._common import recovery
from splitbrain.checkers.service_account import ERROR, Attempts
from splitbrain.harness.errors import ErrorCode

DOWN_CODES = (ErrorCode.TIMEOUT, ErrorCode.NO_CONNECTION)
"""The errors that need no statistics, because a healthy node does not cause them."""

SILENCE_SECONDS_MIN = 1.0
_PARTS = 4
"""Lasting errors occur in each of this many parts of a stretch. Two stalls of the machine do not."""


class Bounds(NamedTuple):
    """The time of a heal, the time to recover, and the longest wait if that is only a default."""

    heal_ns: int
    bound_ns: int
    limit_ns: int


@dataclass(frozen=True)
class Stretch:
    """A subject's attempts from the first error of a shortfall to its last."""

    attempts: Attempts
    standard: recovery.Standard
    bounds: Bounds
    since_ns: int
    """The time of the heal, or of the first error if the subject had recovered."""
    relapses: int
    later_answers: int
    """How many answers followed before the next error, or the end of the period."""
    is_open: bool
    """Whether the period ended before the answers had made up for it."""

    @cached_property
    def errors(self) -> Attempts:
        return self.attempts.take(self.attempts.result == ERROR)

    @property
    def answers(self) -> int:
        return len(self.attempts) - len(self.errors)

    @property
    def until_ns(self) -> int:
        return int(self.attempts.ended_ns[-1])

    @property
    def due_ns(self) -> int:
        return max(self.since_ns + self.bounds.bound_ns, self.bounds.heal_ns + self.bounds.limit_ns)

    @property
    def is_intermittent(self) -> bool:
        return self.relapses >= recovery.ATTEMPTS_MIN

    @property
    def is_outage(self) -> bool:
        return recovery.is_below_margin(self.answers, len(self.attempts), self.standard.expected)

    @property
    def is_significant(self) -> bool:
        return self.standard.is_missed(self.answers, len(self.attempts))

    @property
    def may_go_on(self) -> bool:
        """Whether the answers at the end of the period are too few to show that the errors had stopped."""
        share = self.answers / len(self.attempts) if self.is_intermittent else 0.0
        return self.is_open and share**self.later_answers > recovery.LATE_PROBABILITY_MAX

    def has_silence(self) -> bool:
        """Return whether the errors are too many for chance, and nothing was answered for a while."""
        if not self.is_significant:
            return False
        return self.attempts.measure(self.since_ns, self.until_ns).outage >= SILENCE_SECONDS_MIN

    def judge(self) -> Literal["failed", "doubtful"] | None:
        """Return whether the errors outlasted the deadline, and began with the faults. None clears them."""
        late = self.attempts.between(self.due_ns)
        late_errors = len(self.errors.between(self.due_ns))
        if late_errors < recovery.ATTEMPTS_MIN or not self._is_steady():
            return None
        if not self.answers and self.standard.expected and late.has_mostly(*DOWN_CODES):
            return "failed"
        if not (self.is_significant and self.standard.is_still_missed(len(late) - late_errors, len(late))):
            return None
        return "failed" if self.standard.was_better(self.answers, len(self.attempts)) else "doubtful"

    def is_unresolved(self) -> bool:
        """Return whether the subject had answered again, but served worse than before when the run ended."""
        if not (self.relapses and self.may_go_on and self._is_steady()):
            return False
        duration_ns = int(self.attempts.began_ns[-1]) - self.since_ns
        if duration_ns >= self.bounds.bound_ns:  # at a low rate, the attempts are too few for more than doubt
            return self.standard.is_still_missed(self.answers, len(self.attempts))
        if self.is_outage and not (self.later_answers or self.standard.is_proven) and self.has_silence():
            return True
        return self.is_significant and duration_ns >= self.bounds.bound_ns / 2

    def _is_steady(self) -> bool:
        """Return whether the errors are spread over the stretch, and not just one part of the subject's."""
        parts = np.array_split(self.attempts.result == ERROR, _PARTS)
        return self.is_outage or (self.is_intermittent and all(part.any() for part in parts))


def iter_stretches(attempts: Attempts, standard: recovery.Standard, bounds: Bounds) -> Iterator[Stretch]:
    """Yield the outage before a subject's first answer, and then each shortfall of several errors."""
    is_error = attempts.result == ERROR
    if not is_error.any():
        return
    count = len(attempts)
    outage = count if is_error.all() else int(is_error.argmin())
    errors: list[int] = np.flatnonzero(is_error)[outage:].tolist()
    ends = [*errors, count]
    shortfall = recovery.Shortfall(standard)
    if outage:
        first_errors = attempts.take(slice(outage))
        yield Stretch(first_errors, standard, bounds, bounds.heal_ns, 0, ends[0] - outage, outage == count)
    relapses = _find_relapses(attempts) if errors else set()
    first = 0
    for position, next_position in zip(errors, ends[1:], strict=True):
        if not shortfall.debt:
            first = position
        answers = next_position - position - 1
        shortfall.record_error(is_relapse=position in relapses)
        shortfall.record_answers(answers)
        is_over = not shortfall.debt or next_position == count
        if is_over and shortfall.errors >= recovery.ATTEMPTS_MIN:
            had_recovered = first - outage > recovery.ANSWERS_AFTER_OUTAGE
            since_ns = int(attempts.began_ns[first]) if had_recovered or not outage else bounds.heal_ns
            some = attempts.take(slice(first, position + 1))
            yield Stretch(some, standard, bounds, since_ns, shortfall.relapses, answers, shortfall.debt > 0)


def _find_relapses(attempts: Attempts) -> set[int]:
    """Return the positions of the errors that follow an answer to the same operation on the same node.

    The first timeout after a slower answer does not count. That answer may be a probe's, which gets more
    time, and each node is probed only until it answers.
    """
    streams = attempts.operation.astype(np.int64) * len(attempts.nodes) + attempts.node
    order = np.argsort(streams, kind="stable")
    is_error = attempts.result[order] == ERROR
    is_relapse = is_error[1:] & ~is_error[:-1] & (np.diff(streams[order]) == 0)
    is_quicker = np.diff((attempts.ended_ns - attempts.began_ns)[order]) < 0
    timeouts = np.flatnonzero(is_relapse & is_quicker & attempts.has_code(ErrorCode.TIMEOUT)[order][1:])
    _, firsts = np.unique(streams[order][1:][timeouts], return_index=True)
    is_relapse[timeouts[firsts]] = False
    return set(order[1:][is_relapse].tolist())
