"""Checks histories in which equal timestamps leave the order of some events unknown.

Verifies
    what the wrapped checker verifies, for imported histories that are ordered only by their timestamps
    (`History.by_time`). The verdict is invalid only if it is invalid for every order of simultaneous events.

Does not verify
    a history that may be valid in some such order, but is invalid in the two orders that are tried. Its
    verdict is unknown.

Algorithm and source
    `harness.history.order` picks an order. If that order shows a violation, the history is checked again with
    the simultaneous operations overlapping. This assumes less than is known, so a violation that remains is
    one in every order. If none remains, the opposite order is tried.

Complexity
    That of the wrapped checker, or three times that if it finds a violation in an ambiguous order.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol, TypeVar

import msgspec

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.history.order import Order, order_by_time, order_treating_ties_as_concurrent
from splitbrain.harness.verdict import Evidence, Validity, Verdict

UNDECIDED = "the clocks were too coarse to order events with equal times"


class HasValidity(Protocol):
    """A result that has a validity, such as a verdict."""

    @property
    def valid(self) -> Validity: ...


_Result = TypeVar("_Result", bound=HasValidity)


def confirm_in_any_order(
    judge: Callable[[History], _Result], history: History, found: _Result
) -> tuple[_Result | None, Order | None]:
    """Check that a violation does not depend on the order of events with equal timestamps.

    `judge` is a function that checks a history, and `found` is its result for `history`. If `found` is a
    violation, `judge` is run again with the events of equal timestamps reordered. Return one of:

    - (`found`, None), if no second check was needed;
    - (the new result, the order of events that produced it), if that result confirms or dismisses the
      violation;
    - (None, None), if the violation can be neither confirmed nor dismissed.
    """
    if found.valid in ("valid", "unknown") or not history.by_time:
        return found, None
    events = history.time, history.client, history.type
    order = order_treating_ties_as_concurrent(*events)
    if not len(order):
        return found, None
    proven = judge(history.copy_with_events_reordered(order))
    if proven.valid == found.valid:
        return proven, order
    order = order_by_time(*events, reverse_process_ties=True)
    chance = judge(history.copy_with_events_reordered(order))
    return (chance, order) if chance.valid in ("valid", "allowed") else (None, None)


@dataclass(frozen=True, slots=True)
class TiedTimestampWrapper:
    """A wrapper of a checker, for histories whose clock is so coarse that events share a timestamp.

    The true order of such events is unknown, so a violation is reported only if it occurs in every order.
    """

    checker: Checker

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        first = self.checker.check(history)
        verdict, order = confirm_in_any_order(self.checker.check, history, first)
        if verdict is None:
            summary = f"Not decided: {UNDECIDED}. In one order it would be: {first.summary}"
            return Verdict(checker=self.name, valid="unknown", summary=summary)
        if order is None:
            return verdict
        evidence = [_restore_original_event_indices(one, order) for one in verdict.evidence]
        return msgspec.structs.replace(verdict, evidence=evidence)


def _restore_original_event_indices(evidence: Evidence, order: Order) -> Evidence:
    """Translate the event indices in evidence from the reordered history back to the original."""
    return msgspec.structs.replace(
        evidence,
        operations=sorted(int(order[event]) for event in evidence.operations),
        accused=None if evidence.accused is None else int(order[evidence.accused]),
    )
