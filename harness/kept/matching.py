"""Decides whether a failure is new, open or back again.

Rules
-----
1. An entry matches if it has the system and the key, and the faults meet one of its alternative needs.
   Keys must be equal, also within a family: accepted write skew must not hide a dirty write.
2. An open entry comes before a fixed one, because it is enough to explain the failure.
3. Faults that no matching open entry needs are unexplained. Only a rerun shows whether they would have caused
   the failure alone. No rerun can show that if the entry needs no fault, so such an entry explains them all.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Generic, Literal, TypeVar

from splitbrain.harness.kept.entries import KeptFailure, select_entries
from splitbrain.harness.kept.needs import are_needs_met, is_match
from splitbrain.harness.store.standings import KeptRecord

_Entry = TypeVar("_Entry", KeptFailure, KeptRecord)


@dataclass(frozen=True, slots=True)
class Match(Generic[_Entry]):
    """What the kept failures say about one key of one run."""

    standing: Literal["new", "open", "back again"]
    entry: _Entry | None = None
    known: frozenset[str] = frozenset()
    """The labels of the run's faults that the matching open entries need."""
    unexplained: frozenset[str] = frozenset()
    """For an open failure, the labels of the run's other faults."""


def match_failure(
    entries: Iterable[KeptFailure], system: str, key: str, labels: Collection[str]
) -> Match[KeptFailure]:
    """Match a failure that came after faults with these labels. `system` is the value of `--system`."""
    return match_entries(select_entries(entries, system), key, labels)


def match_entries(entries: Iterable[_Entry], key: str, labels: Collection[str]) -> Match[_Entry]:
    """Like `match_failure`, for the entries of the run's system or a night's records of them."""
    met = [
        (entry, needs)
        for entry in entries
        if key in entry.keys
        for needs in entry.needs
        if are_needs_met(needs, labels)
    ]
    met.sort(key=lambda pair: (pair[0].status != "open", -len(pair[1])))
    if not met:
        return Match("new")
    best = met[0][0]
    if best.status != "open":
        return Match("back again", best)
    alternatives = [needs for entry, needs in met if entry.status == "open"]
    needed = {need for needs in alternatives for need in needs}
    known = frozenset(label for label in labels if any(is_match(need, label) for need in needed))
    return Match("open", best, known, frozenset(labels) - known if all(alternatives) else frozenset())
