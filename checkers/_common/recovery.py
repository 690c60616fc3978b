"""The law that a system has recovered only if it serves as before.

An *answer* is a success, or a decline by a healthy node, such as a failed compare-and-set. The checker and
the recovery phase both use these functions, so a run waits for what its verdict needs.

Rules
-----
1. An operation's attempts before the first fault set its `Standard`. If nearly all were answered, it may lose
   `TOLERANCE` of that share. Otherwise its errors depend on the load and the data, and the margin is wider.
2. A *shortfall* begins with an error, and ends when later answers have made up for it. A *relapse* is an
   error that follows an answer to the same operation on the same node.
3. A shortfall counts only if chance explains neither its errors, nor their absence before the faults.
4. Stock runs out at any time, but seldom just as a fault begins or ends. Declines that begin then and
   never end are no proof of a recovery.

An operation that had at least 92% of its attempts answered may have 5 more errors in 100 attempts, or up to
14 if it had fewer than 24 attempts. With more errors, or fewer than 8 attempts, it must keep three quarters
of the share that its attempts prove. If clients compete, as for a lock, half of that share is enough.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate

TOLERANCE = 0.05
UNRELIABLE_MARGIN = 0.75
"""The part of its proven share of answers that an operation must keep if it often failed before."""
MARGIN = 0.5
"""An operation with a smaller part of its share has an outage."""
SHARE_MIN = 0.1
"""The share of definite responses that is expected even of an operation that never had it."""
ATTEMPTS_MIN = 3
PROBABILITY_MAX = 1e-5
"""How improbable a series of failures must be for a healthy system."""
LATE_PROBABILITY_MAX = 1e-3
"""The same for only those after the deadline."""
BASELINE_PROBABILITY_MAX = 0.01
"""How improbable the baseline must be for a system that always had the later errors. A baseline has only a
few dozen attempts. This risk is not run by a system whose errors are within `TOLERANCE`."""
ANSWERS_AFTER_OUTAGE = 4
ANSWERS_AFTER_FAULTS = 40
"""How many answers a run awaits. If one request in five fails, so many in a row have a chance of 0.01%."""

EFFECTS_MIN = 10
"""How many effects must precede the declines."""
EFFECT_SHARE_MAX = 0.1
"""Declines have not ended while a smaller share of the answers has an effect."""
ONSET_NS = 1_000_000_000
"""How soon after the start or end of a fault the declines must begin."""

_DEVIATIONS = 3.0
_RELIABLE_SHARE = 0.92
_RELIABLE_ATTEMPTS_MIN = 8
_LUCKY_BASELINE = 0.3
"""A share of errors is tolerated if the baseline had this chance to miss them all."""
_SUSPICIOUS_PROBABILITY = 0.2
_LUCKY_STREAK = 1e-6
_DEBT_MIN, _DEBT_MAX = 30, 150


def estimate_share(answered: Iterable[bool]) -> float:
    """Return the highest share of answers that some prefix of the attempts proves.

    That is the lower end of Wilson's score interval: 0.5 after 9 answers in a row, and 0.9 after 81. A prefix
    is enough, so that a system which breaks without a fault does not lower its own standard.
    """
    square, best = _DEVIATIONS**2, 0.0
    for attempts, answers in enumerate(accumulate(map(int, answered)), 1):
        spread = _DEVIATIONS * math.sqrt(answers * (attempts - answers) / attempts + square / 4)
        if attempts >= ATTEMPTS_MIN:
            best = max(best, (answers + square / 2 - spread) / (attempts + square))
    return best


def is_below_margin(answers: int, attempts: int, expected: float) -> bool:
    return attempts >= ATTEMPTS_MIN and answers < MARGIN * expected * attempts


def serves_worse(answers: int, attempts: int, expected: float) -> bool:
    """Return whether the answers are below the margin, and too few for chance by Chernoff's bound.

    `expected` must be below 1. Without any answer, the bound is exact.
    """
    is_improbable = _bound_probability(answers, attempts, expected) < PROBABILITY_MAX
    return is_improbable and is_below_margin(answers, attempts, expected)


def _bound_probability(count: int, attempts: int, share: float) -> float:
    """Return Chernoff's bound on the chance of at most `count` events, if each attempt has that `share`."""
    if count >= share * attempts:
        return 1.0
    outcomes = (count, share), (attempts - count, 1 - share)
    return math.exp(-sum(some * math.log(some / attempts / chance) for some, chance in outcomes if some))


def is_reliable(answered: Sequence[bool]) -> bool:
    return len(answered) >= _RELIABLE_ATTEMPTS_MIN and sum(answered) >= _RELIABLE_SHARE * len(answered)


