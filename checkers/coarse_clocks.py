"""Verdicts on histories whose clocks were too coarse to say what came first.

Verifies
    whatever a checker does, of others' histories that are in no order but that of their times
    (`History.by_time`): a promise is broken only if it is so whatever came first of events at one time.
Does not verify
    histories that keep the promise in some such orders and break it in others, if it is broken in the two
    that are tried: unknown.
Algorithm and source
    `harness.history.order` makes an order up. What breaks the promise in it is judged again as if, at those
    times, nothing had been over before anything began. That claims less than is known, so what is broken even
    then is broken in every order; else another order may keep the promise.
Complexity
    That of the checker; three times that if it finds something, and there was no order.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol, TypeVar

import msgspec

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.history.order import Order, by_time, loosely
from splitbrain.harness.verdict import Evidence, Validity, Verdict

UNDECIDED = "the clocks were too coarse to order events with equal times"


class Found(Protocol):
    """A verdict, or what one is made of."""

    @property
    def valid(self) -> Validity: ...


_Found = TypeVar("_Found", bound=Found)


def settled(
    judge: Callable[[History], _Found], history: History, found: _Found
) -> tuple[_Found | None, Order | None]:
    """What is true of the history, if this was found in the order that it has, and the order that shows it
    (None: its own). Nothing: that depends on what came first."""
    if found.valid in ("valid", "unknown") or not history.by_time:
        return found, None
    events = history.time, history.process, history.type
    order = loosely(*events)
    if not len(order):
        return found, None
    proven = judge(history.in_order(order))
    if proven.valid == found.valid:
        return proven, order
    order = by_time(*events, other=True)
    chance = judge(history.in_order(order))
    return (chance, order) if chance.valid in ("valid", "allowed") else (None, None)


@dataclass(frozen=True, slots=True)
class CoarseClocks:
    """The checker, in whatever order things may have happened."""

    checker: Checker

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        first = self.checker.check(history)
        verdict, order = settled(self.checker.check, history, first)
        if verdict is None:
            summary = f"Not decided: {UNDECIDED}. In one order it would be: {first.summary}"
            return Verdict(checker=self.name, valid="unknown", summary=summary)
        if order is None:
            return verdict
        evidence = [_in_history(one, order) for one in verdict.evidence]
        return msgspec.structs.replace(verdict, evidence=evidence)


def _in_history(evidence: Evidence, order: Order) -> Evidence:
    """The evidence with the history's own events."""
    return msgspec.structs.replace(
        evidence,
        operations=sorted(int(order[event]) for event in evidence.operations),
        accused=None if evidence.accused is None else int(order[evidence.accused]),
    )
