"""How the results of reruns count."""

from splitbrain.harness.reading.confirmation import Repetition, add_result, judge_rerun
from splitbrain.harness.store.repeats import FaultSet, Repeats


def test_only_verdicts_are_counted_and_stored():
    reruns = [("invalid", True), ("crashed", False), ("valid", False), ("unknown", True), (None, False)]
    counted = Repetition([judge_rerun(outcome, has_key=has_key) for outcome, has_key in reruns])
    record = Repeats(symptom="lost-write", fault_count=1)
    for result in counted.results:
        record = add_result(record, FaultSet(size=1), result)
    assert (counted.attempts, counted.runs, counted.failures) == (5, 3, 1)
    assert record.sets == (FaultSet(size=1, runs=3, failures=1),)
