"""The compiled core of the linearizability search: configurations, and the moves between them.

Theory
------
The search passes completions in order. The next completion to pass is the *frontier*. Its operation must be
linearized first, possibly after some other operations that are open there; no operation that begins later can
precede it. So a configuration consists of the frontier, the state, the open operations that are linearized,
and the number of crashed operations that are linearized. Its size depends on the concurrency, not on the
length of the history. No configuration is visited twice.

Reductions, all exact:
- A read-only operation is linearized as soon as it is legal, because it does not affect later operations.
- Equal open operations (same function, argument and result) are linearized in completion order, and crashed
  ones last, in invocation order. So for a class of equal crashed operations, only their count matters.
- Crashed operations are optional. A configuration is skipped if an earlier one differs only by having used
  fewer of them.
- On a register, a crashed write or cas is linearized only to make an open operation legal, directly or
  through another crashed one. Otherwise it could take effect later, or never.
- A register value that is written only once is not overwritten until all its observers have begun, and only
  by the cas that must replace it, if there is one.
- An open register write that no operation can still observe is linearized just before the next write (not
  before a cas, which would observe it).

Layout
------
`ops` has a row per completed operation, and `crashed_groups` a row per class of crashed operations. Times are
frontiers. A configuration is a row of 64-bit words with the frontier and the state, one bit per slot, and the
counts of crashed operations. An operation occupies a slot until it completes. Each count has a guard bit on
top, so that rows can be compared a word at a time. `links` has each configuration's parent, the move that led
to it, and the next older configuration with the same frontier, state and bits. The hash table `visited_index`
finds the newest of those. Pending moves are on a stack.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.hashing import GOLDEN_RATIO, hash_to_slot, multiply_add
from splitbrain.harness.support.kernels.dispatch import njit

READ, WRITE, CAS, FAILED_CAS, TABLE, TABLE_READ_ONLY = range(6)

KIND, OBSERVED, WRITTEN, CLASS, SLOT, RANK, BEGIN, LAST_USE, OP_FIELDS = range(9)
"""The columns of `ops`. RANK is the position among the completions. BEGIN is the first frontier at which the
operation is open. LAST_USE is the last frontier at which a register write can be observed."""

FIRST, SIZE, WORD, SHIFT, BITS, CRASHED_FIELDS = range(4, 10)
"""The columns of `crashed_groups` after KIND to CLASS. The class's operations begin at
crashed_starts[FIRST:FIRST+SIZE]. Its count is BITS bits wide, at bit SHIFT of the count word WORD."""

LAST_BEGIN, SUCCESSOR, VALUE_FIELDS = range(3)
"""The columns of `value_constraints`. For a value that is written once: the first frontier at which all its
observers have begun, and the cas that must replace it (or -1). Both are -1 for other values."""

PARENT, VIA, OLDER, PLACE, LINK_FIELDS = range(5)
"""The columns of `links`. PLACE is the configuration's slot in `visited_index`."""

ENTER = -1
"""The move that linearizes nothing. Any other move is an operation's position, or -2 - a crashed class."""

RUNNING, LINEARIZABLE, EXHAUSTED, FULL, MISSING = range(5)
"""The results of `run_search`: the budget is spent, a linearization was found, no move is left, an array is
full, or a step is missing from the table."""

(
    COUNT, STACKED, PARKED, SEEDS, ENTERED, FURTHEST, REACHED, LIMIT, FRONTIER, OPEN, STAMP, MISSING_STATE,
    MISSING_CLASS, REGISTERS,
) = range(14)  # fmt: skip
"""Positions in `search_variables`, the array that lets the search pause and resume.

- COUNT: the rows in use. The first SEEDS of them are only starting points.
- ENTERED: the configurations visited in earlier stretches.
- FURTHEST: the row in use with the furthest frontier. REACHED: the furthest frontier so far.
- LIMIT: the frontier beyond which configurations are parked.
- FRONTIER: the frontier whose OPEN operations are in `open_operations`, in completion order.
"""

