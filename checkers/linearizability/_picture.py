"""Builds the diagram of a violation: its operations, the best partial linearization, and the one that is
stuck.

The diagram is JSON data, under "picture" in the details of an Evidence:

    kind        "linearization"
    operations  in invocation order, each with
                event    the index of its invocation in the history
                process  the process that ran it
                text     "enqueue 5", "dequeue -> 5"
                start    its invocation time, in nanoseconds since the run began
                finish   its completion time, or null if it is indeterminate
    order       positions in `operations`: a linearization of all but the stuck operation, or else a partial
                linearization that passes as many completions as possible
    states      the object's state before the first operation of `order`, and after each
    stuck       the position of the operation that cannot be linearized
    why         a sentence that explains the violation
"""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.decimals import to_json_number
from splitbrain.checkers._common.values import from_hashable
from splitbrain.checkers.linearizability.models import IMPOSSIBLE, UNKNOWN, Call, Model
from splitbrain.harness.history import INFO, History

OPERATIONS_MAX = 60
"""The largest number of operations for which a diagram is built."""
CONFIGURATIONS_MAX = 20_000

_Configuration = tuple[int, Any, tuple[int, ...]]
"""A bit set of the linearized operations, the state after them, and their order."""


def to_model_calls(history: History, model: Model, rows: Sequence[int]) -> list[Call]:
    """Convert the operations at `rows` of `history.operations` to `Call` objects for `model.step`."""
    operations = history.operations
    made = []
    for row in rows:
        invoke, complete = history.ops[int(operations.invoke[row])], int(operations.complete[row])
        crashed = operations.outcome[row] >= INFO
        result = UNKNOWN if crashed else history.ops[complete].value
        process = int(history.client[invoke.index]) if model.by_process else -1
        made.append(Call(invoke.f, invoke.value, result, process))
    return made


def build_diagram(
    history: History,
    model: Model,
    rows: Sequence[int],
    explanation: str,
    calls: Sequence[Call] | None = None,
    offending_index: int | None = None,
) -> dict[str, Any] | None:
    """Build the JSON data for a diagram that shows why the operations at `rows` are not linearizable.

    - `rows` are positions in `history.operations`, in invocation order.
    - `explanation` is one sentence about the violation.
    - `calls` has the same operations as `Call` objects for `model`. By default it is computed from `rows`.
    - `offending_index` is the index in `rows` of the operation to blame. The others must be linearizable
      without it. By default, the diagram blames the operation at which the best partial linearization gets
      stuck.

    Return None if there are too many operations, or if none can be blamed.
    """
    if len(rows) > OPERATIONS_MAX:
        return None
    operations = history.operations
    crashed = [bool(operations.outcome[row] >= INFO) for row in rows]
    start = [int(operations.invoke[row]) for row in rows]
    finish = [
        len(history) if lost else int(operations.complete[row])
        for row, lost in zip(rows, crashed, strict=True)
    ]
    if calls is None:
        calls = to_model_calls(history, model, rows)
    order, stuck = _find_best_partial_linearization(
        model, calls, start, finish, len(history), offending_index
    )
    if stuck is None:
        return None
    states = [model.initial]
    for at in order:
        states.append(model.step(states[-1], calls[at]))
    time = history.time
    return {
        "kind": "linearization",
        "operations": [
            {
                "event": start[at],
                "process": int(history.client[start[at]]),
                "text": _format_call(calls[at]),
                "start": int(time[start[at]]),
                "finish": None if crashed[at] else int(time[finish[at]]),
            }
            for at, row in enumerate(rows)
        ],
        "order": list(order),
        "states": [_format_state(state) for state in states],
        "stuck": stuck,
        "why": explanation,
    }


def _find_best_partial_linearization(
    model: Model,
    calls: Sequence[Call],
    start: list[int],
    finish: list[int],
    horizon: int,
    excluded_call: int | None,
) -> tuple[tuple[int, ...], int | None]:
    """Linearize as much of `calls` as possible. Return (order, stuck), both as indices into `calls`.

    `start` and `finish` have each call's invocation and completion event. A crashed call finishes at
    `horizon`. `stuck` is the first call, in completion order, that could not be linearized. It is None if all
    calls are linearizable, or if the search is too large.

    If `excluded_call` is given, that call is left out. `stuck` is then `excluded_call` if the other calls are
    linearizable, and None if they are not.
    """
    others = [at for at in range(len(calls)) if at != excluded_call]
    returns = sorted((at for at in others if finish[at] < horizon), key=finish.__getitem__)
    seen: set[tuple[int, Any]] = set()
    open_: list[_Configuration] = [(0, model.initial, ())]
    best: tuple[int, int, tuple[int, ...]] = (-1, 0, ())
    while open_:
        done, state, order = open_.pop()
        if (done, state) in seen:
            continue
        seen.add((done, state))
        if len(seen) > CONFIGURATIONS_MAX:
            return (), None
        frontier = next((i for i, at in enumerate(returns) if not done >> at & 1), None)
        if frontier is None:
            return order, excluded_call
        # Among orders that pass equally many completions, prefer the shortest.
        best = max(best, (frontier, -len(order), order))
        for at in reversed(others):
            if not done >> at & 1 and start[at] < finish[returns[frontier]]:
                after = model.step(state, calls[at])
                if after is not IMPOSSIBLE:
                    open_.append((done | 1 << at, after, (*order, at)))
    return best[2], returns[best[0]] if excluded_call is None else None


def _format_call(call: Call) -> str:
    argument = "" if call.argument is None else f" {describe.format_value_shortened(call.argument)}"
    if call.result is UNKNOWN:
        return f"{call.f}{argument} ?"
    if call.result is None or call.result == call.argument:
        return f"{call.f}{argument}" if argument else f"{call.f} -> nothing"
    return f"{call.f}{argument} -> {describe.format_value_shortened(call.result)}"


def _format_state(state: Any) -> str:
    state = from_hashable(state)
    if isinstance(state, tuple):
        return "[" + ", ".join(map(_format_state, state)) + "]"
    if isinstance(state, frozenset):
        return "{" + ", ".join(sorted(map(_format_state, state))) + "}"
    return describe.format_value_shortened(to_json_number(state) if isinstance(state, Fraction) else state)
