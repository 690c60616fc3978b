"""Tells which acknowledged writes a checker has found lost, and which ones like them have survived."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from splitbrain.harness.history import History, Op
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import list_red_failures
from splitbrain.harness.verdict import Evidence


class LostWrites(NamedTuple):
    """The times at which writes were acknowledged, in ascending order."""

    lost_ns: Sequence[int]
    survived_ns: Sequence[int]
    """The writes of the same operations whose loss would have shown. Empty if the checker cannot tell."""


def list_lost_writes(evidence: Evidence) -> Sequence[int]:
    """Return the indices of the acknowledgements whose loss would explain all of the evidence."""
    lost = evidence.details.get("affected", ()) if evidence.kind == "lost" else ()
    return [*evidence.details.get("undone", lost)]


def count_losses(results: Results) -> dict[str, int]:
    """Return the number of lost writes for each failure key that has any."""
    lost: defaultdict[str, set[int]] = defaultdict(set)
    for failure in list_red_failures(results):
        lost[failure.key].update(list_lost_writes(failure.evidence) if failure.evidence else ())
    return {key: len(writes) for key, writes in lost.items() if writes}


def is_far_larger(lost: int, known: int) -> bool:
    """Return whether a loss may have another cause than the largest known one with its key."""
    return lost > 2 * max(known, 1)


def find_lost_writes(history: History, evidence: Iterable[Evidence]) -> LostWrites | None:
    """Return the writes that the evidence of one failure has lost, or None if it names none."""
    lost, listed, inconclusive = set[int](), set[int](), set[int]()
    for one in evidence:
        lost.update(index for index in list_lost_writes(one) if 0 <= index < len(history))
        listed.update(one.details.get("affected", ()))  # other evidence has only examples
        inconclusive.update(one.details.get("inconclusive", ()))
    if not lost:
        return None
    operations = {(history.ops[index].f, history.ops[index].key) for index in lost & listed}
    survived = [
        done.time
        for invoke, done in history.pairs()
        if done and (done.f, done.key) in operations and is_acknowledged(invoke, done)
        if done.index not in lost and done.index not in inconclusive
    ]
    return LostWrites(sorted(history.ops[index].time for index in lost), sorted(survived))


def is_acknowledged(invoke: Op, completion: Op) -> bool:
    """Return whether the operation has succeeded. An application's `submit` is also `ok` if declined."""
    return completion.type == "ok" and (invoke.f != "submit" or completion.value == invoke.value)