_ILLEGAL, _UNKNOWN = -1, -2
_EMPTY = -1

Ints = NDArray[np.int64]
Shorts = NDArray[np.int32]
Words = NDArray[np.uint64]


@njit(cache=True, nogil=True)
def run_search(
    ops: Shorts,
    completion_order: Shorts,
    invocation_order: Shorts,
    invoked_counts: Shorts,
    crashed_groups: Shorts,
    crashed_starts: Shorts,
    crashed_writers: Shorts,
    crashed_writer_offsets: Shorts,
    value_constraints: Shorts,
    guard_masks: Words,
    configurations: Words,
    links: Shorts,
    visited_index: Shorts,
    stack: Shorts,
    next_round_seeds: Shorts,
    open_operations: Shorts,
    visit_marks: Ints,
    needed_values: Shorts,
    transitions: Ints,
    search_variables: Ints,
    completions_per_round: int,
    moves_max: int,
) -> int:
    """Continue the depth-first search for a linearization, for at most `moves_max` moves.

    A move linearizes one more operation, and leads to a new configuration: the operations linearized so far,
    and the model's state. Return RUNNING (the budget is spent), LINEARIZABLE, EXHAUSTED (not linearizable),
    FULL (the caller must enlarge an array) or MISSING (the caller must add a transition to `transitions`).

    - `ops` to `guard_masks` are the problem: the fields of `_simplify.SearchArrays`.
    - `configurations`, `links` and `visited_index` store the visited configurations, and `stack` the moves to
      try.
    - `open_operations` lists the operations in progress. `visit_marks` and `needed_values` are scratch space.
    - `transitions` is the model's transition table, and `search_variables` has the counters that let the
      search resume.
    - If `completions_per_round` is not 0, the search works in rounds that each cover that many completions.
      `next_round_seeds` collects the configurations in which a round ends, and the next round starts from
      them.

    The arrays are separate arguments because named tuples made the search 1.4 to 2 times slower.
    """
    room = len(open_operations) + len(crashed_groups)
    for _ in range(moves_max):
        if search_variables[STACKED] == 0:
            if search_variables[PARKED] == 0:
                return EXHAUSTED
            _start_next_search_round(
                configurations,
                links,
                visited_index,
                stack,
                next_round_seeds,
                guard_masks,
                search_variables,
                completions_per_round,
            )
        row = search_variables[COUNT]
        if (
            row == len(configurations)
            or search_variables[STACKED] + room > len(stack)
            or 2 * row >= len(visited_index)
        ):
            return FULL
        parent, via = stack[search_variables[STACKED] - 1, 0], stack[search_variables[STACKED] - 1, 1]
        legal = _linearize_operation(
            parent, via, row, ops, completion_order, invocation_order, invoked_counts, crashed_groups,
            configurations, configurations.shape[1] - len(guard_masks), open_operations, transitions,
            search_variables,
        )  # fmt: skip
        if legal == _UNKNOWN:
            return MISSING
        search_variables[STACKED] -= 1
        if legal == _ILLEGAL or not _mark_configuration_visited_if_new(
            row, configurations, links, visited_index, guard_masks
        ):
            continue
        links[row, PARENT], links[row, VIA] = parent, via
        search_variables[COUNT] += 1
        frontier = _get_next_completion_index(configurations, row)
        if frontier > _get_next_completion_index(configurations, search_variables[FURTHEST]):
            search_variables[FURTHEST] = row
            search_variables[REACHED] = max(search_variables[REACHED], frontier)
        if frontier == len(completion_order):
            return LINEARIZABLE
        if completions_per_round and frontier > search_variables[LIMIT]:
            next_round_seeds[search_variables[PARKED]] = row
            search_variables[PARKED] += 1
        else:
            _push_operations_to_try_next(
                row, ops, completion_order, crashed_groups, crashed_starts, crashed_writers,
                crashed_writer_offsets, value_constraints, guard_masks, configurations, stack,
                open_operations, visit_marks, needed_values, search_variables,
            )  # fmt: skip
    return RUNNING


