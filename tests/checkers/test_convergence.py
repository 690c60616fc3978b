"""Replicas that differ, writes that are lost everywhere, and lag that proves nothing."""

import pytest

from splitbrain.checkers.convergence import Deadline, EventualCounter, EventualRegister, LaggingCounter
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.findings import locate_failures
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.store.signatures import list_red_failures

DEADLINE = Deadline(10, "the default of `recovery`")
EVENTUAL = SetFull(converges=10, deadline=DEADLINE, is_eventual=True)
BOUNDED, PREFIX = SetFull(converges=10, deadline=DEADLINE), SetFull(deadline=DEADLINE)
ADDS = [(1, "n1", "add", 1), (2, "n1", "add", 2), (3, "n2", "add", 3)]


def build(*steps, key=None):
    """A step is (second, node, f, value), with the outcome if that is not `ok`."""
    ops = []
    for process, (second, node, f, value, *outcome) in enumerate(steps):
        for kind, carried in (("invoke", None if f == "read" else value), ((*outcome, "ok")[0], value)):
            ops.append(Op(len(ops), second * 10**9 + len(ops), kind, process, f, key, carried, node=node))
    return History(ops)


def read(seconds, **values):
    return [(second, node, "read", value) for second in seconds for node, value in values.items()]


def list_kinds(verdict):
    return verdict.valid, [one.kind for one in verdict.evidence]


def test_an_eventual_set_may_show_anything_added_until_it_converges():
    steps = [*ADDS, *read([4], n1=[1, 2], n2=[3]), *read([5], n1=[], n2=[3]), (6, "n1", "add", 4, "info")]
    steps += [*read([7], n1=[4]), *read([8], n1=[1, 2, 3], n2=[1, 2, 3])]
    assert EVENTUAL.check(build(*steps)).valid == "valid"


@pytest.mark.parametrize("checker", [EVENTUAL, BOUNDED])
@pytest.mark.parametrize("views", [{"n1": [1, 2, 3], "n2": [1]}, {"n2": [1], "n1": [1, 2, 3]}])
def test_a_node_that_lacks_elements_after_the_deadline_has_diverged(checker, views):
    history = build(*ADDS, *read([14], **views))
    results = check_history_and_decide_outcome(history, [checker], [])
    (verdict,) = results.verdicts
    assert list_kinds(verdict) == ("invalid", ["diverged"])
    assert (verdict.details["lost"], verdict.details["diverged"]) == (0, 2)
    assert verdict.evidence[0].details["by node"] == {"n1": 3, "n2": 1}
    assert "10 s, the default of `recovery`" in verdict.summary
    assert list_red_failures(results)[0].title == "Replicas did not converge"
    (finding,) = locate_failures(history, results, [])
    assert (finding.nodes, round(finding.at)) == (("n2",), 2)


def test_lost_and_diverged_elements_are_reported_apart():
    verdict = EVENTUAL.check(build(*ADDS, *read([14], n1=[2, 3], n2=[3])))
    assert list_kinds(verdict) == ("invalid", ["lost", "diverged"])
    assert [one.details["elements"] for one in verdict.evidence] == [[1], [2]]


@pytest.mark.parametrize("views", [{"n1": [1, 2, 3], "n2": [1]}, {"n1": [1], "n2": [1]}])
def test_reads_before_the_deadline_prove_nothing(views):
    assert EVENTUAL.check(build(*ADDS, *read([12], **views))).valid == "unknown"


def test_an_element_that_a_silent_node_may_have_is_not_lost():
    history = build(*ADDS, *read([14], n2=[3]), (14, "n1", "read", None, "fail"))
    assert EVENTUAL.check(history).valid == "unknown"


def test_an_unacknowledged_element_must_reach_every_node_unless_it_came_late():
    steps = [*ADDS, (3, "n1", "add", 4, "info")]
    final = read([14], n2=[1, 2, 3], n1=[1, 2, 3, 4])
    assert EVENTUAL.check(build(*steps, *final)).valid == "valid"
    assert list_kinds(EVENTUAL.check(build(*steps, *read([4], n1=[4]), *final))) == ("invalid", ["diverged"])


