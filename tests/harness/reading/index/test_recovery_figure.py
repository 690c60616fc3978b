"""The index has a run's time to recover only if every node has recovered."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.reading.index.digests import summarize_run
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Verdict

CRASH = ProblemRecord(kind="crash", message="n2 ended on its own", node="n2", at=10.0)


@pytest.mark.parametrize(
    ("valid", "problems", "seconds"),
    [("valid", [], 0.4), ("valid", [CRASH], None), ("invalid", [], None), ("unknown", [], None)],
)
def test_a_dead_node_leaves_no_time_to_recover(real, valid, problems, seconds):
    test, results = real["set", "partition", ""]
    details = {"recovered seconds": {"n1": 0.4, "n3": 0.2}}
    verdict = Verdict(checker="availability", valid=valid, summary="", details=details)
    results = replace(results, verdicts=[verdict], problems=problems)
    assert summarize_run("run", "night", test, results).figures.get("recovery") == seconds
