"""Judges outages that keep returning after a recovery, although each one ends within the time to recover.

Rules
-----
1. Three of them after the deadline are a failure, if they cost more answers than the standard tolerates.
   One or two may be stalls of the machine, or elections. If the deadline is only a default, the last of them
   must also come after the longest wait.
2. That is only a doubt if the baseline was short enough to fit between two of them.
3. A series is unresolved if the period ended before its next outage was due.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Literal

from splitbrain.checkers.evidence._shortfalls import Stretch
from splitbrain.checkers.service_account import ERROR, Attempts

OUTAGES_MIN = 3
_SUSPICIOUS_OUTAGES_MIN = 2
GAP_FACTOR = 1.5
"""A series has ended after a calm of so many times its longest gap."""


@dataclass(frozen=True, slots=True)
class Relapses:
    """A subject's attempts in a recovery, and the outages among them that began after it had served."""

    attempts: Attempts
    outages: Sequence[Stretch]

    @classmethod
    def find(cls, attempts: Attempts, stretches: Sequence[Stretch]) -> Relapses:
        # The errors of an operation that was unreliable at first may always come in bursts.
        reliable = (one for one in stretches if not one.standard.is_proven)
        return cls(attempts, [one for one in reliable if one.relapses and one.has_silence()])

    def join(self) -> Stretch:
        """Return one stretch from the first outage to the last."""
        first, last = self.outages[0], self.outages[-1]
        attempts = self.attempts.between(first.since_ns, int(last.attempts.began_ns[-1]) + 1)
        return replace(last, attempts=attempts, since_ns=first.since_ns)

    def judge(self, baseline_ns: int) -> Literal["failed", "doubtful", "unresolved"] | None:
        if len(self.outages) < _SUSPICIOUS_OUTAGES_MIN:
            return None
        heal_ns, bound_ns, limit_ns = self.outages[0].bounds
        gaps_ns = [new.since_ns - int(old.attempts.began_ns[-1]) for old, new in pairwise(self.outages)]
        is_lasting = bool(self.outages[-1].errors.between(heal_ns + limit_ns))
        if is_lasting and self._count_after(heal_ns + bound_ns) >= OUTAGES_MIN:
            return "failed" if baseline_ns > min(gaps_ns) else "doubtful"
        down_ns = sum(int(one.attempts.began_ns[-1]) - one.since_ns for one in self.outages)
        is_series = len(self.outages) >= OUTAGES_MIN or down_ns > bound_ns
        is_late = self._count_after(heal_ns + bound_ns) >= _SUSPICIOUS_OUTAGES_MIN
        calm_ns = int(self.attempts.began_ns[-1]) - self.outages[-1].until_ns
        return "unresolved" if is_series and is_late and calm_ns < GAP_FACTOR * max(gaps_ns) else None

    def _count_after(self, due_ns: int) -> int:
        """Return how many outages had errors after a time, or 0 if they are one incident, or tolerable."""
        outages = [one for one in self.outages if one.errors.between(due_ns)]
        if not outages or outages[-1].until_ns - outages[0].since_ns <= outages[0].bounds.bound_ns:
            return 0
        late = self.attempts.between(due_ns)
        answers = int((late.result != ERROR).sum())
        return len(outages) if outages[0].standard.is_missed(answers, len(late)) else 0