def test_an_eventual_set_shows_only_what_was_added():
    history = build(*ADDS, *read([4], n1=[9]), *read([5], n1=[1, 2, 3]))
    assert list_kinds(EVENTUAL.check(history)) == ("invalid", ["unexpected"])


@pytest.mark.parametrize(
    ("seconds", "behind", "valid"),
    [([4, 9, 14], [1, 3], "invalid"), ([4, 9, 14], [1], "unknown"), ([14], [1, 3], "unknown")],
)
def test_without_a_bound_only_a_lasting_gap_breaks_a_consistent_prefix(seconds, behind, valid):
    verdict = PREFIX.check(build(*ADDS, *read(seconds, n1=[1, 2, 3], n2=behind)))
    assert (verdict.valid, verdict.details["lost"]) == (valid, 0)
    assert ('`set = "eventual"`' in verdict.summary) == (valid == "unknown")


def test_a_run_of_an_earlier_release_keeps_its_verdict():
    assert SetFull().check(build(*ADDS, *read([4, 9, 14], n2=[1, 3], n1=[1, 2, 3]))).valid == "unknown"


@pytest.mark.parametrize(
    ("views", "problem", "valid"),
    [
        ([[1], [1], [1]], "crowded", "invalid"),
        ([[], [1], [1, 2]], "crowded", "unknown"),
        ([[1], [1], [1]], "recovery", "unknown"),
    ],
)
def test_a_slow_machine_excuses_only_replicas_that_make_progress(views, problem, valid):
    reads = [one for n, view in enumerate(views) for one in read([4 + 5 * n], n1=[1, 2, 3], n2=view)]
    results = check_history_and_decide_outcome(build(*ADDS, *reads), [EVENTUAL], [Problem(problem, "late")])
    assert results.verdicts[0].valid == valid


@pytest.mark.parametrize("checker", [EventualCounter(DEADLINE), LaggingCounter(DEADLINE)])
@pytest.mark.parametrize(
    ("n1", "n2", "kinds"),
    [(2, 2, []), (3, 3, []), (2, 1, ["diverged"]), (1, 1, ["lost"]), (4, 2, ["out-of-bounds"])],
)
def test_counters(checker, n1, n2, kinds):
    adds = [(1, "n1", "add", 1), (2, "n2", "add", 1), (3, "n2", "add", 1, "info")]
    verdict = checker.check(build(*adds, *read([14], n1=n1, n2=n2), key="counter"))
    assert list_kinds(verdict) == ("invalid" if kinds else "valid", kinds)


def test_a_counter_that_may_lag_names_the_keys_that_would_decide():
    history = build((1, "n1", "add", 1), *read([14], n1=0, n2=0))
    verdict = LaggingCounter(None).check(history)
    assert verdict.valid == "unknown"
    assert '`counter = "eventual"`' in verdict.summary


@pytest.mark.parametrize(
    ("more", "second", "n1", "n2", "expected"),
    [
        ([], 4, 1, 1, ("valid", [])),
        ([], 4, 1, 2, ("unknown", [])),
        ([], 14, 1, 2, ("invalid", ["diverged"])),
        ([], 14, None, None, ("invalid", ["lost"])),
        ([(3, "n1", "write", None, "info")], 14, None, None, ("valid", [])),
        ([(3, "n1", "cas", [1, 5], "fail")], 14, 5, 1, ("invalid", ["unexpected"])),
    ],
)
def test_registers(more, second, n1, n2, expected):
    history = build(
        (1, "n1", "write", 1), (2, "n2", "write", 2), *more, *read([second], n1=n1, n2=n2), key="r"
    )
    assert list_kinds(EventualRegister(DEADLINE).check(history)) == expected
