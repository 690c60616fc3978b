"""Others' histories whose clocks gave one time to many events: no order of them is taken for the true one."""

from __future__ import annotations

from itertools import permutations
from typing import Any

import numpy as np
from hypothesis import example, given, settings
from hypothesis import strategies as st

from splitbrain.checkers.coarse_clocks import TiedTimestampWrapper
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import History, Op
from splitbrain.harness.history.op import TYPE_CODES
from splitbrain.harness.history.order import order_by_time
from splitbrain.harness.verdict import Verdict

Operation = tuple[int, int, int, int | None]
"""Process, when it began and ended, and the value that it read; the process 0 writes it."""

READS = (None, 1, 2)


def joined(operations: list[Operation]) -> History:
    """The logs of all clients, end to end, as a file of them is read."""
    events: list[dict[str, Any]] = []
    for process, began, ended, value in operations:
        f = "write" if process == 0 else "read"
        asked = value if f == "write" else None
        events.append({"type": "invoke", "process": process, "f": f, "value": asked, "time": began})
        events.append({"type": "ok", "process": process, "f": f, "value": value, "time": ended})
    order = order_by_time(
        np.array([event["time"] for event in events], np.int64),
        np.array([event["process"] for event in events], np.int64),
        np.array([TYPE_CODES[event["type"]] for event in events], np.int8),
    )
    return History([Op(index, **events[at]) for index, at in enumerate(order.tolist())], by_time=True)


def explained(operations: list[Operation]) -> bool:
    """The definition: some order of the operations agrees with the times, and with what each client did."""
    before = {
        (one, other)
        for one, (process, _, ended, _) in enumerate(operations)
        for other, (by, began, _, _) in enumerate(operations)
        if ended < began or (process == by and one < other)
    }
    for order in permutations(range(len(operations))):
        place = {one: at for at, one in enumerate(order)}
        if any(place[one] > place[other] for one, other in before):
            continue
        held: int | None = None
        for one in order:
            process, _, _, value = operations[one]
            if process == 0:
                held = value
            elif value != held:
                break
        else:
            return True
    return False


@st.composite
def operations(draw: st.DrawFn) -> list[Operation]:
    """Of three clients, the first of which writes, by a clock that knows five times."""
    found: list[Operation] = []
    for process, most in ((0, 2), (1, 2), (2, 2)):
        times = sorted(draw(st.lists(st.integers(0, 4), min_size=2 * most, max_size=2 * most)))
        for at in range(most):
            value = at + 1 if process == 0 else draw(st.sampled_from(READS))
            found.append((process, times[2 * at], times[2 * at + 1], value))
    return found


@settings(max_examples=150, deadline=None)
@given(operations())
@example([(0, 4, 5, 1), (0, 5, 6, 2), (1, 4, 5, None), (1, 5, 6, None)])
def test_a_history_is_accused_only_if_no_order_of_events_at_one_time_explains_it(
    operations: list[Operation],
) -> None:
    verdict = TiedTimestampWrapper(Linearizable("register")).check(joined(operations))
    if verdict.valid != "unknown":
        assert (verdict.valid == "valid") == explained(operations)


def test_where_times_differ_a_history_is_judged_once() -> None:
    asked: list[History] = []

    class Counting:
        name = "counting"

        def check(self, history: History) -> Verdict:
            asked.append(history)
            return Verdict(checker=self.name, valid="invalid", summary="")

    apart: list[Operation] = [(0, 1, 3, 1), (0, 4, 7, 2), (1, 2, 5, None), (1, 6, 8, None)]
    assert TiedTimestampWrapper(Counting()).check(joined(apart)).valid == "invalid"
    assert len(asked) == 1


def test_evidence_names_the_events_of_the_history_as_it_was_read() -> None:
    stale = joined([(0, 4, 5, 1), (0, 5, 6, 2), (1, 4, 5, None), (1, 5, 6, None), (1, 8, 9, None)])
    [evidence] = TiedTimestampWrapper(Linearizable("register")).check(stale).evidence
    assert evidence.accused is not None
    assert (stale.ops[evidence.accused].time, stale.ops[evidence.accused].process) == (8, 1)
