"""Orders the entries of a night, whose budget may be too short for all of them.

Rules
-----
1. Entries that failed last time come first, with the failing seed, to show whether the bug is still there.
2. Entries that never ran come next, and then those that have waited longest. So several nights together cover
   a plan that is too long for one.
3. Within each group, entries with more kinds of fault come first, because they find more.
4. The tests of the architecture's claims, and pytest's tests, precede all those groups, every night.
5. The rows of the simulated order come last, and stay in that order. They run beside the other entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.harness.reading.index.claims import is_claim_test
from splitbrain.harness.store import KEPT
from splitbrain.harness.store.night import (
    FAILED_BEFORE,
    NOT_VALID_BEFORE,
    EntryRecord,
    NightRecord,
    read_plan,
)
from splitbrain.harness.store.redaction import redact_argument


class _PreviousEntryResult(NamedTuple):
    """The result of a plan entry in the most recent night that ran it."""

    nights_ago: int
    entry: EntryRecord

    @property
    def failed(self) -> bool:
        return bool(self.entry.failures)

    @property
    def seed(self) -> int:
        """The seed of the run that failed, or else the entry's seed."""
        failed = (run.seed for run in self.entry.runs if run.counted_outcome not in (None, *KEPT))
        return next((seed for seed in failed if seed is not None), self.entry.seed)


def order_entries(entries: Iterable[EntryRecord], earlier: Sequence[NightRecord]) -> list[EntryRecord]:
    """Sort a night's entries by priority: recent failures first, then new entries, then the least recently
    run.

    `earlier` has the previous nights, the newest first. An entry that failed in its last night gets the seed
    that failed. An entry's `because` is set to the reason for its priority, if there is one.
    """
    last: dict[tuple[str, ...], _PreviousEntryResult] = {}
    for ago, night in enumerate(earlier, 1):
        for entry in night.entries:
            if entry.outcomes:  # even if it was killed during a rerun
                last.setdefault(_identify(entry), _PreviousEntryResult(ago, entry))
    arranged, rows = [], []
    for entry in entries:
        known = last.get(_identify(entry))
        if known is not None and known.failed:
            entry.because, entry.priority = NOT_VALID_BEFORE, FAILED_BEFORE
            entry.seed = known.seed
        elif known is None and last:
            entry.because = "never done before"
        elif known is not None and known.nights_ago > 1:
            entry.because = f"not done for {known.nights_ago - 1} night{'s' * (known.nights_ago > 2)}"
        if entry.stride:
            rows.append(entry)
            continue
        plan = read_plan(entry)
        arranged.append((_compute_entry_priority(known), (not plan.mixture, -len(plan.kinds)), entry))
    ordered = [entry for *_, entry in sorted(arranged, key=lambda one: one[:2])]
    return sorted(ordered, key=lambda entry: not (is_claim_test(entry) or entry.test)) + rows


def _identify(entry: EntryRecord) -> tuple[str, ...]:
    """Leave out the secrets, which the public record of an earlier night lacks."""
    return tuple(map(redact_argument, entry.key))


def _compute_entry_priority(previous: _PreviousEntryResult | None) -> tuple[int, int]:
    if previous is None:
        return 1, 0
    return (0, 0) if previous.failed else (2, -previous.nights_ago)
