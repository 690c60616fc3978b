"""Decides whether a failure is new, open or back again.

Rules
-----
1. An entry matches if it has the system and the key, and the faults meet one of its alternative needs.
2. An open entry comes before a fixed one, because it is enough to explain the failure.
3. Faults that no matching open entry needs are unexplained. Only a rerun shows whether they would have caused
   the failure alone. No rerun can show that if the entry needs no fault, so such an entry explains them all.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Literal

from splitbrain.harness.kept.entries import KeptFailure, select_entries
from splitbrain.harness.kept.needs import are_needs_met, is_match


@dataclass(frozen=True, slots=True)
class Match:
    """What the kept failures say about one key of one run."""

    standing: Literal["new", "open", "back again"]
    entry: KeptFailure | None = None
    known: frozenset[str] = frozenset()
    """The labels of the run's faults that the matching open entries need."""
    unexplained: frozenset[str] = frozenset()
    """For an open failure, the labels of the run's other faults."""


def match_failure(entries: Iterable[KeptFailure], system: str, key: str, labels: Collection[str]) -> Match:
    """Match a failure that came after faults with these labels. `system` is the value of `--system`."""
    met = [
        (entry, needs)
        for entry in select_entries(entries, system)
        if key in entry.keys
        for needs in entry.needs
        if are_needs_met(needs, labels)
    ]
    met.sort(key=lambda pair: (not pair[0].is_open, -len(pair[1])))
    if not met:
        return Match("new")
    best = met[0][0]
    if not best.is_open:
        return Match("back again", best)
    alternatives = [needs for entry, needs in met if entry.is_open]
    needed = {need for needs in alternatives for need in needs}
    known = frozenset(label for label in labels if any(is_match(need, label) for need in needed))
    return Match("open", best, known, frozenset(labels) - known if all(alternatives) else frozenset())
