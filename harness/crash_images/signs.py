"""Collects the signs of one recording's quick checks. They nominate images, and tell failures apart."""

from __future__ import annotations

from bisect import insort
from collections import Counter, defaultdict
from collections.abc import Collection, Set

from splitbrain.harness.crash_images import quick
from splitbrain.harness.crash_images.points import Point

_SUSPECTS_BY_KIND = {quick.EXIT: 4, quick.BUG: 2, quick.HANG: 2, quick.WARNING: 2}
_CAUSES_MAX = 12
"""A warning with a random word is a new sign each time, and must not fill a hunt with one bug."""


class Signs:
    """The signs that each image has had, and a few images for each sign."""

    def __init__(self) -> None:
        self.by_point: dict[Point, frozenset[str]] = {}
        self.counts: Counter[str] = Counter()
        self.suspects: defaultdict[str, list[Point]] = defaultdict(list)
        self.passes: Counter[str] = Counter()
        """How many clusters have logged each sign and passed. One may have had nothing to lose."""
        self.failures: Counter[str] = Counter()
        self.refuted: set[str] = set()
        """The signs of failures that have also occurred without them."""
        self._interned: dict[frozenset[str], frozenset[str]] = {}

    def add(self, point: Point, signs: frozenset[str], known: Set[str] = frozenset()) -> None:
        self.by_point[point] = self._interned.setdefault(signs, signs)
        self.counts.update(signs)
        has_known_bug = any(map(self.is_unusual, signs & known))
        for sign in sorted(signs - known):
            if has_known_bug and sign.startswith(quick.WARNING):
                continue
            # Kills go first, because a promise may allow the same damage after a power cut.
            ahead = sum(one.is_power_cut <= point.is_power_cut for one in self.suspects[sign])
            if ahead < _SUSPECTS_BY_KIND[sign.partition(":")[0]]:
                insort(self.suspects[sign], point, key=lambda one: one.is_power_cut)

    def is_unusual(self, sign: str) -> bool:
        return 0 < 2 * self.counts[sign] <= len(self.by_point)

    def _may_be_cause(self, sign: str) -> bool:
        return self.is_unusual(sign) and sign not in self.refuted and self.passes[sign] <= self.failures[sign]

    def choose_cause(self, logged: Set[str], known: Collection[str]) -> str:
        """Return the sign that most likely explains the failure of a cluster that has logged these, or "".

        Only a sign of a lone node counts: it comes from the files, and not from the failure or the timing.
        """
        signs = filter(self._may_be_cause, logged)
        if sum(one.startswith(f"{quick.WARNING}:") for one in known) >= _CAUSES_MAX:
            signs = filter(lambda one: one in known, signs)
        return min(
            signs, key=lambda one: (self.passes[one], one not in known, self.counts[one], one), default=""
        )

    def find_neighbor(self, point: Point, allowed: Set[str], tried: Collection[Point]) -> Point | None:
        """Return the nearest image of the same node and kind of crash that has no further unusual sign."""
        unwanted = {*filter(self._may_be_cause, self.counts)} - allowed
        others = (
            one
            for one, signs in self.by_point.items()
            if (one.node, one.is_power_cut) == (point.node, point.is_power_cut)
            and one.recording_file == point.recording_file
            and one.time_ns != point.time_ns
            and one not in tried
            and unwanted.isdisjoint(signs)
        )
        return min(others, key=lambda one: abs(one.time_ns - point.time_ns), default=None)