@njit(cache=True, nogil=True)
def _start_next_search_round(
    configurations: Words,
    links: Shorts,
    visited_index: Shorts,
    stack: Shorts,
    next_round_seeds: Shorts,
    guard_masks: Words,
    search_variables: Ints,
    completions_per_round: int,
) -> None:
    """Begin the next round of a search that goes through the history a few completions at a time.

    `next_round_seeds` lists the partial linearizations (configurations) that reached the end of the last
    round. They are pushed onto `stack` as starting points, and all other configurations are discarded. Those
    that used the fewest crashed operations are explored first, because they make others redundant.
    """
    count = search_variables[PARKED]
    width = configurations.shape[1] - len(guard_masks)
    spent = np.zeros(count)  # of two comparable rows, the greater sum has used more
    frontier = 1 << 40
    for i in range(count):
        frontier = min(frontier, _get_next_completion_index(configurations, next_round_seeds[i]))
        for word in range(width, configurations.shape[1]):
            spent[i] += configurations[next_round_seeds[i], word]
    seeds = configurations[next_round_seeds[:count]][np.argsort(-spent, kind="mergesort")]
    for row in range(search_variables[SEEDS], search_variables[COUNT]):
        visited_index[links[row, PLACE]] = _EMPTY
    search_variables[ENTERED] += search_variables[COUNT] - search_variables[SEEDS]
    configurations[:count] = seeds
    for row in range(count):
        stack[row, 0], stack[row, 1] = row, ENTER
    search_variables[PARKED] = search_variables[FURTHEST] = 0
    search_variables[COUNT] = search_variables[SEEDS] = search_variables[STACKED] = count
    search_variables[LIMIT] = frontier + completions_per_round - 1


@njit(cache=True, nogil=True)
def _get_next_completion_index(configurations: Words, row: int) -> int:
    return int(np.int64(configurations[row, 0] >> np.uint64(32)))


@njit(cache=True, nogil=True)
def _get_model_state(configurations: Words, row: int) -> int:
    return int(np.int64(configurations[row, 0] & np.uint64(0xFFFFFFFF)))


@njit(cache=True, nogil=True)
def _is_linearized(configurations: Words, row: int, slot: int) -> bool:
    """Return whether the partial linearization `configurations[row]` includes a given in-progress operation.

    `slot` is the bit position that stands for the operation while it is in progress.
    """
    bits = configurations[row, 1 + (slot >> 6)] >> np.uint64(slot & 63)
    return bool(bits & np.uint64(1))


@njit(cache=True, nogil=True)
def _toggle_linearized_bit(configurations: Words, row: int, slot: int) -> None:
    configurations[row, 1 + (slot >> 6)] ^= np.uint64(1) << np.uint64(slot & 63)


