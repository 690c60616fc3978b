"""An isolated node must stop serving within the bound."""

import pytest

from splitbrain.checkers.cutoff import Cutoff
from splitbrain.harness.history import History, Op


@pytest.mark.parametrize(
    ("node", "begin", "end", "outcome", "expected"),
    [
        ("n1", 5, 6, "ok", "invalid"),
        ("n1", 5, 6, "fail", "valid"),
        ("n2", 5, 6, "ok", "valid"),
        ("n1", 2, 6, "ok", "valid"),
        ("n1", 5, 12, "ok", "valid"),
    ],
)
def test_only_a_success_between_the_bound_and_the_heal_is_a_violation(node, begin, end, outcome, expected):
    cut = [pair for other in ("n2", "n3") for pair in (["n1", other], [other, "n1"])]
    events = [
        *((time, "info", "nemesis", "start-partition", None, {"cut": cut}) for time in (0, 1)),
        *((time, "info", "nemesis", "stop-partition", None, {"cut": []}) for time in (10, 11)),
        (begin, "invoke", 0, "read"),
        (end, outcome, 0, "read"),
    ]
    ops = [Op(n, time * 10**9, *rest, node=node) for n, (time, *rest) in enumerate(sorted(events))]
    assert Cutoff(3, ("n1", "n2", "n3")).check(History(ops)).valid == expected
