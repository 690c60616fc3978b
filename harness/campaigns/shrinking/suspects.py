"""Ranks the faults of a failed run, and chooses the sets of them that are worth a rerun.

A *suspect* is one fault of the failed run. Every sequence of suspects has the most likely cause first.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.records.failure_kinds import CRASH, get_kind, get_row
from splitbrain.harness.records.run import FailureRecord

_GUESS_SIZE = 3
"""How many faults a first guess has. A single one may have the wrong victim or length."""
_UNLIKELY_SECONDS = 3.0
"""What is added to a fault's distance from the failure if its kind or its time fits badly."""


class Suspect(NamedTuple):
    """One fault of a failed run, or several that a search leaves out only together."""

    position: int
    """Identifies the fault among the run's steps."""
    kind: str
    began: float = 0.0
    ended: float = 0.0
    action: str = ""
    """Tells apart the faults of a kind that do different things, such as "delay" and "lose-response"."""
    is_background: bool = False
    """Whether the fault sets the scene for the whole run, so that its time says nothing."""
    names: frozenset[str] = frozenset()
    """Its names in a script, under which a rerun reports that it did not fire."""


Suspects = tuple[Suspect, ...]


def rank_suspects(
    suspects: Sequence[Suspect], failure: FailureRecord, hit_at: float | None = None
) -> Suspects:
    """Sort faults by how likely they caused the failure.

    `hit_at` is the time at which a fault hit a request of the failed operation, if one did.
    """
    is_damage = get_row(failure.symptom).is_lasting or get_kind(failure.symptom) == CRASH

    def compute_rank(one: Suspect) -> tuple[int, float, float]:
        kind = get_fault_kind(one.kind)
        if hit_at is not None and kind.hits_requests and one.began <= hit_at <= one.ended:
            return 0, 0.0, -one.began
        distance = max(one.began - failure.at, failure.at - one.ended, 0.0)
        if failure.at <= one.began <= failure.seen:  # the damage may be from any time until it was seen
            distance = distance / (distance + 1)
        # A write is lost by a fault after it, and mostly by one that ends a process.
        distance += _UNLIKELY_SECONDS * (one.ended < failure.at < failure.seen)
        distance += _UNLIKELY_SECONDS * (is_damage and not kind.kills and kind.restarts == "never")
        return 3 if one.began > failure.seen else 2 if one.is_background else 1, distance, -one.began

    return tuple(sorted(suspects, key=compute_rank))


def list_first_guesses(suspects: Suspects) -> list[Suspects]:
    """Return small sets to try until a rerun fails: one kind at a time, and the nearest of any kind."""
    background = tuple(one for one in suspects if one.is_background)
    timed = tuple(one for one in suspects if not one.is_background)
    # A fault on a request has an exact place, so others of its kind are no second chance for it.
    alone = [
        group[: 1 if get_fault_kind(group[0].kind).hits_requests else _GUESS_SIZE]
        for group in _group_by_kind(timed)
    ]
    guesses = [*alone[:2], timed[: _GUESS_SIZE + 1], *alone[2:3]]
    if timed and get_fault_kind(timed[0].kind).hits_requests:
        guesses.insert(1, timed[: _GUESS_SIZE + 1])
    return [guess + background for guess in dict.fromkeys(guesses) if guess]


def list_subsets(failed: Suspects) -> list[Suspects]:
    """Return the smaller sets to try after a rerun with the faults `failed` has shown the failure."""
    return [one for one in dict.fromkeys(_iter_subsets(failed)) if len(one) < len(failed)]


def _iter_subsets(failed: Suspects) -> Iterator[Suspects]:
    """Yield subsets that tell first which kinds matter, and then, by delta debugging, which faults."""
    kinds = _group_by_kind(failed)
    yield ()
    if kinds and len(kinds[0]) <= _GUESS_SIZE:
        yield failed[:1]
    yield from kinds[:2]
    yield failed[: math.ceil(len(failed) / 2)]
    yield from kinds[2:]
    yield from (tuple(one for one in failed if one not in kind) for kind in reversed(kinds))
    size = len(failed)
    while size > 1:
        size = math.ceil(size / 2)
        yield from (
            failed[:first] + failed[first + size :] for first in reversed(range(0, len(failed), size))
        )


def _group_by_kind(suspects: Suspects) -> list[Suspects]:
    kinds = dict.fromkeys((one.kind, one.action) for one in suspects)
    return [tuple(one for one in suspects if (one.kind, one.action) == kind) for kind in kinds]