# --- A move --------------------------------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _linearize_operation(
    parent_row: int,
    operation: int,
    new_row: int,
    ops: Shorts,
    completion_order: Shorts,
    invocation_order: Shorts,
    invoked_counts: Shorts,
    crashed_groups: Shorts,
    configurations: Words,
    first_counter_word: int,
    open_operations: Shorts,
    transitions: Ints,
    search_variables: Ints,
) -> int:
    """Extend the partial linearization `configurations[parent_row]` by one operation, into `new_row`.

    `operation` is the operation's row in `ops`, or -2 - c for a crashed operation of the group
    `crashed_groups[c]`, or ENTER for no operation. Read-only operations that are then legal are linearized
    too. `first_counter_word` is the first column of `configurations` that counts crashed operations.
    `run_search` describes the other arrays.

    Return 0 on success, or _ILLEGAL if the model forbids the operation. Return _UNKNOWN if the transition
    table `transitions` lacks an entry. The caller must then add the entry and try again.
    """
    frontier, state = (
        _get_next_completion_index(configurations, parent_row),
        _get_model_state(configurations, parent_row),
    )
    for word in range(configurations.shape[1]):
        configurations[new_row, word] = configurations[parent_row, word]
    _update_open_operations(
        frontier, ops, completion_order, invocation_order, invoked_counts, open_operations, search_variables
    )
    if operation != ENTER:
        move = ops[operation] if operation >= 0 else crashed_groups[-2 - operation]
        if move[KIND] == TABLE:
            after = _look_up_model_transition(state, move[OBSERVED], transitions, search_variables)
            if after < 0:
                return after
            state = after
        else:
            state = int(np.int64(move[WRITTEN]))
        if operation >= 0:
            _toggle_linearized_bit(configurations, new_row, ops[operation, SLOT])
        else:
            configurations[new_row, first_counter_word + move[WORD]] += np.uint64(1) << np.uint64(move[SHIFT])
        if move[KIND] == WRITE:
            for i in range(search_variables[OPEN]):
                op = open_operations[i]
                useless = ops[op, KIND] == WRITE and ops[op, LAST_USE] < frontier
                if useless and not _is_linearized(configurations, new_row, ops[op, SLOT]):
                    _toggle_linearized_bit(configurations, new_row, ops[op, SLOT])
    fresh = True
    while fresh:
        # Linearize what is read-only and legal, and pass every completion whose operation is linearized.
        fresh = False
        for i in range(search_variables[OPEN]):
            op = open_operations[i]
            kind = ops[op, KIND]
            if _is_linearized(configurations, new_row, ops[op, SLOT]):
                continue
            if kind == READ:
                legal = state == ops[op, OBSERVED]
            elif kind == FAILED_CAS:
                legal = state != ops[op, OBSERVED]
            elif kind == TABLE_READ_ONLY:
                after = _look_up_model_transition(state, ops[op, OBSERVED], transitions, search_variables)
                if after == _UNKNOWN:
                    return _UNKNOWN
                legal = after >= 0
            else:
                legal = False
            if legal:
                _toggle_linearized_bit(configurations, new_row, ops[op, SLOT])
        while frontier < len(completion_order) and _is_linearized(
            configurations, new_row, ops[completion_order[frontier], SLOT]
        ):
            _toggle_linearized_bit(configurations, new_row, ops[completion_order[frontier], SLOT])
            frontier += 1
            fresh = frontier < len(completion_order)
            if fresh:
                _update_open_operations(
                    frontier,
                    ops,
                    completion_order,
                    invocation_order,
                    invoked_counts,
                    open_operations,
                    search_variables,
                )
    configurations[new_row, 0] = (np.uint64(frontier) << np.uint64(32)) | np.uint64(state)
    return 0


@njit(cache=True, nogil=True)
def _update_open_operations(
    completion: int,
    ops: Shorts,
    completion_order: Shorts,
    invocation_order: Shorts,
    invoked_counts: Shorts,
    open_operations: Shorts,
    search_variables: Ints,
) -> None:
    """Update `open_operations` to list the operations that are in progress just before `completion`.

    Completions are numbered from 0, and `open_operations` is sorted by completion. The update is incremental:
    it moves forwards or backwards from the completion `search_variables[FRONTIER]`, for which
    `open_operations` was last computed.
    """
    at, count = search_variables[FRONTIER], search_variables[OPEN]
    while at < completion:
        for i in range(1, count):  # the first has completed
            open_operations[i - 1] = open_operations[i]
        count -= 1
        for place in range(invoked_counts[at], invoked_counts[at + 1]):
            op = invocation_order[place]
            i = count
            while i > 0 and ops[open_operations[i - 1], RANK] > ops[op, RANK]:
                open_operations[i] = open_operations[i - 1]
                i -= 1
            open_operations[i] = op
            count += 1
        at += 1
    while at > completion:
        kept = 0
        for i in range(count):
            if ops[open_operations[i], BEGIN] < at:
                open_operations[kept] = open_operations[i]
                kept += 1
        for i in range(kept, 0, -1):
            open_operations[i] = open_operations[i - 1]
        at -= 1
        open_operations[0] = completion_order[at]
        count = kept + 1
    search_variables[FRONTIER], search_variables[OPEN] = at, count


