"""What counts in the run of a crash image, at first and when it is checked again."""

import pytest

from splitbrain.harness.crash_images.history import cut_history
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.resumed import UNJUDGED, UNJUDGED_OUTAGES
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Verdict

FOUND = {
    "rare": Verdict(checker="stats", valid="unknown", summary="never"),
    "undecided": Verdict(checker="own", valid="unknown", summary="gave up"),
    "lost": Verdict(checker="own", valid="invalid", summary="lost"),
    "hang": ProblemRecord(kind="recovery", message="hang"),
    "exit": ProblemRecord(kind="crash", message="exit", node="n1"),
    "protected-exit": ProblemRecord(kind="crash", message="exit", node="n2"),
    "unfinished": ProblemRecord(kind="untested", message="why", code=UNJUDGED),
    "finished": ProblemRecord(kind="untested", message="why", code=UNJUDGED_OUTAGES),
}


@pytest.mark.parametrize(
    ("names", "value", "outcome"),
    [
        ("rare", 1, "valid"),
        ("rare", None, "unknown"),
        ("rare undecided", 1, "unknown"),
        ("lost exit", 1, "crashed"),
        ("exit protected-exit", 1, "unknown"),
        ("unfinished", 1, "valid"),
        ("unfinished lost", 1, "unknown"),
        ("unfinished exit", 1, "crashed"),
        ("finished lost", 1, "invalid"),
        ("finished hang", 1, "unknown"),
    ],
)
def test_the_outcome(names, value, outcome):
    before = History([Op(0, 0, "invoke", 0, "write", value=1)])
    events = cut_history(before, 1, {"nodes": ["n1"], "protected": ["n2"]})
    history = History([*events, Op(4, 2, "invoke", 1, "read"), Op(5, 3, "ok", 1, "read", value=value)])
    found = [Verdict(checker="other", valid="valid", summary=""), *map(FOUND.get, names.split())]
    verdicts = [item for item in found if isinstance(item, Verdict)]
    results = judge_run(history, verdicts, [item for item in found if isinstance(item, ProblemRecord)])
    assert results.outcome == judge_run(history, verdicts, results.problems).outcome == outcome


def test_a_write_after_the_crash_does_not_count_as_a_read():
    events = cut_history(History([Op(0, 0, "invoke", 0, "write", value=1)]), 1, {"nodes": ["n1"]})
    history = History([*events, Op(4, 2, "invoke", 1, "write", value=2), Op(5, 3, "ok", 1, "write", value=2)])
    verdicts = [Verdict(checker="other", valid="valid", summary=""), FOUND["rare"]]
    assert judge_run(history, verdicts, []).outcome == "unknown"
