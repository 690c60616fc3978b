"""The fault that a run repeats, if no failure was long enough to test its detection."""

from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.harness.history import NEMESIS, History, Op


def test_a_simultaneous_fault_that_isolates_no_node_is_not_chosen():
    ops = []
    for second, f in ((1, "start-kill"), (1, "start-clock"), (1, "stop-clock"), (2, "stop-kill")):
        for value in (None, {"nodes": ["n1"]}):
            ops.append(Op(len(ops), second * 10**9, "info", NEMESIS, f, None, value))
    assert FailureOutlastsBound(10, ["n1", "n2", "n3"]).find_fault_to_prolong(History(ops)).f == "start-kill"
