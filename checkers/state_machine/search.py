"""Searches for an order of one instance's calls in which the model gives the recorded responses.

The search is depth-first with just-in-time linearization, as in `checkers.linearizability._search`. That
search needs one successor per state and call, and cannot say what a call should have returned.

Rules
-----
1. The call that completes next is *due*. Another call may precede it only if it began before that completion.
2. A call with an unknown outcome is never due, and is tried last.
3. A stale call changes nothing, so it is placed at the first state that explains it, even before it began.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.state_machine.execution import State, Transitions, execute_call, list_mismatches
from splitbrain.checkers.state_machine.machine import ModelCall
from splitbrain.checkers.state_machine.responses import Mismatch, find_mismatch
from splitbrain.checkers.state_machine.versions import VersionNumbers


class SearchTooLarge(Exception):
    """The search has reached its limit of steps."""


class DeadEnd(NamedTuple):
    """The first call whose response no order explains."""

    call: ModelCall
    mismatches: list[Mismatch]
    """The difference from each legal response. The first is in the state after `order`."""
    order: list[ModelCall]
    """The calls that changed the state before it, in one legal order."""


class _Node(NamedTuple):
    state: State
    placed: int
    """A bit for each call that has its place in the order."""
    write: ModelCall | None = None
    """The call that led here, if it changed the state."""


class Search:
    """The search over the calls of one instance of a model."""

    def __init__(self, initial: State, calls: Sequence[ModelCall], steps_max: int) -> None:
        self._initial = initial
        self._calls = sorted(calls, key=lambda call: call.version.completed)
        self._completed = sum(call.version.completed < math.inf for call in calls)
        model = initial.restore()
        self._stale = [at for at in range(self._completed) if model.may_be_stale(self._calls[at])]
        self._transitions: dict[tuple[State, int], Transitions] = {}
        self._steps_max = steps_max
        self.steps = 0

    def find_dead_end(self) -> DeadEnd | None:
        """Return None if a legal order exists. Raises SearchTooLarge and ModelFailed."""
        visited: set[tuple[State, int]] = set()
        root = _Node(self._initial, 0)
        stack: list[tuple[_Node, Iterator[_Node]]] = [(root, iter([root]))]
        furthest, path = -1, [root]
        stuck: dict[State, None] = {}
        while stack:
            node = next(stack[-1][1], None)
            if node is None:
                stack.pop()
                continue
            if node.write or node is root:
                node = self._place_stale_calls(node)
            if (node.state, node.placed) in visited:
                continue
            visited.add((node.state, node.placed))
            due = (~node.placed & (node.placed + 1)).bit_length() - 1
            if due >= self._completed:
                return None
            stack.append((node, self._list_successors(node, due)))
            if due > furthest and not self._execute(node.state, due):
                furthest, path, stuck = due, [one for one, _ in stack], {}
            if due == furthest:
                stuck[node.state] = None
        call = self._calls[furthest]
        stuck |= dict.fromkeys(one.state for one in path)  # a slow call spans earlier states too
        tried = (state for state in stuck if self._transitions.get((state, furthest)) == {})
        mismatches = [one for state in tried for one in list_mismatches(state, call)]
        return DeadEnd(call, mismatches, [one.write for one in path if one.write])

    def compare_responses(self, first: ModelCall, second: ModelCall) -> Mismatch | None:
        """Return a difference in the parts that the model predicts. Call it after finding a legal order."""
        if first.response == second.response:
            return None
        after, expected = next(
            match
            for (_, at), transitions in self._transitions.items()
            if self._calls[at] is first
            for match in transitions.items()
        )
        return find_mismatch(expected, second.response, VersionNumbers(after.numbers))

    def _place_stale_calls(self, node: _Node) -> _Node:
        placed = node.placed
        for at in self._stale:
            if not placed >> at & 1 and self._execute(node.state, at):
                placed |= 1 << at
        return node._replace(placed=placed)

    def _list_successors(self, node: _Node, due: int) -> Iterator[_Node]:
        deadline = self._calls[due].version.completed
        for at in range(due, len(self._calls)):
            call = self._calls[at]
            if node.placed >> at & 1 or call.version.invoked > deadline or at in self._stale:
                continue
            for state in self._execute(node.state, at):
                has_changed = state.fingerprint != node.state.fingerprint
                if has_changed or at < self._completed:
                    yield _Node(state, node.placed | 1 << at, call if has_changed else None)

    def _execute(self, state: State, at: int) -> Transitions:
        self.steps += 1
        if self.steps > self._steps_max:
            raise SearchTooLarge
        if (state, at) not in self._transitions:
            self._transitions[state, at] = execute_call(state, self._calls[at])
        return self._transitions[state, at]
