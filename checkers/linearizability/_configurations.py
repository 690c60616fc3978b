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
`ops` has a row per completed operation, and `crashed` a row per class of crashed operations. Times are
frontiers. A configuration is a row of 64-bit words with the frontier and the state, one bit per slot, and the
counts of crashed operations. An operation occupies a slot until it completes. Each count has a guard bit on
top, so that rows can be compared a word at a time. `links` has each configuration's parent, the move that led
to it, and the next older configuration with the same frontier, state and bits. The hash table `index` finds
the newest of those. Pending moves are on a stack.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.kernels.cache import njit

READ, WRITE, CAS, FAILED_CAS, TABLE, TABLE_READ_ONLY = range(6)

KIND, OBSERVED, WRITTEN, CLASS, SLOT, RANK, BEGIN, LAST_USE, OP_FIELDS = range(9)
"""The columns of `ops`. RANK is the position among the completions. BEGIN is the first frontier at which the
operation is open. LAST_USE is the last frontier at which a register write can be observed."""

FIRST, SIZE, WORD, SHIFT, BITS, CRASHED_FIELDS = range(4, 10)
"""The columns of `crashed` after KIND to CLASS. The class's operations begin at
begins_crashed[FIRST:FIRST+SIZE]. Its count is BITS bits wide, at bit SHIFT of the count word WORD."""

LAST_BEGIN, SUCCESSOR, VALUE_FIELDS = range(3)
"""The columns of `values`. For a value that is written once: the first frontier at which all its observers
have begun, and the cas that must replace it (or -1). Both are -1 for other values."""

PARENT, VIA, OLDER, PLACE, LINK_FIELDS = range(5)
"""The columns of `links`. PLACE is the configuration's slot in `index`."""

ENTER = -1
"""The move that linearizes nothing. Any other move is an operation's position, or -2 - a crashed class."""

RUNNING, LINEARIZABLE, EXHAUSTED, FULL, MISSING = range(5)
"""The results of `run_search`: the budget is spent, a linearization was found, no move is left, an array is
full, or a step is missing from the table."""

(
    COUNT, STACKED, PARKED, SEEDS, ENTERED, FURTHEST, REACHED, LIMIT, FRONTIER, OPEN, STAMP, MISSING_STATE,
    MISSING_CLASS, REGISTERS,
) = range(14)  # fmt: skip
"""Positions in `registers`, the array that lets the search pause and resume.

- COUNT: the rows in use. The first SEEDS of them are only starting points.
- ENTERED: the configurations visited in earlier stretches.
- FURTHEST: the row in use with the furthest frontier. REACHED: the furthest frontier so far.
- LIMIT: the frontier beyond which configurations are parked.
- FRONTIER: the frontier whose OPEN operations are in `window`, in completion order.
"""

_ILLEGAL, _UNKNOWN = -1, -2
_EMPTY = -1

Ints = NDArray[np.int64]
Shorts = NDArray[np.int32]
Words = NDArray[np.uint64]


