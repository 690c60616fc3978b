"""Doubted responses that go on in a healthy cluster never make a pass."""

import pytest

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.judge.responses import DOUBTED_RESPONSES, doubt_responses
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.verdict import Verdict

STEPS = {
    "w": ("write", "ok", None, "n1"),
    "q": ("write", "info", ErrorCode.UNFAMILIAR_RESPONSE, "n1"),
    "e": ("write", "info", ErrorCode.ERROR_IN_RESPONSE, "n1"),
    "t": ("write", "info", ErrorCode.TIMEOUT, "n1"),
    "W": ("write", "ok", None, "n2"),
    "r": ("read", "ok", None, "n1"),
    "u": ("read", "info", ErrorCode.ERROR_IN_RESPONSE, "n1"),
    "?": ("read", "info", ErrorCode.FOREIGN_VALUE, "n1"),
}
FAULTS = {"[": "start-kill", "]": "stop-kill"}
WRITES, READS = "w" * 10, "r" * 10


def build(steps):
    """Return a history with a step every 0.5 s. A write's value is its letter."""
    ops = []

    def add(*fields, **named):
        ops.append(Op(len(ops), len(ops) * 250_000_000, *fields, **named))

    for process, step in enumerate(steps):
        if step in FAULTS:
            add("info", NEMESIS, FAULTS[step])
            add("info", NEMESIS, FAULTS[step], None, {"nodes": ["n3"]})
        else:
            f, outcome, code, node = STEPS[step]
            add("invoke", process, f, "k", step, node=node)
            add(outcome, process, f, "k", step, code and "the remedy", node=node, code=code)
    return History(ops)


class Dropped:
    """A checker for a system that has dropped the writes with these letters."""

    name = "dropped"

    def __init__(self, letters):
        self.letters = letters

    def check(self, history):
        has_loss = any(op.type == "ok" and op.value in self.letters for op in history.ops)
        return Verdict(checker=self.name, valid="invalid" if has_loss else "valid", summary="")


def judge(steps, dropped="", problems=()):
    return check_history_and_decide_outcome(build(steps), iter([Dropped(dropped)]), problems)


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param(f"wqq{WRITES}", id="without a fault"),
        pytest.param(f"wqq[]{WRITES}", id="before the fault"),
        pytest.param(f"w[]{WRITES}qq{WRITES}", id="long after it"),
        pytest.param(f"w[]{WRITES}qq[]{WRITES}", id="between faults"),
        pytest.param("w[]wqqw", id="until a run ends soon after it"),
        pytest.param("w[]WqWqW", id="on one node for good"),
        pytest.param("w[]" + "q" * 10, id="on all nodes for good"),
    ],
)
def test_responses_that_go_on_pass_only_if_they_pass_as_successes(steps):
    assert judge(steps).outcome == "valid"
    results = judge(steps, dropped="q")
    assert results.outcome == "unknown"
    assert [one.code for one in results.problems] == [DOUBTED_RESPONSES]
    assert "the remedy" in results.summary
    assert judge(steps, "q", results.problems).problems == results.problems


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param("wtw", id="a timeout"),
        pytest.param("weewrurur", id="the occasional errors of a healthy system"),
        pytest.param("w[wqwuw]w", id="during the fault"),
        pytest.param("w[]" + "qrW" * 10 + "w", id="until the node serves that operation"),
        pytest.param(f"w[]wqwq{WRITES}", id="briefly afterwards"),
        pytest.param(f"r[]uruu{READS}", id="reads"),
    ],
)
def test_other_responses_are_ordinary_and_need_no_second_check(steps):
    assert doubt_responses(build(steps), lambda _: pytest.fail("it was checked again")) is None


def test_errors_are_not_read_as_successes_beside_new_words():
    assert judge("w[]wewe" + "qw" * 10, dropped="e").outcome == "valid"


@pytest.mark.parametrize("steps", [f"r[]{READS}uu{READS}", f"r[]{READS}?{READS}"])
def test_a_read_that_may_hide_damage_never_passes(steps):
    assert judge(steps).outcome == "unknown"


def test_doubt_hides_no_violation():
    assert judge("wqw", dropped="wq").outcome == "invalid"
