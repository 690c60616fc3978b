"""Checks linearizability by search. It works for any sequential model, at a cost that grows with concurrency.

Sources: J. Wing, C. Gong, "Testing and Verifying Concurrent Objects", JPDC 17, 1993 (the search); G. Lowe,
"Testing for Linearizability", CCPE 29(4), 2017 (just-in-time linearization, memoized configurations).
`_configurations` and `_simplify` justify the reductions.

There are two searches. The first is depth-first and memoizes every configuration, so it is fast if there are
many linearizations. If it takes long, the second runs in turns with it, and the first to end decides. The
second goes through the history in stretches. It finds all configurations in which a stretch can end, discards
the intermediate ones, and starts the next stretch from them. Its memory therefore grows with the concurrency,
not with the history. It also prunes early the configurations that used more crashed operations than needed.

Complexity: exponential in the number of concurrent operations, and linear in the length of the history. The
caller limits time and memory.

The state is an integer. The compiled search implements a register's read, write and cas itself. For any other
model, equal operations form a class, and a table maps (state, class) to the next state. The table is filled
on demand: the search pauses at a missing entry, and resumes when Python has added it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability import _configurations as kernel
from splitbrain.checkers.linearizability._configurations import (
    FAILED_CAS,
    READ,
    TABLE,
    TABLE_READ_ONLY,
)
from splitbrain.checkers.linearizability._simplify import SearchArrays, build_search_arrays
from splitbrain.harness.support.kernels.timing import read_checker_clock

__all__ = [
    "FAILED_CAS",
    "READ",
    "TABLE",
    "TABLE_READ_ONLY",
    "SearchProblem",
    "SearchResult",
    "search_for_linearization",
]

_MOVES = 20_000
"""The number of moves between two checks of the deadline."""
_STRETCH = 8
"""The number of completions in a stretch."""
_HEAD_START = 2
"""The configurations per completion that the depth-first search visits before the second search starts."""
_SPARSENESS_MAX = 4
"""Up to this many ids for each mention of a value, larger arrays are cheaper than sorting."""

Ints = NDArray[np.int64]
Shorts = NDArray[np.int32]


@dataclass(frozen=True, slots=True)
class SearchProblem:
    """The input of a linearizability search: one object's operations, as columns in invocation order."""

    kind: NDArray[np.int8]
    observed: Ints
    """The state that a READ or CAS requires, the state that a FAILED_CAS excludes, or a TABLE operation's
    class."""
    written: Ints
    """The state after a WRITE or CAS."""
    start: Ints
    finish: Ints
    """The completion index. It is `horizon` or more for a crashed operation, which stays open forever."""
    initial: int
    horizon: int

    def select_operations(self, which: NDArray[np.bool_]) -> SearchProblem:
        return replace(
            self,
            kind=self.kind[which],
            observed=self.observed[which],
            written=self.written[which],
            start=self.start[which],
            finish=self.finish[which],
        )

    @property
    def read_only_mask(self) -> NDArray[np.bool_]:
        return np.isin(self.kind, (READ, FAILED_CAS, TABLE_READ_ONLY))