@dataclass(frozen=True, slots=True)
class Standard:
    """The service that an operation gave before the faults, and owes after them."""

    answers: int
    attempts: int
    expected: float
    """The share of answers against which chance is computed."""
    tolerated: float
    """The least share that is as good as before."""
    is_proven: bool
    """Whether `expected` already allows for a lucky baseline."""

    @classmethod
    def for_reliable(cls, answered: Sequence[bool]) -> Standard:
        answers, attempts = sum(answered), len(answered)
        share = min(answers / attempts - TOLERANCE, _LUCKY_BASELINE ** (1 / attempts))
        return cls(answers, attempts, share, share, is_proven=False)

    @classmethod
    def for_unreliable(cls, answered: Sequence[bool], share_min: float, margin: float) -> Standard:
        share = estimate_share(answered)
        tolerated = max(margin * share, MARGIN * share_min)
        return cls(sum(answered), len(answered), max(share, share_min), tolerated, is_proven=True)

    def compute_chance(self, answers: int, attempts: int) -> float:
        """Return how likely a system that serves as before is to give so few answers."""
        if attempts - answers < ATTEMPTS_MIN or answers >= self.tolerated * attempts:
            return 1.0
        return _bound_probability(answers, attempts, self.expected)

    def is_missed(self, answers: int, attempts: int) -> bool:
        return self.compute_chance(answers, attempts) < PROBABILITY_MAX

    def is_still_missed(self, answers: int, attempts: int) -> bool:
        """Return whether the answers are few enough to confirm a proven shortfall, or to raise a doubt."""
        is_improbable = self.compute_chance(answers, attempts) < LATE_PROBABILITY_MAX
        return is_improbable or is_below_margin(answers, attempts, self.expected)

    def was_better(self, answers: int, attempts: int) -> bool:
        """Return whether the baseline and these attempts are too different to have one share of errors."""
        if self.is_proven:
            return True
        share = (self.answers + answers) / (self.attempts + attempts)
        chance = _bound_probability(self.attempts - self.answers, self.attempts, 1 - share)
        return chance * _bound_probability(answers, attempts, share) < BASELINE_PROBABILITY_MAX

    def explain_doubt(self) -> str:
        return (
            f"The {self.attempts:,} attempts before the first fault are too few to show that these errors "
            "are new: raise --rate, or start the faults later."
        )


@dataclass(slots=True)
class Shortfall:
    """The answers that an operation owes, as a cumulative sum, and the counts of its latest shortfall.

    A few answers end the outage that follows a fault, however long that was. After a relapse, it takes a
    series of answers that would be improbable if the errors went on.
    """

    standard: Standard
    debt: float = 0.0
    answers: int = 0
    errors: int = 0
    relapses: int = 0

    @property
    def is_suspicious(self) -> bool:
        """Whether the shortfall is open, and more than the stray errors of a healthy system."""
        attempts = self.answers + self.errors
        return (
            self.debt > 0 and self.standard.compute_chance(self.answers, attempts) < _SUSPICIOUS_PROBABILITY
        )

    @property
    def is_significant(self) -> bool:
        return self.standard.is_missed(self.answers, self.answers + self.errors)

    def record_answers(self, count: int) -> None:
        self.answers += count
        self.debt = max(0.0, self.debt - count)

    def record_error(self, *, is_relapse: bool) -> None:
        cost = self.standard.tolerated / (1 - self.standard.tolerated)
        if not self.debt:
            self.answers = self.errors = self.relapses = 0
            self.debt = cost / 2  # a head start, so that a little luck does not end a new shortfall
        self.errors += 1
        self.relapses += is_relapse
        share = (self.answers + 1) / (self.answers + self.errors + 1)
        streak = min(max(math.log(_LUCKY_STREAK, share), _DEBT_MIN), _DEBT_MAX)
        self.debt = min(self.debt + cost, streak if self.relapses else ANSWERS_AFTER_OUTAGE)


def describe_declines(kind: str, answers: Sequence[tuple[int, bool]], onset: int) -> str:
    """Return a predicate that counts the declines before and after the result of `find_lasting_declines`."""
    declines = [not has_effect for _, has_effect in answers]
    return (
        f"declined {sum(declines[onset:]):,} of {len(answers) - onset:,} attempts at {kind} since a fault at "
        f"{answers[onset][0] / 1e9:.1f} s, against {sum(declines[:onset]):,} of {onset:,} before"
    )


def find_lasting_declines(answers: Sequence[tuple[int, bool]], changes_ns: Iterable[int]) -> int | None:
    """Return the position in `answers` at which declines began with a fault and never ended, or None.

    Each answer is a time, and whether it had an effect. `changes_ns` has the starts and ends of the faults.
    """
    effects = [has_effect for _, has_effect in answers]
    if all(effects[-2:]):
        return None
    surplus = [0.0, *accumulate(has_effect - EFFECT_SHARE_MAX for has_effect in effects)]
    onset = surplus.index(max(surplus))
    before, after = sum(effects[:onset]), effects[onset:]
    if before < EFFECTS_MIN or not serves_worse(sum(after), len(after), before / (onset + 1)):
        return None
    # The first few declines may be the usual ones.
    earliest_ns, latest_ns = answers[onset - 1][0] - ONSET_NS, answers[onset + ATTEMPTS_MIN - 1][0]
    return onset if any(earliest_ns <= at <= latest_ns for at in changes_ns) else None
