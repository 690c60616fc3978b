"""An online checker for a grow-only set. `checkers.linearizability.online` has the rules for such checkers.

Verifies
    for each key, the part of `checkers.set_full` that a single event can decide: no element is unexpected or
    duplicated. With `linearizable`, no read misses an element that was known when the read began.

Does not verify
    that no element is lost, unless `linearizable` is set. A later read may still show a missing element, so
    only the offline checker can decide that.

Algorithm and source
    As in `checkers.set_full`: elements are kept in the order in which they became known, and a read must
    contain the prefix that was known when it began.

Complexity
    O(1) set operations per event, and O(elements) per read. Memory: O(elements).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.values import from_hashable, make_hashable
from splitbrain.harness.history import Op
from splitbrain.harness.verdict import Violation


@dataclass(slots=True)
class _SetState:
    """The state of one key's set."""

    attempts: dict[Any, list[int]] = field(default_factory=dict)
    """For each element, the invocation indices of the adds that have not failed."""
    known: dict[Any, None] = field(default_factory=dict)
    """The elements that are certainly in the set, in the order in which they became known."""
    seen: dict[Any, int] = field(default_factory=dict)
    """For each element that was read before its add was acknowledged, the index of the first such read."""


class OnlineSetChecker:
    """An online checker of grow-only sets: it receives one event at a time, while the test runs.

    It implements the protocol `online.OnlineChecker`. With `linearizable`, a read must contain every element
    that was acknowledged or read before the read began.
    """

    name = "set-full"

    def __init__(self, linearizable: bool = False) -> None:
        self.gave_up: str | None = None
        self._linearizable = linearizable
        self._sets: dict[int | str | None, _SetState] = {}
        self._open: dict[int | str, tuple[int, Any]] = {}
        """Each process's open operation: an add's invocation index and element, or a read's count of known
        elements."""

    def check_event(self, op: Op) -> Violation | None:
        if op.f not in ("add", "read") or op.process.__class__ is str:
            return None
        one = self._sets.get(op.key)
        if one is None:
            one = self._sets[op.key] = _SetState()
        if op.type == "invoke":
            if op.f == "read":
                self._open[op.process] = len(one.known), None
            else:
                element = make_hashable(op.value)
                one.attempts.setdefault(element, []).append(op.index)
                self._open[op.process] = op.index, element
            return None
        begun = self._open.pop(op.process, None)
        if begun is None or op.type == "info":
            return None
        if op.f == "read":
            return self._check_read(one, op, begun[0]) if op.type == "ok" else None
        return self._record_add_completion(one, op, *begun)

    def _record_add_completion(
        self, state: _SetState, op: Op, invoked: int, element: Any
    ) -> Violation | None:
        if op.type == "ok":
            state.known.setdefault(element)
            return None
        attempts = state.attempts[element]
        attempts.remove(invoked)
        if not attempts:
            del state.attempts[element]
        seen = state.seen.get(element)
        if seen is not None and (not attempts or seen < attempts[0]):
            return _build_violation(
                op, "unexpected", f"{_format_element(element)} had been read at event {seen}"
            )
        return None

    def _check_read(self, state: _SetState, op: Op, known: int) -> Violation | None:
        elements = list(map(make_hashable, op.value or ()))
        view = set(elements)
        if len(view) < len(elements):
            twice = next(element for element in elements if elements.count(element) > 1)
            return _build_violation(op, "duplicated", f"it shows {_format_element(twice)} more than once")
        if not view <= state.attempts.keys():
            strange = next(element for element in elements if element not in state.attempts)
            return _build_violation(
                op, "unexpected", f"it shows {_format_element(strange)}, which no client had added"
            )
        if self._linearizable and not view.issuperset(islice(state.known, known)):
            missing = next(element for element in state.known if element not in view)
            return _build_violation(
                op,
                "missing",
                f"it lacks {_format_element(missing)}, which was in the set before the read began",
            )
        if not view <= state.known.keys():
            new = [element for element in elements if element not in state.known]
            state.known.update(dict.fromkeys(new))
            state.seen.update(dict.fromkeys(new, op.index))
        return None


def _format_element(element: Any) -> str:
    return describe.format_value_shortened(from_hashable(element))


def _build_violation(op: Op, kind: str, why: str) -> Violation:
    where = "" if op.key is None else f" of key {op.key}"
    by = f"process {op.process}" + (f" on {op.node}" if op.node else "")
    text = f"{kind.capitalize()} element{where}, in the {op.f} of {by}: {why}."
    return Violation(event=op.index, kind=kind, summary=text, key=op.key)