Verdict = Literal["linearizable", "not linearizable", "out of time", "out of memory"]


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The outcome of a linearizability search: the verdict, and how far the search got."""

    verdict: Verdict
    configurations: int
    stuck: int = -1
    """The position of the operation whose completion no configuration has passed, or -1 if there is none."""
    passed: int = 0
    """The number of completions that the search passed, out of `completions`."""
    completions: int = 0


def search_for_linearization(
    problem: SearchProblem,
    step: Callable[[int, int], int] | None = None,
    *,
    deadline: float,
    memory_bytes_max: int,
) -> SearchResult:
    """Search for a linearization of `problem`, until the result is known or time or memory runs out.

    `deadline` is a `read_checker_clock` value. `step` is needed for every model but a register.
    `step(state, operation_id)` returns the model's next state, or -1 if the operation is illegal in that
    state.
    """
    if step is None:
        problem = _renumber_values(problem)
    values = 1 + max(problem.initial, _max_or_zero(problem.observed), _max_or_zero(problem.written))
    problem_arrays = build_search_arrays(
        problem.kind, problem.observed, problem.written, problem.start, problem.finish, problem.horizon,
        problem.initial, values,
    )  # fmt: skip
    if not len(problem_arrays.completion_order):
        return SearchResult("linearizable", 0)
    transitions = _TransitionTable(problem_arrays, step)
    searches = [
        _SearchState(problem_arrays, problem.initial, transitions, 0),
        _SearchState(problem_arrays, problem.initial, transitions, _STRETCH),
    ]
    outcome = _interleave_searches(
        searches, _HEAD_START * len(problem_arrays.completion_order), deadline, memory_bytes_max // 2
    )
    passed = max(run.longest_linearized_prefix_length for run in searches)
    stuck = (
        -1
        if passed == len(problem_arrays.completion_order)
        else int(problem_arrays.position[problem_arrays.completion_order[passed]])
    )
    return SearchResult(
        _VERDICTS[outcome],
        sum(run.configurations_visited for run in searches),
        stuck,
        passed,
        len(problem_arrays.completion_order),
    )


def _renumber_values(problem: SearchProblem) -> SearchProblem:
    """Number a register's values from 0, if their ids are sparse. Negative ids, which mean no value, stay.

    The search has arrays with an entry for each id. A history's ids span all of its keys, so its time would
    otherwise be quadratic in their number.
    """
    count = len(problem.kind)
    ids = np.concatenate([problem.observed, problem.written, [problem.initial]])
    if ids.max() < _SPARSENESS_MAX * len(ids):
        return problem
    is_value = ids >= 0
    ids[is_value] = np.unique(ids[is_value], return_inverse=True)[1]
    return replace(problem, observed=ids[:count], written=ids[count:-1], initial=int(ids[-1]))


def _max_or_zero(numbers: Ints) -> int:
    return int(numbers.max(initial=0))


def _interleave_searches(
    searches: list[_SearchState], head_start: int, deadline: float, memory_bytes_max: int
) -> int:
    """Run several searches of the same problem in turns, and return the status of the first that finishes.

    `searches[0]` runs alone until it has visited `head_start` states. After that, all searches get equal
    time. The status is LINEARIZABLE or EXHAUSTED (not linearizable) if a search finishes, RUNNING if the
    deadline passes, and FULL if all searches run out of memory.
    """
    spent = dict.fromkeys(searches, 0.0)
    while spent:
        began = read_checker_clock()
        if began > deadline:
            return kernel.RUNNING
        first = searches[0] in spent and searches[0].configurations_visited < head_start
        run = searches[0] if first else min(spent, key=spent.__getitem__)
        outcome = run.continue_search(memory_bytes_max)
        if outcome in (kernel.LINEARIZABLE, kernel.EXHAUSTED):
            return outcome
        spent[run] += 0.0 if first else read_checker_clock() - began
        if outcome == kernel.FULL:
            del spent[run]
    return kernel.FULL


class _TransitionTable:
    """A model's state transition table, filled on demand."""

    def __init__(self, problem_arrays: SearchArrays, step: Callable[[int, int], int] | None) -> None:
        self.table = np.full((1 << 8, 3), -1, np.int64)
        self._problem_arrays = problem_arrays
        self._step = step
        self._known: set[tuple[int, int]] = set()
        self._states: set[int] = set()

    def add_transitions(self, state: int, missing_operation_id: int, open_operations: Shorts) -> None:
        """Add to the table the state that results from applying one operation in `state`.

        `missing_operation_id` is that operation's id. `open_operations` lists the operations in progress. If
        `state` is new to the table, their transitions are added too, because the search will need them next.
        """
        assert self._step is not None, "an operation of a TABLE model, and no model"
        classes = {missing_operation_id}
        if state not in self._states:
            self._states.add(state)
            classes.update(self._problem_arrays.ops[open_operations, kernel.OBSERVED].tolist())
        for operation_id in classes:
            if (state, operation_id) not in self._known:
                self._known.add((state, operation_id))
                if 2 * len(self._known) > len(self.table):
                    self.table = kernel.grow_transition_table(self.table)
                kernel.add_transition(self.table, state, operation_id, self._step(state, operation_id))