# --- Visited configurations --------------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _mark_configuration_visited_if_new(
    row: int, configurations: Words, links: Shorts, visited_index: Shorts, guard_masks: Words
) -> bool:
    """Add the search state `configurations[row]` to the hash table `visited_index`. Return whether it is new.

    A state is not new if a visited state is the same, or differs only by having used fewer crashed
    operations. `links` chains the states that differ only in their counts of crashed operations, and
    `guard_masks` has the bit masks for comparing those counts.
    """
    words = configurations.shape[1]
    width = words - len(guard_masks)
    mixed = np.uint64(0)
    for word in range(width):
        mixed = multiply_add(mixed ^ configurations[row, word], GOLDEN_RATIO, np.uint64(0))
        mixed ^= mixed >> np.uint64(32)
    last = len(visited_index) - 1
    place = np.int64(mixed & np.uint64(last))
    while visited_index[place] != _EMPTY:
        older = visited_index[place]
        same = True
        for word in range(width):
            if configurations[older, word] != configurations[row, word]:
                same = False
                break
        if same:
            break
        place = (place + 1) & last
    latest = older = visited_index[place]
    while older != _EMPTY:
        as_good = True
        for word in range(width, words):
            guard = guard_masks[word - width]
            spent_less = ((configurations[row, word] | guard) - configurations[older, word]) & guard == guard
            as_good = as_good and spent_less
        if as_good:
            return False
        older = links[older, OLDER]
    links[row, OLDER], links[row, PLACE] = latest, place
    visited_index[place] = row
    return True


# --- The moves from a configuration --------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _push_operations_to_try_next(
    row: int,
    ops: Shorts,
    completion_order: Shorts,
    crashed_groups: Shorts,
    crashed_starts: Shorts,
    crashed_writers: Shorts,
    crashed_writer_offsets: Shorts,
    value_constraints: Shorts,
    guard_masks: Words,
    configurations: Words,
    stack: Shorts,
    open_operations: Shorts,
    visit_marks: Ints,
    needed_values: Shorts,
    search_variables: Ints,
) -> None:
    """Push onto `stack` each operation that could extend the partial linearization `configurations[row]`.

    They are pushed so that the operations in progress (`open_operations`) are tried first, mostly in
    completion order, and crashed operations last. `run_search` describes the other arrays.
    """
    frontier, state = search_variables[FRONTIER], _get_model_state(configurations, row)
    bottom = top = search_variables[STACKED]
    search_variables[STAMP] += 1
    stamp = search_variables[STAMP]
    register = len(value_constraints) > 0
    last_begin, successor = -1, -1
    if register:
        last_begin, successor = value_constraints[state, LAST_BEGIN], value_constraints[state, SUCCESSOR]
    held = last_begin > frontier
    needed_value_count = 0  # how many values open operations wait for
    has_open_failed_cas = False  # a failed cas waits for any other value
    for i in range(search_variables[OPEN]):
        op = open_operations[i]
        kind, operation_id = ops[op, KIND], ops[op, CLASS]
        if _is_linearized(configurations, row, ops[op, SLOT]) or visit_marks[operation_id] == stamp:
            continue
        visit_marks[operation_id] = stamp
        if register and kind in (READ, CAS) and ops[op, OBSERVED] != state:
            needed_value_count = _record_needed_register_value(
                ops[op, OBSERVED], needed_value_count, visit_marks, needed_values, search_variables
            )
            continue
        if kind == FAILED_CAS:
            has_open_failed_cas = True
        elif kind not in (READ, TABLE_READ_ONLY) and not held and (successor == -1 or successor == op):
            stack[top, 0], stack[top, 1] = row, op
            top += 1
    first = open_operations[0]
    if register and ops[first, KIND] != WRITE and ops[first, OBSERVED] != state:
        _prioritize_write_of_value(ops[first, OBSERVED], ops, stack, bottom, top)
    if len(crashed_groups) and not held and successor == -1:
        top = _push_crashed_operations_to_try_next(
            row, crashed_groups, crashed_starts, crashed_writers, crashed_writer_offsets, configurations,
            configurations.shape[1] - len(guard_masks), stack, top, needed_value_count,
            not register or has_open_failed_cas, visit_marks, needed_values, search_variables,
        )  # fmt: skip
    search_variables[STACKED] = top
    while bottom < top - 1:
        top -= 1
        stack[bottom, 1], stack[top, 1] = stack[top, 1], stack[bottom, 1]
        bottom += 1


