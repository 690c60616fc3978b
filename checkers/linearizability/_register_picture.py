"""Builds diagrams of register violations, in the format of `_picture`."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.linearizability._picture import build_diagram, to_model_calls
from splitbrain.checkers.linearizability.models import IMPOSSIBLE, Call, CasRegister, Kv
from splitbrain.harness.history import FAIL, History

_FAILED = "failed cas"


class _DiagramRegisterModel(CasRegister):
    """A register model for diagrams, which also checks failed compare-and-sets.

    A cas may fail only if the register does not hold the expected value.

    A diagram draws only some of the history's writes. `undrawn_written_values` has the values of the writes
    that are not drawn. A successful cas that expects one of those values is legal in any state.
    """

    def __init__(self, initial: Hashable, undrawn_written_values: frozenset[Hashable]) -> None:
        self.initial = initial
        self.undrawn_written_values = undrawn_written_values

    def step(self, state: Any, call: Call) -> Any:
        if call.f == _FAILED:
            return state if make_hashable(call.argument[0]) != state else IMPOSSIBLE
        if call.f == "cas" and make_hashable(call.argument[0]) in self.undrawn_written_values:
            return make_hashable(call.argument[1])
        return super().step(state, call)


def build_register_diagram(
    history: History,
    rows: Sequence[int],
    offending_row: int | None,
    explanation: str = "",
    *,
    from_start: bool = True,
    assumed_legal_cas_rows: Sequence[int] = (),
    initial: Any = None,
) -> dict[str, Any]:
    """Build the diagram of a violation on a register or a `kv` string, and return it as {"picture": diagram}.

    Return {} if no diagram can be built.

    - `rows` has the operations to draw, as positions in `history.operations`.
    - `offending_row` is the row to blame. If it is None, the operation that cannot be linearized is blamed,
      provided that `explanation` mentions that operation.
    - `initial` is the register's initial value. If `from_start` is false, the diagram instead starts from the
      value that lets the most operations be linearized.
    - `assumed_legal_cas_rows` lists compare-and-sets that count as legal, because the write of their expected
      value is not drawn.
    """
    rows = sorted(rows)
    operations = history.operations
    offending_index = None if offending_row is None else rows.index(offending_row)
    if any(history.fs[operations.f[row]] in Kv.functions for row in rows):
        drawn = build_diagram(history, Kv(), rows, explanation, offending_index=offending_index)
        return {} if drawn is None else {"picture": drawn}
    calls = to_model_calls(history, CasRegister(), rows)
    for at, row in enumerate(rows):
        if operations.outcome[row] == FAIL:
            calls[at] = Call(_FAILED, calls[at].argument, calls[at].argument)
    given = frozenset(make_hashable(calls[rows.index(row)].argument[0]) for row in assumed_legal_cas_rows)
    values: set[Hashable] = {make_hashable(initial)}
    if not from_start:
        values |= {make_hashable(call.result) for call in calls if call.f == "read"}
        values |= {make_hashable(call.argument[0]) for call in calls if call.f in ("cas", _FAILED)}
    best = None
    for value in sorted(values, key=repr):
        drawn = build_diagram(
            history, _DiagramRegisterModel(value, given), rows, explanation, calls, offending_index
        )
        if drawn is not None and (best is None or len(drawn["order"]) > len(best["order"])):
            best = drawn
    if best is None or (
        offending_row is None and describe.describe_operation(history, rows[best["stuck"]]) not in explanation
    ):
        return {}
    return {"picture": best}