class _SearchState:
    """The state of one search: the arrays that the compiled code works on, which grow as needed."""

    def __init__(
        self,
        problem_arrays: SearchArrays,
        initial: int,
        transitions: _TransitionTable,
        completions_per_round: int,
    ) -> None:
        self._problem_arrays = problem_arrays
        self._transitions = transitions
        self._completions_per_round = completions_per_round
        self._room = problem_arrays.slots + len(problem_arrays.crashed_groups)
        capacity = 1 << 8
        words = 1 + (problem_arrays.slots + 63) // 64 + len(problem_arrays.guard_masks)
        self._configurations = np.zeros((capacity, words), np.uint64)
        self._configurations[0, 0] = initial
        self._links = np.full((capacity, kernel.LINK_FIELDS), -1, np.int32)
        self._visited_index = np.full(2 * capacity, -1, np.int32)
        self._stack = np.empty((capacity + 2 * self._room, 2), np.int32)
        self._stack[0] = 0, kernel.ENTER
        self._next_round_seeds = np.empty(capacity, np.int32)
        values = len(problem_arrays.value_constraints)
        self._visit_marks = np.zeros(problem_arrays.classes + values, np.int64)
        self._needed_values = np.zeros(values, np.int32)
        search_variables = self._search_variables = np.zeros(kernel.REGISTERS, np.int64)
        search_variables[kernel.COUNT] = search_variables[kernel.SEEDS] = search_variables[kernel.STACKED] = 1
        search_variables[kernel.LIMIT] = completions_per_round - 1
        at_once = np.flatnonzero(problem_arrays.ops[:, kernel.BEGIN] == 0)
        self._open_operations = np.zeros(problem_arrays.slots, np.int32)
        self._open_operations[: len(at_once)] = at_once[np.argsort(problem_arrays.ops[at_once, kernel.RANK])]
        search_variables[kernel.OPEN] = len(at_once)

    @property
    def longest_linearized_prefix_length(self) -> int:
        """The length of the longest prefix of operations that the search has linearized so far.

        The operations are sorted by completion time. If the search fails, the operation after this prefix is
        the one that it could not linearize.
        """
        return int(self._search_variables[kernel.REACHED])

    @property
    def configurations_visited(self) -> int:
        search_variables = self._search_variables
        return int(
            search_variables[kernel.ENTERED] + search_variables[kernel.COUNT] - search_variables[kernel.SEEDS]
        )

    def continue_search(self, memory_bytes_max: int) -> int:
        """Continue the search for up to `_MOVES` moves, and return its status.

        The status is RUNNING, LINEARIZABLE, EXHAUSTED (not linearizable) or FULL (out of memory).
        """
        problem_arrays, search_variables = self._problem_arrays, self._search_variables
        while True:
            outcome: int = kernel.run_search(
                problem_arrays.ops, problem_arrays.completion_order, problem_arrays.invocation_order,
                problem_arrays.invoked_counts, problem_arrays.crashed_groups, problem_arrays.crashed_starts,
                problem_arrays.crashed_writers, problem_arrays.crashed_writer_offsets,
                problem_arrays.value_constraints, problem_arrays.guard_masks, self._configurations,
                self._links, self._visited_index, self._stack, self._next_round_seeds, self._open_operations,
                self._visit_marks, self._needed_values, self._transitions.table, search_variables,
                self._completions_per_round, _MOVES,
            )  # fmt: skip
            if outcome == kernel.FULL:
                if not self._grow_full_arrays(memory_bytes_max):
                    return outcome
            elif outcome == kernel.MISSING:
                open_operations = self._open_operations[: search_variables[kernel.OPEN]]
                state, operation_id = (
                    search_variables[kernel.MISSING_STATE],
                    search_variables[kernel.MISSING_CLASS],
                )
                self._transitions.add_transitions(int(state), int(operation_id), open_operations)
            else:
                return outcome

    def _grow_full_arrays(self, memory_bytes_max: int) -> bool:
        """Enlarge the arrays that are full. Return False if that would exceed the memory limit."""
        count, stacked = (
            int(self._search_variables[kernel.COUNT]),
            int(self._search_variables[kernel.STACKED]),
        )
        arrays = (self._configurations, self._links, self._visited_index, self._stack, self._next_round_seeds)
        if 2 * sum(array.nbytes for array in arrays) > memory_bytes_max:
            return False
        if count == len(self._configurations):
            self._configurations = _grow_array(self._configurations)
            self._links = _grow_array(self._links)
            self._next_round_seeds = _grow_array(self._next_round_seeds)
        if 2 * count >= len(self._visited_index):
            self._visited_index = np.full(2 * len(self._visited_index), -1, np.int32)
            kernel.rebuild_visited_index(
                self._configurations,
                self._links,
                self._visited_index,
                self._problem_arrays.guard_masks,
                self._search_variables,
            )
        if len(self._stack) < max(stacked, len(self._configurations)) + self._room:
            self._stack = _grow_array(self._stack)
        return True


_VERDICTS: Mapping[int, Verdict] = {
    kernel.LINEARIZABLE: "linearizable",
    kernel.EXHAUSTED: "not linearizable",
    kernel.FULL: "out of memory",
    kernel.RUNNING: "out of time",
}


def _grow_array(array: NDArray[Any]) -> NDArray[Any]:
    """Return a copy of the array with twice the length."""
    return np.concatenate([array, np.empty_like(array)])
