"""Decides whether some hosts served within a bound, during one period.

Rules
-----
1. All attempts are judged together, and then those of each operation, of each host, and of each pair.
2. A verdict needs more than a slow attempt. Here one is *unserved* if it got an error, if it waited for
   longer than the bound, or if it hung after nothing had been answered for that long.
3. An *outage* is a series of unserved attempts without a calm stretch between them. It has the whole bound
   from its own start, so a second election on a busy machine breaks no promise.
4. Only attempts that began after that deadline count against the system. An earlier one may hang on the lost
   node until its timeout. They must be too many for chance, compared with the time before the faults.
5. If some hosts refused an operation before the faults, as replicas may, any one host may serve it.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.service_account import ERROR, UNCOUNTED, UNDER_WAY_NS, Attempts, get_service_account
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History

_LATE_ATTEMPTS_MIN = 3
_PROBABILITY_MAX = 1e-4
_EXCESS_MIN = 0.1
"""By how much the share of unserved attempts must have grown."""
_CALM_NS, _CALM_ANSWERS = 2_000_000_000, 40
"""A calm stretch has at least this length, and so many answers from all hosts."""
_STRAY_ERRORS = 4
_HANG_NS = 1_500_000_000
"""After how long an attempt hangs, unless the system was slow before the faults."""
_LATEST_ATTEMPTS = 10
"""How many attempts in a row show that the hosts serve again."""
_REFERENCE_MIN = 20
CONTENDED = ("acquire", "release", "renew", "dequeue", "poll", "pop", "delete-min")
"""The functions that a healthy node may refuse without a code, as while a lost client holds the lock."""


@dataclass(frozen=True, slots=True)
class Outage:
    """An outage that outlasted its deadline."""

    since_ns: int
    deadline_ns: int
    until_ns: int
    operation: str | None
    """The operation that it concerns, or None for all."""
    unserved: Attempts
    """The unserved attempts that began after the deadline."""
    attempts: int
    """The number of all attempts from the deadline to the last unserved one."""
    has_ended: bool
    is_proven: bool


class _Subject(NamedTuple):
    """Some attempts of the period, and the healthy ones with which they are compared."""

    operation: str | None
    attempts: Attempts
    reference: Attempts
    are_hosts_alike: bool
    own_error_share: float = 0.0


class OutageFinder:
    """The requests of one history, prepared for judging its periods."""

    def __init__(self, history: History, bound_seconds: float) -> None:
        account = get_service_account(history)
        self.requests = _select_requests(history, account.attempts)
        self._bound_ns = round(bound_seconds * 1e9)
        counted = self.requests.take(self.requests.result != UNCOUNTED)
        is_healthy = counted.ended_ns <= account.periods[0].end_ns
        for period in reversed(account.periods):
            if period.kind == "recovery" and is_healthy.sum() < _REFERENCE_MIN:
                is_late = counted.began_ns >= (period.begin_ns + period.end_ns) // 2
                is_healthy |= is_late & (counted.ended_ns <= period.end_ns)
        self._counted, self._healthy = counted, counted.take(is_healthy)
        self._by_operation = self._healthy.group_by_operation()
        self._alike = {name for name, some in self._by_operation.items() if _are_hosts_alike(some)}
        self._hang_ns = self._healthy.compute_patience_ns(_HANG_NS)

    def find_outage(self, hosts: Sequence[str], begin_ns: int, end_ns: int) -> Outage | None:
        """Return the broadest proven outage of the interval, or else a suspected one, or None."""
        if end_ns - begin_ns <= self._bound_ns:
            return None
        attempts = self._counted.between(begin_ns, end_ns).on_nodes(hosts)
        answered_ns = attempts.began_ns[attempts.is_answered(end_ns)]
        outages = [
            outage
            for subject in self._iter_subjects(attempts)
            for outage in self._iter_outages(subject, answered_ns, begin_ns, end_ns)
        ]
        return max(outages, key=lambda one: (one.is_proven, len(one.unserved) == one.attempts), default=None)

    def is_served_in_the_end(self, hosts: Sequence[str], begin_ns: int, end_ns: int) -> bool:
        """Return whether the last attempts of the interval were answered, for each host and operation."""
        attempts = self._counted.between(begin_ns, end_ns).on_nodes(hosts)
        for name, some in attempts.group_by_operation().items():
            if name in self._by_operation and len(some) > 1 and not some.is_answered(end_ns).any():
                return False
        attempts = attempts.take((attempts.ended_ns <= end_ns) | (attempts.began_ns < end_ns - self._hang_ns))
        alike = attempts.of_operations(self._alike)
        if not all(some.is_answered(end_ns)[-1] for some in alike.group_by_node().values()):
            return False
        return bool(
            attempts.is_answered(end_ns).any() and alike.is_answered(end_ns)[-_LATEST_ATTEMPTS:].all()
        )

    def find_return_ns(self, hosts: Sequence[str], begin_ns: int, end_ns: int) -> int | None:
        """Return since when the hosts have served every operation as before, or None if they do not yet.

        That is `begin_ns` if they lost only stray attempts, or those that were under way at a fault's start.
        """
        attempts = self._counted.between(begin_ns, end_ns).on_nodes(hosts).of_operations(self._by_operation)
        missed_ns: list[int] = []
        for name, some in attempts.group_by_operation().items():
            is_answered, healthy = some.is_answered(end_ns), self._by_operation[name]
            is_missed = some.has_error(end_ns)
            is_missed |= np.minimum(some.ended_ns, end_ns) - some.began_ns > self._hang_ns
            if _compute_error_share(healthy.take(slice(len(healthy) // 2, None))):  # errors are usual
                is_missed &= np.cumsum(is_answered) == 0
            missed_ns += np.where(is_answered, some.ended_ns, some.began_ns)[is_missed].tolist()
        if not self.is_served_in_the_end(hosts, begin_ns, end_ns):
            return None
        if len(missed_ns) < _LATE_ATTEMPTS_MIN or max(missed_ns) - begin_ns < UNDER_WAY_NS:
            return begin_ns
        # The latest attempts may hang too, which shows only later.
        return max(missed_ns) if end_ns - max(missed_ns) > self._hang_ns + UNDER_WAY_NS else None

    def _iter_subjects(self, attempts: Attempts) -> Iterator[_Subject]:
        known = attempts.of_operations(self._by_operation) if self._by_operation else attempts
        subjects = [_Subject(None, known, self._healthy, len(self._alike) == len(self._by_operation))]
        for name, some in attempts.group_by_operation().items():
            if name in self._by_operation and _compute_error_share(self._by_operation[name]) < 1:
                subjects.append(_Subject(name, some, self._by_operation[name], name in self._alike))
        yield from subjects
        for subject in subjects:
            for host, some in subject.attempts.group_by_node().items() if subject.are_hosts_alike else ():
                own_share = _compute_error_share(subject.reference.on_nodes([host]))
                yield subject._replace(attempts=some, own_error_share=own_share)

    def _mark_unserved(self, subject: _Subject, begin_ns: int, end_ns: int) -> NDArray[np.bool_]:
        attempts = subject.attempts
        answers_ns = np.r_[begin_ns, np.sort(attempts.ended_ns[attempts.is_answered(end_ns)]), end_ns]
        following = answers_ns.searchsorted(attempts.began_ns, side="right")
        is_in_silence = attempts.began_ns - answers_ns[following - 1] >= self._bound_ns
        waited_ns = np.minimum(attempts.ended_ns, end_ns) - attempts.began_ns
        is_unserved: NDArray[np.bool_] = attempts.has_error(end_ns)
        is_unserved |= waited_ns > max(self._bound_ns, self._hang_ns)
        is_unserved |= is_in_silence & (answers_ns[following] - attempts.began_ns > self._hang_ns)
        return is_unserved if subject.are_hosts_alike else is_unserved & is_in_silence

    def _iter_outages(
        self, subject: _Subject, answered_ns: NDArray[np.int64], begin_ns: int, end_ns: int
    ) -> Iterator[Outage]:
        attempts = subject.attempts
        is_unserved = self._mark_unserved(subject, begin_ns, end_ns)
        is_served = attempts.is_answered(end_ns) & ~is_unserved
        served_ns = attempts.began_ns[is_served]
        times_ns = np.r_[begin_ns, attempts.began_ns[is_unserved]]
        for series_ns in _split_at_calm(times_ns, served_ns, answered_ns):
            since_ns, last_ns = _find_onset_ns(series_ns, served_ns), int(series_ns[-1])
            deadline_ns = since_ns + self._bound_ns
            is_late = (attempts.began_ns >= deadline_ns) & (attempts.began_ns <= last_ns)
            unserved = attempts.take(is_late & is_unserved)
            if len(unserved) < _LATE_ATTEMPTS_MIN:
                continue
            served = int(np.count_nonzero(is_late & is_served))
            later_ns = attempts.ended_ns[is_served & (attempts.began_ns > last_ns)]
            has_ended = len(later_ns) >= (_CALM_ANSWERS if served else 1)
            is_total = not len(answered_ns) and subject.operation is None
            is_proven = is_total or _is_worse(subject, len(unserved), served)
            is_lasting = not has_ended or last_ns - deadline_ns > _CALM_NS
            if is_proven or (is_lasting and not served):
                until_ns = int(later_ns.min()) if has_ended else end_ns
                count = len(unserved) + served
                yield Outage(
                    since_ns, deadline_ns, until_ns, subject.operation, unserved, count, has_ended, is_proven
                )


def _split_at_calm(
    unserved_ns: NDArray[np.int64], served_ns: NDArray[np.int64], all_answered_ns: NDArray[np.int64]
) -> list[NDArray[np.int64]]:
    """Split the times of unserved attempts at each calm stretch. A long one may have a few stray errors."""
    served = served_ns.searchsorted(unserved_ns)
    is_calm = (np.diff(unserved_ns) >= _CALM_NS) & (np.diff(served) > 0)
    is_calm &= np.diff(all_answered_ns.searchsorted(unserved_ns)) >= _CALM_ANSWERS
    gaps = _STRAY_ERRORS + 1
    is_long = unserved_ns[gaps:] - unserved_ns[:-gaps] >= _CALM_NS
    is_calm[_STRAY_ERRORS:] |= is_long & (served[gaps:] - served[:-gaps] >= 2 * _CALM_ANSWERS)
    return np.split(unserved_ns, np.flatnonzero(is_calm) + 1)


def _find_onset_ns(series_ns: NDArray[np.int64], served_ns: NDArray[np.int64]) -> int:
    """Return when a series reached half of its share of errors, so that a stray one does not antedate it."""
    unserved = np.arange(len(series_ns))
    attempts = unserved + served_ns.searchsorted(series_ns) - served_ns.searchsorted(series_ns[0])
    half_share = len(series_ns) / (attempts[-1] + 1) / 2
    return int(series_ns[np.argmin(unserved - half_share * attempts)])


def _select_requests(history: History, attempts: Attempts) -> Attempts:
    if "submit" in history.fs:  # an application's checks may query the lost service itself
        return attempts.take(history.operations.f[attempts.row] == history.fs.index("submit"))
    contended = attempts.of_operations(CONTENDED)
    return attempts.take(~np.isin(attempts.row, contended.row[contended.has_code(ErrorCode.REFUSED)]))


def _compute_error_share(attempts: Attempts) -> float:
    return int(np.count_nonzero(attempts.result == ERROR)) / max(1, len(attempts))


def _are_hosts_alike(healthy: Attempts) -> bool:
    return all(_compute_error_share(some) < 1 for some in healthy.group_by_node().values())


def _is_worse(subject: _Subject, unserved: int, served: int) -> bool:
    """Return whether the unserved attempts are too many for chance, by Fisher's exact test."""
    count, others = unserved + served, len(subject.reference)
    usual_share = max(_compute_error_share(subject.reference), subject.own_error_share)
    if unserved / count < usual_share + _EXCESS_MIN:
        return False
    errors = unserved + round(usual_share * others)
    total = _log_binomial(count + others, errors)
    probability = sum(
        math.exp(_log_binomial(count, own) + _log_binomial(others, errors - own) - total)
        for own in range(unserved, min(count, errors) + 1)
    )
    return probability <= _PROBABILITY_MAX


def _log_binomial(size: int, chosen: int) -> float:
    return math.lgamma(size + 1) - math.lgamma(chosen + 1) - math.lgamma(size - chosen + 1)
