"""Hands out one recording's points for thorough checks, in agreement with all other searches of the store.

A check counts from its start, so that a search beside this one takes another place. If the check cannot judge
the data, its place is untried again. But every second such check counts for the order, so that a place that
never gets a verdict does not block the others.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Container, Iterable
from contextlib import AbstractContextManager

from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.risk import Rank, rank_place

_UNJUDGED = "unjudged:"
"""With a place, this is the label under which its checks without a verdict are counted."""

EditChecks = Callable[[], AbstractContextManager[Counter[str]]]
"""Locks the shared counts of thorough checks, by place, turn and sign, and stores the caller's changes."""


class Agenda:
    """The points of one recording that wait for a thorough check."""

    def __init__(self, points: Points, checks: Counter[str], edit_checks: EditChecks) -> None:
        self.checks = checks
        """The shared counts, as they were at this search's latest change."""
        self._places, self._edit_checks = points.places, edit_checks
        self._waiting = {label: deque(points.order_points(label)) for label in points.places}

    def has_urgent_place(self) -> bool:
        return any(self._rank(label).is_urgent for label in self._waiting)

    def has_untried_data(self) -> bool:
        """Return whether an untried place waits whose files the workload changes."""
        return any(not (rank.repeats or rank.is_idle) for rank in map(self._rank, self._waiting))

    def take_point(self, skipped: Container[Point], *, only_urgent: bool = False) -> Point | None:
        """Return the best point that is not among the `skipped`, and count its check."""
        if not self._waiting:
            return None
        with self._edit_checks() as self.checks:
            while self._waiting:
                label = min(self._waiting, key=self._rank)
                if only_urgent and not self._rank(label).is_urgent:
                    break
                point = self._waiting[label].popleft()
                if not self._waiting[label]:
                    del self._waiting[label]
                if point not in skipped:
                    self.checks.update([label, self._places[label].turn])
                    return point
        return None

    def count_check(self, labels: Iterable[str]) -> None:
        """Count a check that was chosen for another reason than its place's rank, such as a sign."""
        with self._edit_checks() as self.checks:
            for label in labels:
                self.checks.update([label, self._places[label].turn] if label in self._places else [label])

    def give_back(self, label: str) -> None:
        """Undo the count of a place whose check has had no verdict on the data."""
        with self._edit_checks() as self.checks:
            self.checks[label] = max(0, self.checks[label] - 1)
            self.checks[_UNJUDGED + label] += 1

    def _rank(self, label: str) -> Rank:
        place, checks = self._places[label], self.checks[label] + self.checks[_UNJUDGED + label] // 2
        return rank_place(place, checks, self.checks[place.turn])