@njit(cache=True, nogil=True)
def run_search(
    ops: Shorts,
    returns: Shorts,
    begins: Shorts,
    begun: Shorts,
    crashed: Shorts,
    begins_crashed: Shorts,
    makers: Shorts,
    makers_from: Shorts,
    values: Shorts,
    guards: Words,
    configurations: Words,
    links: Shorts,
    index: Shorts,
    stack: Shorts,
    parked: Shorts,
    window: Shorts,
    stamps: Ints,
    demanded: Shorts,
    steps: Ints,
    registers: Ints,
    stretch: int,
    budget: int,
) -> int:
    """Continue the depth-first search for a linearization, for at most `budget` moves.

    A move linearizes one more operation, and leads to a new configuration: the operations linearized so far,
    and the model's state. Return RUNNING (the budget is spent), LINEARIZABLE, EXHAUSTED (not linearizable),
    FULL (the caller must enlarge an array) or MISSING (the caller must add a transition to `steps`).

    - `ops` to `guards` are the problem: the fields of `_simplify.SearchArrays`.
    - `configurations`, `links` and `index` store the visited configurations, and `stack` the moves to try.
    - `window` lists the operations in progress. `stamps` and `demanded` are scratch space.
    - `steps` is the model's transition table, and `registers` has the counters that let the search resume.
    - If `stretch` is not 0, the search works in rounds that each cover that many completions. `parked`
      collects the configurations in which a round ends, and the next round starts from them.

    The arrays are separate arguments because named tuples made the search 1.4 to 2 times slower.
    """
    room = len(window) + len(crashed)
    for _ in range(budget):
        if registers[STACKED] == 0:
            if registers[PARKED] == 0:
                return EXHAUSTED
            _start_next_search_round(configurations, links, index, stack, parked, guards, registers, stretch)
        row = registers[COUNT]
        if row == len(configurations) or registers[STACKED] + room > len(stack) or 2 * row >= len(index):
            return FULL
        parent, via = stack[registers[STACKED] - 1, 0], stack[registers[STACKED] - 1, 1]
        legal = _linearize_operation(
            parent, via, row, ops, returns, begins, begun, crashed, configurations,
            configurations.shape[1] - len(guards), window, steps, registers,
        )  # fmt: skip
        if legal == _UNKNOWN:
            return MISSING
        registers[STACKED] -= 1
        if legal == _ILLEGAL or not _mark_configuration_visited_if_new(
            row, configurations, links, index, guards
        ):
            continue
        links[row, PARENT], links[row, VIA] = parent, via
        registers[COUNT] += 1
        frontier = _get_next_completion_index(configurations, row)
        if frontier > _get_next_completion_index(configurations, registers[FURTHEST]):
            registers[FURTHEST] = row
            registers[REACHED] = max(registers[REACHED], frontier)
        if frontier == len(returns):
            return LINEARIZABLE
        if stretch and frontier > registers[LIMIT]:
            parked[registers[PARKED]] = row
            registers[PARKED] += 1
        else:
            _push_candidate_operations(
                row, ops, returns, crashed, begins_crashed, makers, makers_from, values, guards,
                configurations, stack, window, stamps, demanded, registers,
            )  # fmt: skip
    return RUNNING


@njit(cache=True, nogil=True)
def _start_next_search_round(
    configurations: Words,
    links: Shorts,
    index: Shorts,
    stack: Shorts,
    parked: Shorts,
    guards: Words,
    registers: Ints,
    stretch: int,
) -> None:
    """Begin the next round of a search that goes through the history `stretch` completions at a time.

    `parked` lists the partial linearizations (configurations) that reached the end of the last round. They
    are pushed onto `stack` as starting points, and all other configurations are discarded. Those that used
    the fewest crashed operations are explored first, because they make others redundant.
    """
    count = registers[PARKED]
    width = configurations.shape[1] - len(guards)
    spent = np.zeros(count)  # of two comparable rows, the greater sum has used more
    frontier = 1 << 40
    for i in range(count):
        frontier = min(frontier, _get_next_completion_index(configurations, parked[i]))
        for word in range(width, configurations.shape[1]):
            spent[i] += configurations[parked[i], word]
    seeds = configurations[parked[:count]][np.argsort(-spent, kind="mergesort")]
    for row in range(registers[SEEDS], registers[COUNT]):
        index[links[row, PLACE]] = _EMPTY
    registers[ENTERED] += registers[COUNT] - registers[SEEDS]
    configurations[:count] = seeds
    for row in range(count):
        stack[row, 0], stack[row, 1] = row, ENTER
    registers[PARKED] = registers[FURTHEST] = 0
    registers[COUNT] = registers[SEEDS] = registers[STACKED] = count
    registers[LIMIT] = frontier + stretch - 1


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
    parent: int,
    via: int,
    row: int,
    ops: Shorts,
    returns: Shorts,
    begins: Shorts,
    begun: Shorts,
    crashed: Shorts,
    configurations: Words,
    first_word: int,
    window: Shorts,
    steps: Ints,
    registers: Ints,
) -> int:
    """Extend the partial linearization `configurations[parent]` by one operation, into `configurations[row]`.

    `via` is the operation's row in `ops`, or -2 - c for a crashed operation of the group `crashed[c]`, or
    ENTER for no operation. Read-only operations that are then legal are linearized too. `first_word` is the
    first column of `configurations` that counts crashed operations. `run_search` describes the other arrays.

    Return 0 on success, or _ILLEGAL if the model forbids the operation. Return _UNKNOWN if the transition
    table `steps` lacks an entry. The caller must then add the entry and try again.
    """
    frontier, state = (
        _get_next_completion_index(configurations, parent),
        _get_model_state(configurations, parent),
    )
    for word in range(configurations.shape[1]):
        configurations[row, word] = configurations[parent, word]
    _update_open_operations(frontier, ops, returns, begins, begun, window, registers)
    if via != ENTER:
        move = ops[via] if via >= 0 else crashed[-2 - via]
        if move[KIND] == TABLE:
            after = _look_up_next_state(state, move[OBSERVED], steps, registers)
            if after < 0:
                return after
            state = after
        else:
            state = int(np.int64(move[WRITTEN]))
        if via >= 0:
            _toggle_linearized_bit(configurations, row, ops[via, SLOT])
        else:
            configurations[row, first_word + move[WORD]] += np.uint64(1) << np.uint64(move[SHIFT])
        if move[KIND] == WRITE:
            for i in range(registers[OPEN]):
                op = window[i]
                useless = ops[op, KIND] == WRITE and ops[op, LAST_USE] < frontier
                if useless and not _is_linearized(configurations, row, ops[op, SLOT]):
                    _toggle_linearized_bit(configurations, row, ops[op, SLOT])
    fresh = True
    while fresh:
        # Linearize what is read-only and legal, and pass every completion whose operation is linearized.
        fresh = False
        for i in range(registers[OPEN]):
            op = window[i]
            kind = ops[op, KIND]
            if _is_linearized(configurations, row, ops[op, SLOT]):
                continue
            if kind == READ:
                legal = state == ops[op, OBSERVED]
            elif kind == FAILED_CAS:
                legal = state != ops[op, OBSERVED]
            elif kind == TABLE_READ_ONLY:
                after = _look_up_next_state(state, ops[op, OBSERVED], steps, registers)
                if after == _UNKNOWN:
                    return _UNKNOWN
                legal = after >= 0
            else:
                legal = False
            if legal:
                _toggle_linearized_bit(configurations, row, ops[op, SLOT])
        while frontier < len(returns) and _is_linearized(configurations, row, ops[returns[frontier], SLOT]):
            _toggle_linearized_bit(configurations, row, ops[returns[frontier], SLOT])
            frontier += 1
            fresh = frontier < len(returns)
            if fresh:
                _update_open_operations(frontier, ops, returns, begins, begun, window, registers)
    configurations[row, 0] = (np.uint64(frontier) << np.uint64(32)) | np.uint64(state)
    return 0


