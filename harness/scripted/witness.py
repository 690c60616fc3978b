"""Keeps a repeated `check()` cheap: extends one legal order of the requests, instead of searching anew.

The order is that of the completions. A request of unknown outcome joins it when a later one needs its effect.
Such an order proves linearizability. If it cannot be extended, nothing is known, and the checker decides.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.linearizability.models import IMPOSSIBLE, UNKNOWN, Call, Model
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, Op

Key = int | str | None


class Witness:
    """The state of each key after one linearization of the events so far."""

    def __init__(self, model: Model, *, is_strict_register: bool) -> None:
        """With `is_strict_register`, the checker proves linearizability wherever `extend` cannot.

        A read or write that overlaps no other then shows the state, and the order goes on from there.
        """
        self.states: dict[Key, Any] = {}
        self.successes = 0
        self._model, self._is_strict_register = model, is_strict_register
        self._open: dict[int | str, Op] = {}
        self._overlapped: set[int | str] = set()
        self._undecided: dict[Key, list[Call]] = {}
        self._skipped: set[str] = set()

    def extend(self, events: Sequence[Op]) -> bool:
        """Add the next events. Return whether the order includes them all."""
        explained = [self._add(event) for event in events if event.process != NEMESIS]
        return all(explained)

    def _add(self, event: Op) -> bool:
        if event.f not in self._model.functions:  # the checker refuses such a request, or names it once
            is_named = event.key is None and event.f in self._skipped
            self._skipped.add(event.f)
            return is_named
        state = self.states.setdefault(event.key, self._model.initial)
        if event.type == "invoke":
            if others := [one.process for one in self._open.values() if one.key == event.key]:
                self._overlapped.update(others, [event.process])
            self._open[event.process] = event
            return True
        is_alone = event.process not in self._overlapped
        self._overlapped.discard(event.process)
        result = event.value if event.type == "ok" else UNKNOWN
        client = int(event.client) if self._model.by_process else -1
        call = Call(event.f, self._open.pop(event.process).value, result, client)
        if event.type == "info":
            if event.f not in self._model.read_only:
                self._undecided.setdefault(event.key, []).append(call)
            return True
        if event.type == "fail":
            if event.code == ErrorCode.MISMATCH and self._step(state, call) is not IMPOSSIBLE:
                state = self.states[event.key] = IMPOSSIBLE
            return state is not IMPOSSIBLE  # otherwise the checker's order may have used the call
        self.successes += 1
        if (state := self._apply(event.key, state, call)) is not IMPOSSIBLE:
            self.states[event.key] = state
            return True
        self._undecided.pop(event.key, None)  # the checker's order may have used them
        shows_state = self._is_strict_register and is_alone and event.f != "cas"
        self.states[event.key] = make_hashable(event.value) if shows_state else IMPOSSIBLE
        return False

    def _apply(self, key: Key, state: Any, call: Call) -> Any:
        """Return the state after the call, and if need be after one undecided call before it."""
        if (after := self._step(state, call)) is not IMPOSSIBLE:
            return after
        undecided = self._undecided.get(key, [])
        for position in reversed(range(len(undecided))):
            if (after := self._step(self._step(state, undecided[position]), call)) is not IMPOSSIBLE:
                del undecided[position]
                break
        return after

    def _step(self, state: Any, call: Call) -> Any:
        if state is not IMPOSSIBLE:
            with suppress(Exception):  # the checker reports a model's error
                return self._model.step(state, call)
        return IMPOSSIBLE
