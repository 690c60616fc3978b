"""A restart by a health probe passes only if faults explain the failed probes."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.run.aftermath import report_nodes_left_stopped
from splitbrain.harness.run.checking import decide_outcome
from splitbrain.harness.run.probe_restarts import report_probe_restarts
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds import Exit

BEGAN, BOUND = 1000.0, 20.0
CUT, NODES = {"cut": [["n1", "n2"]]}, {"nodes": ["n1"]}
STEPS = [
    ("start-partition", 10, 10, CUT),
    ("stop-partition", 20, 25, {"cut": []}),
    ("start-kill", 60, 60, NODES),
    ("stop-kill", 65, 80, NODES),
]


def build_faults():
    events = [(f, at, value) for f, *times, value in STEPS for at in times]
    return History(
        [
            Op(index=index, time=at * 10**9, type="info", process=NEMESIS, f=f, value=value)
            for index, (f, at, value) in enumerate(events)
        ]
    )


def describe_restart(first, last):
    return Exit(
        "n1", "ended", expected=True, was_unhealthy=True, unhealthy_between=(BEGAN + first, BEGAN + last)
    )


@pytest.mark.parametrize(
    ("times", "was_saturated", "outcome"),
    [
        ((12, 18), False, "valid"),
        ((9.5, 9.5), False, "valid"),
        ((15, 20.5), False, "valid"),
        ((70, 79), False, "valid"),
        ((15, 23), False, "unknown"),
        ((85, 85), False, "unknown"),
        ((3, 6), False, "no liveness"),
        ((15, 45), False, "no liveness"),
        ((35, 62), False, "no liveness"),
        ((105, 105), False, "no liveness"),
        ((105, 105), True, "unknown"),
    ],
)
def test_the_time_of_the_failed_probes_decides(times, was_saturated, outcome):
    exits, problems = [describe_restart(11, 12), describe_restart(*times)], Problems()
    report_probe_restarts(exits, build_faults(), BEGAN, BOUND, problems, was_saturated=was_saturated)
    note, *others = problems
    assert (note.kind, "Failed probes restarted n1 (2)" in note.message) == ("untested", True)
    assert decide_outcome([Verdict(checker="c", valid="valid", summary="")], others, False)[0] == outcome


def test_a_node_that_awaits_its_restart_is_no_failed_injection():
    cluster = SimpleNamespace(exits=[describe_restart(1, 2)], is_process_running=lambda node: False)
    report_nodes_left_stopped(cluster, problems := Problems())
    assert not [*problems]