@njit(cache=True, nogil=True)
def _update_open_operations(
    to: int, ops: Shorts, returns: Shorts, begins: Shorts, begun: Shorts, window: Shorts, registers: Ints
) -> None:
    """Update `window` to list the operations that are in progress just before the history's completion `to`.

    Completions are numbered from 0, and `window` is sorted by completion. The update is incremental: it moves
    forwards or backwards from the completion `registers[FRONTIER]`, for which `window` was last computed.
    """
    at, count = registers[FRONTIER], registers[OPEN]
    while at < to:
        for i in range(1, count):  # the first has completed
            window[i - 1] = window[i]
        count -= 1
        for place in range(begun[at], begun[at + 1]):
            op = begins[place]
            i = count
            while i > 0 and ops[window[i - 1], RANK] > ops[op, RANK]:
                window[i] = window[i - 1]
                i -= 1
            window[i] = op
            count += 1
        at += 1
    while at > to:
        kept = 0
        for i in range(count):
            if ops[window[i], BEGIN] < at:
                window[kept] = window[i]
                kept += 1
        for i in range(kept, 0, -1):
            window[i] = window[i - 1]
        at -= 1
        window[0] = returns[at]
        count = kept + 1
    registers[FRONTIER], registers[OPEN] = at, count


# --- Visited configurations --------------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _mark_configuration_visited_if_new(
    row: int, configurations: Words, links: Shorts, index: Shorts, guards: Words
) -> bool:
    """Add the search state `configurations[row]` to the hash table `index`. Return whether it is new.

    A state is not new if a visited state is the same, or differs only by having used fewer crashed
    operations. `links` chains the states that differ only in their counts of crashed operations, and `guards`
    has the bit masks for comparing those counts.
    """
    words = configurations.shape[1]
    width = words - len(guards)
    mixed = np.uint64(0)
    for word in range(width):
        mixed = (mixed ^ configurations[row, word]) * np.uint64(0x9E3779B97F4A7C15)
        mixed ^= mixed >> np.uint64(32)
    last = len(index) - 1
    place = np.int64(mixed & np.uint64(last))
    while index[place] != _EMPTY:
        older = index[place]
        same = True
        for word in range(width):
            if configurations[older, word] != configurations[row, word]:
                same = False
                break
        if same:
            break
        place = (place + 1) & last
    latest = older = index[place]
    while older != _EMPTY:
        as_good = True
        for word in range(width, words):
            guard = guards[word - width]
            spent_less = ((configurations[row, word] | guard) - configurations[older, word]) & guard == guard
            as_good = as_good and spent_less
        if as_good:
            return False
        older = links[older, OLDER]
    links[row, OLDER], links[row, PLACE] = latest, place
    index[place] = row
    return True