@njit(cache=True, nogil=True)
def _prioritize_write_of_value(value: int, ops: Shorts, stack: Shorts, bottom: int, top: int) -> None:
    """Move the first operation in `stack[bottom:top]` that writes `value` to `bottom`, to try it first."""
    for at in range(bottom, top):
        op = stack[at, 1]
        if ops[op, WRITTEN] == value:
            for i in range(at, bottom, -1):
                stack[i, 1] = stack[i - 1, 1]
            stack[bottom, 1] = op
            return


@njit(cache=True, nogil=True)
def _record_needed_register_value(
    value: int, needed_value_count: int, visit_marks: Ints, needed_values: Shorts, search_variables: Ints
) -> int:
    """Record that an operation can be linearized only once the register holds `value`.

    `needed_values` lists such values without duplicates, and `needed_value_count` is its length. Return the
    new length.
    """
    place = len(visit_marks) - len(needed_values) + value
    if visit_marks[place] == search_variables[STAMP]:
        return needed_value_count
    visit_marks[place] = search_variables[STAMP]
    needed_values[needed_value_count] = value
    return needed_value_count + 1


@njit(cache=True, nogil=True)
def _push_crashed_operations_to_try_next(
    row: int,
    crashed_groups: Shorts,
    crashed_starts: Shorts,
    crashed_writers: Shorts,
    crashed_writer_offsets: Shorts,
    configurations: Words,
    first_counter_word: int,
    stack: Shorts,
    stack_size: int,
    needed_value_count: int,
    push_all_legal: bool,
    visit_marks: Ints,
    needed_values: Shorts,
    search_variables: Ints,
) -> int:
    """Push onto `stack` the crashed operations that are worth linearizing next after `configurations[row]`.

    `needed_values[:needed_value_count]` lists the register values that operations in progress need in order
    to be legal. A crashed operation is worth trying if it writes such a value, or enables a crashed cas that
    does. With `push_all_legal`, every legal crashed operation is pushed.

    `stack_size` is the stack's height. Return its new height. `run_search` describes the other arrays.
    """
    if push_all_legal:
        for group in range(len(crashed_groups)):
            legal = crashed_groups[group, KIND] != CAS or crashed_groups[group, OBSERVED] == _get_model_state(
                configurations, row
            )
            if legal and _can_linearize_crashed_operation(
                row,
                group,
                crashed_groups,
                crashed_starts,
                configurations,
                first_counter_word,
                visit_marks,
                search_variables,
            ):
                stack[stack_size, 0], stack[stack_size, 1] = row, -2 - group
                stack_size += 1
        return stack_size
    at = 0
    while at < needed_value_count:
        for place in range(
            crashed_writer_offsets[needed_values[at]], crashed_writer_offsets[needed_values[at] + 1]
        ):
            group = crashed_writers[place]
            if not _can_linearize_crashed_operation(
                row,
                group,
                crashed_groups,
                crashed_starts,
                configurations,
                first_counter_word,
                visit_marks,
                search_variables,
            ):
                continue
            observed = crashed_groups[group, OBSERVED]
            if crashed_groups[group, KIND] == CAS and observed != _get_model_state(configurations, row):
                needed_value_count = _record_needed_register_value(
                    observed, needed_value_count, visit_marks, needed_values, search_variables
                )
            else:
                stack[stack_size, 0], stack[stack_size, 1] = row, -2 - group
                stack_size += 1
        at += 1
    return stack_size


