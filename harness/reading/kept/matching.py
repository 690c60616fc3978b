"""Decides whether a failure is new, open or back again.

Rules
-----
1. An entry matches if it has the system and the key, and the faults meet one of its alternative needs.
   Keys must be equal, also within a family: accepted write skew must not hide a dirty write.
2. An open entry comes before a fixed one, because it is enough to explain the failure.
3. Faults that no matching open entry needs are unexplained. Only a rerun shows whether they would have caused
   the failure alone. No rerun can show that if the entry needs no fault, so such an entry explains them all.
4. An entry accepts a consequence only in a run in which it also accepts a cause.
5. Each lost write must lie within the extent of a matching open entry (`harness.reading.kept.extent`).
6. For an open entry's loss, and its anomalies beside that loss, any fault that only kills counts as a kill.
   Its crashes and outages need the named fault: a new address and a silent peer have bugs of their own.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, Literal, TypeVar

from msgspec.structs import replace

from splitbrain.harness.reading.kept.entries import KeptFailure
from splitbrain.harness.reading.kept.extent import Loss, describe_excess
from splitbrain.harness.reading.kept.needs import are_needs_met, imply_kill, is_match
from splitbrain.harness.records.failure_kinds import CRASH, NOT_RECOVERED, get_kind
from splitbrain.harness.records.standings import Extent, KeptRecord, Standing

_Entry = TypeVar("_Entry", bound=KeptFailure | KeptRecord)


@dataclass(frozen=True, slots=True)
class Match(Generic[_Entry]):
    """What the kept failures say about one key of one run."""

    standing: Literal["new", "open", "back again"]
    entry: _Entry | None = None
    known: frozenset[str] = frozenset()
    """The labels of the run's faults that the matching open entries need."""
    unexplained: frozenset[str] = frozenset()
    """For an open failure, the labels of the run's other faults."""
    mismatch: str = ""
    """A sentence on why an open entry with the key and the faults does not accept the failure."""
    implied: frozenset[str] = frozenset()
    """The implied labels that count for the failure (rule 6)."""


def match_run(
    entries: Iterable[_Entry], shown: Mapping[str, Collection[str]], losses: Mapping[str, Loss]
) -> dict[str, Match[_Entry]]:
    """Match all failures of a run. `shown` has each key with the labels of the faults before it."""
    return _Run([*entries], shown, losses).match_all()


def is_anomaly(key: str) -> bool:
    """Return whether a key is about responses or data, and is neither an outage nor a node's own report."""
    return get_kind(key) not in (CRASH, "forbidden-log", "assertion", NOT_RECOVERED)


def find_entry_with_other_needs(entries: Iterable[KeptRecord], standing: Standing) -> KeptRecord | None:
    """Return an open entry to which a new failure may be another route."""
    for entry in entries:
        is_alike = entry.applies and entry.status == "open" and standing.key in entry.keys
        if is_alike and not any(are_needs_met(needs, standing.faults) for needs in entry.needs):
            return entry if standing.status == "new" else None
    return None


def describe_other_needs(entry: KeptRecord) -> str:
    return (
        f"The open failure {entry.name} has this key, but needs other faults. "
        f"If this is another way to reproduce it, keep it with `--into={shlex.quote(entry.name)}`."
    )


