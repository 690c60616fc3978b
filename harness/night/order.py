"""What is done first in a night that may be too short for everything.

Rules
-----
1. What failed when it was last done comes first, and with the seed that it failed with: whether a bug is
   still there is the question of every morning.
2. Then comes what was never done, and then what was not done for the longest, so that a plan that is too long
   for one night is done in several.
3. Among equals the harder faults come first: they find more.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.harness.store import KEPT
from splitbrain.harness.store.night import NOT_VALID_BEFORE, EntryRecord, NightRecord

_HARDEST = ("all", "swarm")


class _Last(NamedTuple):
    """What is known of an entry from earlier nights."""

    nights_ago: int
    entry: EntryRecord

    @property
    def failed(self) -> bool:
        return bool(self.entry.failures)

    @property
    def seed(self) -> int:
        """Of the run that failed."""
        failed = (run.seed for run in self.entry.runs if run.outcome not in (None, *KEPT))
        return next((seed for seed in failed if seed is not None), self.entry.seed)


def arrange(entries: Iterable[EntryRecord], earlier: Sequence[NightRecord]) -> list[EntryRecord]:
    """The entries in the order in which they are done. `earlier`: the nights before, the newest first."""
    last: dict[tuple[str, ...], _Last] = {}
    for ago, night in enumerate(earlier, 1):
        for entry in night.entries:
            if entry.outcomes:  # also if it was killed while it did the same again
                last.setdefault(entry.key, _Last(ago, entry))
    arranged = []
    for entry in entries:
        known = last.get(entry.key)
        if known is not None and known.failed:
            entry.because = NOT_VALID_BEFORE
            entry.seed = known.seed
        elif known is None and last:
            entry.because = "never done before"
        elif known is not None and known.nights_ago > 1:
            entry.because = f"not done for {known.nights_ago - 1} night{'s' * (known.nights_ago > 2)}"
        arranged.append((_turn(known), -_hardness(entry.nemesis), entry))
    return [entry for *_, entry in sorted(arranged, key=lambda one: one[:2])]


def _turn(known: _Last | None) -> tuple[int, int]:
    if known is None:
        return 1, 0
    return (0, 0) if known.failed else (2, -known.nights_ago)


def _hardness(nemesis: str) -> int:
    """How many kinds of fault there are."""
    if nemesis == "none":
        return 0
    return 99 if nemesis in _HARDEST else len(nemesis.split(","))
