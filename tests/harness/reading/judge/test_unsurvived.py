"""What follows a fault that the system is not built for is allowed. What precedes it counts."""

import pytest

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.exemptions import SurvivedFaults, apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.options import Roles
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.problems import Problem

TERMS = Terms(("api", "db", "stub"), Roles(survives={"db": ("kill", "partition"), "stub": ("request",)}))
KILL_STUB = ("start-kill", {"nodes": ["stub"]})
STALE = [("write", 1), ("write", 2), ("read", 1)]
FRESH = [("write", 3), ("read", 3)]


def judge(*steps, problems=(), checker=None):
    """Each step takes two seconds."""
    ops = []
    for process, (f, value) in enumerate(steps):
        is_fault = f.startswith(("start-", "stop-"))
        for kind, carried in (("invoke", None if is_fault or f == "read" else value), ("ok", value)):
            kind, who = ("info", "nemesis") if is_fault else (kind, process)
            ops.append(Op(len(ops), len(ops) * 10**9, kind, who, f, None, carried))
    checkers = [apply_terms(checker or Linearizable("cas-register"), TERMS), SurvivedFaults(TERMS)]
    return check_history_and_decide_outcome(History(ops), checkers, problems)


@pytest.mark.parametrize(
    ("fault", "outcome"),
    [
        ([KILL_STUB], "allowed"),
        ([("start-kill", {"nodes": ["api", "db"]})], "invalid"),
        ([("start-kill", {"nodes": []})], "invalid"),
        ([("start-terminate", {"nodes": ["db"]})], "invalid"),
        ([("start-power", {"nodes": ["db"]})], "allowed"),
        ([("start-partition", {"cut": [["api", "db"]]})], "invalid"),
        ([("start-partition", {"cut": [["api", "db"], ["api", "stub"]]})], "allowed"),
        ([("start-request", {"nodes": ["stub"], "action": "reset"})], "invalid"),
        ([("start-request", {"nodes": ["stub"], "action": "kill-caller"})], "allowed"),
        ([("start-crash-point", {"nodes": ["db"]}), ("stop-crash-point", {"fell": []})], "invalid"),
    ],
)
def test_a_violation_is_allowed_after_a_fault_that_hit_a_node_which_is_not_built_for_it(fault, outcome):
    assert judge(*fault, *STALE).outcome == outcome


def test_a_violation_before_the_fault_counts():
    assert judge(*STALE, KILL_STUB, *STALE).outcome == "invalid"
    stale = [("add", 1), ("add", 2), ("read", [2]), ("read", [1, 2])]
    assert judge(*stale, KILL_STUB, ("read", []), checker=SetFull(linearizable=True)).outcome == "invalid"


def test_a_run_without_a_failure_is_valid_and_names_the_fault():
    results = judge(*FRESH, KILL_STUB, *FRESH)
    assert results.outcome == "valid"
    assert "the fault kill at 4.0 s, which `survives` does not cover for stub" in results.summary


@pytest.mark.parametrize(
    ("problem", "outcome"),
    [
        (Problem("crash", "api ended", 4.5, node="api"), "allowed"),
        (Problem("crash", "api ended", 3.5, node="api"), "crashed"),
        (Problem("crash", "api ended before the first operation", node="api"), "crashed"),
        (Problem("recovery", "api did not serve"), "allowed"),
        (Problem("harness", "a bug"), "unknown"),
        (Problem("injection", "the heal failed"), "injection failed"),
    ],
)
def test_problems(problem, outcome):
    assert judge(*FRESH, KILL_STUB, *FRESH, problems=[problem]).outcome == outcome


def test_missing_final_reads_are_allowed_only_if_the_system_failed():
    steps = [("add", 1), ("read", [1]), ("add", 2), KILL_STUB]
    assert judge(*steps, checker=SetFull()).outcome == "unknown"
    assert judge(*steps, checker=SetFull(), problems=[Problem("recovery", "no answer")]).outcome == "allowed"