class _Run(Generic[_Entry]):
    """The failures of one run, and the entries that have their keys and faults."""

    def __init__(
        self, entries: Sequence[_Entry], shown: Mapping[str, Collection[str]], losses: Mapping[str, Loss]
    ) -> None:
        self._shown: Mapping[str, Collection[str]] = shown
        self._losses: Mapping[str, Loss] = losses
        self._implied: dict[str, frozenset[str]] = {key: self._list_implied(entries, key) for key in shown}
        self._met: dict[str, list[_Entry]] = {
            key: [entry for entry in entries if key in entry.keys and self._list_met_needs(entry, key)]
            for key in shown
        }
        self._excesses: dict[str, str] = {
            key: self._find_excess([entry for entry in met if entry.status == "open"], key)
            for key, met in self._met.items()
        }

    def match_all(self) -> dict[str, Match[_Entry]]:
        return {key: self._match(key) for key in self._shown}

    def _list_implied(self, entries: Sequence[_Entry], key: str) -> frozenset[str]:
        keys = {other for one in entries if one.status == "open" and key in one.keys for other in one.keys}
        losses = [loss for other, loss in self._losses.items() if other in keys and is_anomaly(key)]
        labels = {label for loss in losses for fault in loss.faults for label in fault.labels}
        return frozenset(map(imply_kill, self._shown[key])) & labels

    def _list_labels(self, entry: _Entry, key: str) -> Collection[str]:
        return self._implied[key].union(self._shown[key]) if entry.status == "open" else self._shown[key]

    def _match(self, key: str) -> Match[_Entry]:
        met = sorted(self._met[key], key=lambda entry: self._rank(entry, key))
        caused = [entry for entry in met if key not in entry.consequences or self._has_cause(entry)]
        accepting = [entry for entry in caused if entry.status == "open"]
        excess = self._find_excess(accepting, key)
        if accepting and not excess:
            return self._accept(accepting, key)
        mismatch = ""
        if accepting:
            mismatch = f"It is worse than the open failure {accepting[0].name}: {excess}."
        elif alone := next((entry for entry in met if entry.status == "open"), None):
            causes = " or ".join(cause for cause in alone.keys if cause not in alone.consequences)
            mismatch = f"The open failure {alone.name} accepts it only as a consequence of its {causes}."
        fixed = next((entry for entry in caused if entry.status != "open"), None)
        return Match("back again" if fixed else "new", fixed, mismatch=mismatch, implied=self._implied[key])

    def _accept(self, entries: Sequence[_Entry], key: str) -> Match[_Entry]:
        labels, implied = frozenset(self._shown[key]), self._implied[key]
        alternatives = [needs for entry in entries for needs in self._list_met_needs(entry, key)]
        needed = {need for needs in alternatives for need in needs}
        met = {label for label in labels | implied if any(is_match(need, label) for need in needed)}
        known = frozenset(label for label in labels if label in met or imply_kill(label) in met)
        unexplained = labels - known if all(alternatives) else frozenset()
        return Match("open", entries[0], known, unexplained, implied=implied)

    def _rank(self, entry: _Entry, key: str) -> tuple[bool, int, bool]:
        """Prefer the entry that describes the failure most exactly."""
        fault_count = max(map(len, self._list_met_needs(entry, key)))
        return bool(self._find_excess([entry], key)), -fault_count, not entry.extents

    def _list_met_needs(self, entry: _Entry, key: str) -> list[tuple[str, ...]]:
        return [needs for needs in entry.needs if are_needs_met(needs, self._list_labels(entry, key))]

    def _has_cause(self, entry: _Entry) -> bool:
        causes = [key for key in entry.keys if key in self._shown and key not in entry.consequences]
        return any(
            self._list_met_needs(entry, key) and not (entry.status == "open" and self._excesses[key])
            for key in causes
        )

    def _find_excess(self, entries: Sequence[_Entry], key: str) -> str:
        if key not in self._losses:
            return ""
        extents = [
            one for entry in entries for one in list_extents(entry, key, self._list_labels(entry, key))
        ]
        return describe_excess(self._losses[key], [*dict.fromkeys(extents)])


def list_extents(entry: KeptFailure | KeptRecord, key: str, labels: Collection[str]) -> list[Extent]:
    """Return the extents that apply after these faults. A route without the key borrows the others."""
    own = [extent for extent in entry.extents if key in extent.keys]
    met = [extent for extent in own if any(are_needs_met(needs, labels) for needs in extent.needs)]
    return met or [replace(extent, needs=entry.needs) for extent in own] or [Extent(entry.needs)]