# --- The moves from a configuration --------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _push_candidate_operations(
    row: int,
    ops: Shorts,
    returns: Shorts,
    crashed: Shorts,
    begins_crashed: Shorts,
    makers: Shorts,
    makers_from: Shorts,
    values: Shorts,
    guards: Words,
    configurations: Words,
    stack: Shorts,
    window: Shorts,
    stamps: Ints,
    demanded: Shorts,
    registers: Ints,
) -> None:
    """Push onto `stack` each operation that could extend the partial linearization `configurations[row]`.

    They are pushed so that the operations in progress (`window`) are tried first, mostly in completion order,
    and crashed operations last. `run_search` describes the other arrays.
    """
    frontier, state = registers[FRONTIER], _get_model_state(configurations, row)
    bottom = top = registers[STACKED]
    registers[STAMP] += 1
    stamp = registers[STAMP]
    register = len(values) > 0
    last_begin, successor = -1, -1
    if register:
        last_begin, successor = values[state, LAST_BEGIN], values[state, SUCCESSOR]
    held = last_begin > frontier
    wanting = 0  # how many values open operations wait for
    dislike = False  # a failed cas waits for any other value
    for i in range(registers[OPEN]):
        op = window[i]
        kind, class_ = ops[op, KIND], ops[op, CLASS]
        if _is_linearized(configurations, row, ops[op, SLOT]) or stamps[class_] == stamp:
            continue
        stamps[class_] = stamp
        if register and kind in (READ, CAS) and ops[op, OBSERVED] != state:
            wanting = _record_needed_register_value(ops[op, OBSERVED], wanting, stamps, demanded, registers)
            continue
        if kind == FAILED_CAS:
            dislike = True
        elif kind not in (READ, TABLE_READ_ONLY) and not held and (successor == -1 or successor == op):
            stack[top, 0], stack[top, 1] = row, op
            top += 1
    first = window[0]
    if register and ops[first, KIND] != WRITE and ops[first, OBSERVED] != state:
        _move_writer_to_front(ops[first, OBSERVED], ops, stack, bottom, top)
    if len(crashed) and not held and successor == -1:
        top = _push_crashed_candidate_operations(
            row, crashed, begins_crashed, makers, makers_from, configurations,
            configurations.shape[1] - len(guards), stack, top, wanting, not register or dislike, stamps,
            demanded, registers,
        )  # fmt: skip
    registers[STACKED] = top
    while bottom < top - 1:
        top -= 1
        stack[bottom, 1], stack[top, 1] = stack[top, 1], stack[bottom, 1]
        bottom += 1


@njit(cache=True, nogil=True)
def _move_writer_to_front(value: int, ops: Shorts, stack: Shorts, bottom: int, top: int) -> None:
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
    value: int, wanting: int, stamps: Ints, demanded: Shorts, registers: Ints
) -> int:
    """Record that an operation can be linearized only once the register holds `value`.

    `demanded` lists such values without duplicates, and `wanting` is its length. Return the new length.
    """
    place = len(stamps) - len(demanded) + value
    if stamps[place] == registers[STAMP]:
        return wanting
    stamps[place] = registers[STAMP]
    demanded[wanting] = value
    return wanting + 1