@njit(cache=True, nogil=True)
def _can_linearize_crashed_operation(
    row: int,
    group: int,
    crashed_groups: Shorts,
    crashed_starts: Shorts,
    configurations: Words,
    first_counter_word: int,
    visit_marks: Ints,
    search_variables: Ints,
) -> bool:
    """Return whether a crashed operation may be the next to extend the linearization `configurations[row]`.

    Identical crashed operations form a group, and `group` is the group's row in `crashed_groups`. The result
    is True if both of these hold:

    - the group has an operation that has begun and is not yet linearized;
    - no identical operation that did not crash is waiting to be linearized, because that one should go first.
    """
    move = crashed_groups[group]
    if visit_marks[move[CLASS]] == search_variables[STAMP]:
        return False
    field = configurations[row, first_counter_word + move[WORD]] >> np.uint64(move[SHIFT])
    spent = np.int64(field & ((np.uint64(1) << np.uint64(move[BITS])) - np.uint64(1)))
    return bool(spent < move[SIZE] and crashed_starts[move[FIRST] + spent] <= search_variables[FRONTIER])


# --- The steps of a model ------------------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _look_up_model_transition(
    state: int, operation_id: int, transitions: Ints, search_variables: Ints
) -> int:
    """Return the state that the sequential model reaches by applying one operation in `state`.

    States and operations are integer ids. `transitions` is a hash table that caches the model's step
    function: it maps (state, operation_id) to the next state, or to _ILLEGAL if the operation is illegal.

    On a cache miss, return _UNKNOWN and store both ids in `search_variables`. The search then pauses, so that
    Python code can run the model and add the entry.
    """
    place = _find_transition_slot(transitions, state, operation_id)
    if transitions[place, 0] == _EMPTY:
        search_variables[MISSING_STATE], search_variables[MISSING_CLASS] = state, operation_id
        return _UNKNOWN
    return int(transitions[place, 2])


@njit(cache=True, nogil=True)
def _find_transition_slot(transitions: Ints, state: int, operation_id: int) -> int:
    last = len(transitions) - 1
    place = hash_to_slot(state, operation_id, last)
    while transitions[place, 0] != _EMPTY and (
        transitions[place, 0] != state or transitions[place, 1] != operation_id
    ):
        place = (place + 1) & last
    return int(place)


@njit(cache=True, nogil=True)
def add_transition(transitions: Ints, state: int, operation_id: int, next_state: int) -> None:
    """Record in the hash table `transitions` that an operation leads from `state` to `next_state`.

    The table must have a free slot.
    """
    place = _find_transition_slot(transitions, state, operation_id)
    transitions[place, 0], transitions[place, 1], transitions[place, 2] = state, operation_id, next_state


@njit(cache=True, nogil=True)
def grow_transition_table(transitions: Ints) -> Ints:
    """Return a copy of the transition table with twice the capacity."""
    larger = np.full((2 * len(transitions), 3), _EMPTY, np.int64)
    for place in range(len(transitions)):
        if transitions[place, 0] != _EMPTY:
            add_transition(larger, transitions[place, 0], transitions[place, 1], transitions[place, 2])
    return larger


@njit(cache=True, nogil=True)
def rebuild_visited_index(
    configurations: Words, links: Shorts, visited_index: Shorts, guard_masks: Words, search_variables: Ints
) -> None:
    """Insert all visited configurations into `visited_index`, a new and empty hash table."""
    for row in range(search_variables[SEEDS], search_variables[COUNT]):
        _mark_configuration_visited_if_new(row, configurations, links, visited_index, guard_masks)
