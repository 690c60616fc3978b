"""Shrinks a history that is not linearizable to a small counterexample, within a time limit.

Every cut keeps a linearizable history linearizable, so a part that is not linearizable proves that the whole
is not. The cuts are:

- Drop everything after an event. Operations that are open there may then take effect at any time, or never.
- For a register, drop what completes before an event, if the rest fails for every possible value at that
  event. Operations that are open there may have taken effect already, and open reads are dropped.
- Drop read-only operations, and writes of values that no remaining operation observes. Writes are kept if
  failed compare-and-sets count, because those observe that a value is gone.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability._search import (
    FAILED_CAS,
    TABLE,
    SearchProblem,
    search_for_linearization,
)
from splitbrain.harness.support.kernels.timing import read_checker_clock

SECONDS = 5.0
_SEARCH_SECONDS = 1.0
_SEARCH_BYTES = 256 << 20
_VALUES_MAX = 40
"""The maximum number of starting values to try for a part that omits the start of the history."""

Step = Callable[[int, int], int] | None
Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A small subset of a problem's operations that is not linearizable."""

    operations: NDArray[np.int64]
    stuck: int
    """The operation that completes last. Without its completion, the part is linearizable."""
    from_start: bool
    """Whether the part includes the start of the history. If not, it fails from every starting state."""


def shrink_counterexample(problem: SearchProblem, step: Step, stuck_operation: int) -> Counterexample:
    """Return a small subset of the problem's operations that is still not linearizable.

    `stuck_operation` is the operation that the search could not linearize, and the subset is taken from
    around its completion. `step` is the model's transition function, or None for a register.
    """
    return _Shrinker(problem, step).shrink(stuck_operation)


class _Shrinker:
    """A search for a small counterexample within a problem that is not linearizable.

    Its methods take a time range as the event indices `begin` and `end`.
    """

    def __init__(self, problem: SearchProblem, step: Step) -> None:
        self.problem = problem
        self.step = step
        self.deadline = read_checker_clock() + SECONDS
        self.register = not len(problem.kind) or problem.kind[0] < TABLE
        completions = np.sort(problem.finish[problem.finish < problem.horizon])
        self.ends: NDArray[np.int64] = completions

    def shrink(self, stuck_operation: int) -> Counterexample:
        near = int(np.searchsorted(self.ends, self.problem.finish[stuck_operation]))
        first, last = self._find_non_linearizable_interval(near)
        begin = -1 if first <= 0 else int(self.ends[first - 1])
        end = int(self.ends[last])
        chosen = self._drop_unneeded_operations(begin, end, self._select_overlapping_operations(begin, end))
        ending = np.where(chosen & (self.problem.finish <= end), self.problem.finish, -1)
        return Counterexample(np.flatnonzero(chosen), int(np.argmax(ending)), begin < 0)

    def _find_non_linearizable_interval(self, near_completion: int) -> tuple[int, int]:
        """Find a short part of the history that is not linearizable on its own.

        The history's completions are numbered from 0, and the search starts around the completion
        `near_completion`. Return the numbers of the part's first and last completion.
        """
        count = len(self.ends)
        if not self.register:
            # The search looks ahead only for registers. For other models it is stuck exactly at the
            # violation.
            return 0, near_completion
        reach = 8
        while True:
            first, last = max(near_completion - reach, 0), min(near_completion + reach, count - 1)
            whole = first == 0 and last == count - 1
            if whole or self._is_interval_non_linearizable(first, last):
                break
            reach *= 4
        # invariant: the part up to `high` fails, and the part up to `low` does not
        low, high = first - 1, last
        while high - low > 1 and self._has_time_left():
            middle = (low + high) // 2
            if self._is_interval_non_linearizable(first, middle):
                high = middle
            else:
                low = middle
        last = high
        low, high = first, last + 1
        while high - low > 1 and self._has_time_left():
            middle = (low + high) // 2
            if self._is_interval_non_linearizable(middle, last):
                low = middle
            else:
                high = middle
        return low, last

    def _is_interval_non_linearizable(self, first: int, last: int) -> bool:
        begin = -1 if first <= 0 else int(self.ends[first - 1])
        end = int(self.ends[last])
        return self._is_subset_non_linearizable(begin, end, self._select_overlapping_operations(begin, end))

    def _select_overlapping_operations(self, begin: int, end: int) -> Mask:
        """Return a mask of the operations that overlap the events `begin` to `end`.

        A read-only operation is included only if it lies entirely in that range.
        """
        problem = self.problem
        within = (problem.start <= end) & (problem.finish > begin)
        return within & ~(problem.read_only_mask & ((problem.finish > end) | (problem.start < begin)))

    def _is_subset_non_linearizable(self, begin: int, end: int, subset: Mask) -> bool:
        """Return whether the operations in the mask `subset` are certainly not linearizable.

        `begin` and `end` are the positions of the first and last event of a window of the history. An
        operation that starts before the window or finishes after it is treated as indeterminate. If `begin`
        is -1, the search starts from the object's initial state. Otherwise the state at `begin` is unknown,
        so the search must fail from every possible state. Returns False if a search hits a limit.
        """
        problem = self.problem
        optional = (problem.finish > end) | (problem.start < begin)
        part = replace(problem, finish=np.where(optional, problem.horizon, problem.finish)).select_operations(
            subset
        )
        if begin < 0:
            states = [problem.initial]
        else:
            # One fresh value stands for all values that are never observed.
            unread_values = 1 + max(int(problem.observed.max()), int(problem.written.max()), problem.initial)
            states = np.unique([*part.observed[part.observed >= 0], problem.initial, unread_values]).tolist()
        if len(states) > _VALUES_MAX:
            return False
        for state in states:
            result = search_for_linearization(
                replace(part, initial=state),
                self.step,
                deadline=min(self.deadline, read_checker_clock() + _SEARCH_SECONDS),
                memory_bytes_max=_SEARCH_BYTES,
            )
            if result.verdict != "not linearizable":
                return False
        return True

    def _drop_unneeded_operations(self, begin: int, end: int, subset: Mask) -> Mask:
        """Remove as many operations from the mask `subset` as possible, while the rest stays
        non-linearizable.

        It first tries to remove large groups, and then smaller ones. Return the new mask.
        """
        size = len(subset)
        while size and self._has_time_left():
            candidates = self._find_droppable_operations(subset)[::-1]
            size = min(size, len(candidates))
            dropped = False
            for at in range(0, len(candidates), max(size, 1)):
                attempt = subset.copy()
                attempt[candidates[at : at + size]] = False
                if self._is_subset_non_linearizable(begin, end, attempt):
                    subset = attempt
                    dropped = True
                if not self._has_time_left():
                    break
            if not dropped or size > 1:
                size //= 2
        return subset

    def _find_droppable_operations(self, subset: Mask) -> NDArray[np.int64]:
        problem = self.problem
        candidates = problem.read_only_mask & subset
        if self.register and not (problem.kind[subset] == FAILED_CAS).any():
            candidates |= (
                subset & (problem.written >= 0) & ~np.isin(problem.written, problem.observed[subset])
            )
        return np.flatnonzero(candidates)

    def _has_time_left(self) -> bool:
        return read_checker_clock() < self.deadline