@njit(cache=True, nogil=True)
def _push_crashed_candidate_operations(
    row: int,
    crashed: Shorts,
    begins_crashed: Shorts,
    makers: Shorts,
    makers_from: Shorts,
    configurations: Words,
    first_word: int,
    stack: Shorts,
    top: int,
    wanting: int,
    any_will_do: bool,
    stamps: Ints,
    demanded: Shorts,
    registers: Ints,
) -> int:
    """Push onto `stack` the crashed operations that are worth linearizing next after `configurations[row]`.

    `demanded[:wanting]` lists the register values that operations in progress need in order to be legal. A
    crashed operation is worth trying if it writes such a value, or enables a crashed cas that does. With
    `any_will_do`, every legal crashed operation is pushed.

    `top` is the stack's height. Return its new height. `run_search` describes the other arrays.
    """
    if any_will_do:
        for class_ in range(len(crashed)):
            legal = crashed[class_, KIND] != CAS or crashed[class_, OBSERVED] == _get_model_state(
                configurations, row
            )
            if legal and _can_linearize_crashed_operation(
                row, class_, crashed, begins_crashed, configurations, first_word, stamps, registers
            ):
                stack[top, 0], stack[top, 1] = row, -2 - class_
                top += 1
        return top
    at = 0
    while at < wanting:
        for place in range(makers_from[demanded[at]], makers_from[demanded[at] + 1]):
            class_ = makers[place]
            if not _can_linearize_crashed_operation(
                row, class_, crashed, begins_crashed, configurations, first_word, stamps, registers
            ):
                continue
            observed = crashed[class_, OBSERVED]
            if crashed[class_, KIND] == CAS and observed != _get_model_state(configurations, row):
                wanting = _record_needed_register_value(observed, wanting, stamps, demanded, registers)
            else:
                stack[top, 0], stack[top, 1] = row, -2 - class_
                top += 1
        at += 1
    return top


@njit(cache=True, nogil=True)
def _can_linearize_crashed_operation(
    row: int,
    class_: int,
    crashed: Shorts,
    begins_crashed: Shorts,
    configurations: Words,
    first_word: int,
    stamps: Ints,
    registers: Ints,
) -> bool:
    """Return whether a crashed operation may be the next to extend the linearization `configurations[row]`.

    Identical crashed operations form a group, and `class_` is the group's row in `crashed`. The result is
    True if both of these hold:

    - the group has an operation that has begun and is not yet linearized;
    - no identical operation that did not crash is waiting to be linearized, because that one should go first.
    """
    move = crashed[class_]
    if stamps[move[CLASS]] == registers[STAMP]:
        return False
    field = configurations[row, first_word + move[WORD]] >> np.uint64(move[SHIFT])
    spent = np.int64(field & ((np.uint64(1) << np.uint64(move[BITS])) - np.uint64(1)))
    return bool(spent < move[SIZE] and begins_crashed[move[FIRST] + spent] <= registers[FRONTIER])


# --- The steps of a model ------------------------------------------------------------------------------


@njit(cache=True, nogil=True)
def _look_up_next_state(state: int, class_: int, steps: Ints, registers: Ints) -> int:
    """Return the model's state after the operation with the id `class_` is applied in `state`.

    Return _ILLEGAL if the model forbids the operation. If the transition table `steps` has no entry yet,
    record the missing entry in `registers`, and return _UNKNOWN.
    """
    place = _find_transition_slot(steps, state, class_)
    if steps[place, 0] == _EMPTY:
        registers[MISSING_STATE], registers[MISSING_CLASS] = state, class_
        return _UNKNOWN
    return int(steps[place, 2])


@njit(cache=True, nogil=True)
def _find_transition_slot(steps: Ints, state: int, class_: int) -> int:
    mixed = (np.uint64(state) * np.uint64(0x9E3779B97F4A7C15) + np.uint64(class_)) * np.uint64(
        0xBF58476D1CE4E5B9
    )
    last = len(steps) - 1
    place = np.int64((mixed ^ (mixed >> np.uint64(32))) & np.uint64(last))
    while steps[place, 0] != _EMPTY and (steps[place, 0] != state or steps[place, 1] != class_):
        place = (place + 1) & last
    return int(place)


@njit(cache=True, nogil=True)
def add_transition(steps: Ints, state: int, class_: int, after: int) -> None:
    """Record in the hash table `steps` that the operation `class_` leads from `state` to the state `after`.

    The table must have a free slot.
    """
    place = _find_transition_slot(steps, state, class_)
    steps[place, 0], steps[place, 1], steps[place, 2] = state, class_, after


@njit(cache=True, nogil=True)
def grow_transition_table(steps: Ints) -> Ints:
    """Return a copy of the transition table with twice the capacity."""
    larger = np.full((2 * len(steps), 3), _EMPTY, np.int64)
    for place in range(len(steps)):
        if steps[place, 0] != _EMPTY:
            add_transition(larger, steps[place, 0], steps[place, 1], steps[place, 2])
    return larger


@njit(cache=True, nogil=True)
def rebuild_visited_index(
    configurations: Words, links: Shorts, index: Shorts, guards: Words, registers: Ints
) -> None:
    """Insert all visited configurations into `index`, a new and empty hash table."""
    for row in range(registers[SEEDS], registers[COUNT]):
        _mark_configuration_visited_if_new(row, configurations, links, index, guards)
