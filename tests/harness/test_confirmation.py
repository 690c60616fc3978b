"""Which reruns are due, and how their results count."""

from typing import NamedTuple

from splitbrain.harness.confirmation import Narrowing, Repetition, add_result, judge_rerun
from splitbrain.harness.store.repeats import FaultSet, Repeats


class Script(NamedTuple):
    faults: str
    attempts_max: int = 2


def leave_out_each(failed):
    return [Script(failed.faults.replace(fault, "")) for fault in failed.faults]


def test_a_failure_of_every_second_run_is_narrowed_to_its_faults():
    narrowing, tried = Narrowing([Script("a"), Script("abc")], leave_out_each), []
    while script := next(narrowing.iter_due(), None):
        narrowing.learn(script, "failed" if "b" in script.faults and script.faults in tried else "passed")
        tried.append(script.faults)
    assert tried[:4] == ["a", "abc", "a", "abc"]
    assert narrowing.best == Script("b")


def test_parallel_reruns_differ_and_a_late_failure_does_not_replace_the_best():
    scripts = [Script("a"), Script("b"), Script("ab")]
    narrowing = Narrowing(scripts)
    assert [*narrowing.iter_due(running=scripts[:1])] == scripts[1:]
    for script in scripts:
        narrowing.learn(script, "failed")
    assert (narrowing.best, [*narrowing.iter_due()]) == (scripts[0], [])


def test_a_rerun_without_a_verdict_uses_an_attempt_and_is_no_pass():
    undecided, passed = Script("a", 1), Script("b", 1)
    narrowing = Narrowing([undecided, passed])
    narrowing.learn(undecided, "no verdict")
    narrowing.learn(passed, "passed")
    assert ([*narrowing.iter_due()], narrowing.list_passed(), narrowing.best) == ([], [passed], None)


def test_only_verdicts_are_counted_and_stored():
    reruns = [("invalid", True), ("crashed", False), ("valid", False), ("unknown", True), (None, False)]
    counted = Repetition([judge_rerun(outcome, has_key=has_key) for outcome, has_key in reruns])
    record = Repeats(symptom="lost-write", fault_count=1)
    for result in counted.results:
        record = add_result(record, FaultSet(size=1), result)
    assert (counted.attempts, counted.runs, counted.failures) == (5, 3, 1)
    assert record.sets == (FaultSet(size=1, runs=3, failures=1),)
