"""The probes beside a script in `load` do not pass for the application's requests."""

import pytest

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.report.formatting import describe_side


@pytest.mark.parametrize(
    ("f", "key", "label"),
    [("probe", "connection", "connection probes (front)"), ("submit", "order", "front")],
)
def test_the_line_of_a_fault_says_what_it_counts(f, key, label):
    start, stop = (("info", NEMESIS, name, None, {"nodes": ["back"]}) for name in ("start-kill", "stop-kill"))
    call = [(kind, 0, f, key, None, None, "front") for kind in ("invoke", "ok")]
    events = enumerate([*call, start, start, *call, stop, stop])
    history = History([Op(index, index * 10**9, *event) for index, event in events])
    nodes = ("front", "back")
    checker = FaultEffectiveness(asked=(), servers=nodes, nodes=nodes, requests_to=("front",), seconds=1)
    [fault] = checker.check(history).details["faults"]
    [side] = fault["sides"]
    assert (describe_side(side), side["ok"], side["begun"]) == (label, 1, 1)
