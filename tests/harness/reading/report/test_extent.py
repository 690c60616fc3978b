"""What the top of a failure's page says, and what it folds."""

import pytest

from splitbrain.checkers.set_full import SetFull
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.explanation import list_findings
from splitbrain.harness.reading.report.protocol import build_protocol_diagram_data
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.stories import Story, read_top

DUMP = "InvariantViolation: the committed entry 189 is replaced [server f94af946]"
CRASHES = [ProblemRecord(kind="crash", message=DUMP, node=node, at=10.0) for node in ("n1", "n2")]


@pytest.fixture
def story(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


def add_elements(story, kept):
    story.inject("pause", 0.5, 6, nodes=["n2"])
    for number in range(1, 6):
        story.call(number, "n2", "add", number)
    story.call(9, "n1", "read", None, kept)


def test_lost_writes_come_before_the_crashes_that_followed(story):
    add_elements(story, [1, 2])
    story.explain(SetFull(), problems=CRASHES)
    shown, folded, page = read_top(story)
    assert shown == (
        "invalid Acknowledged writes were lost 3 of 5 acknowledged “add” operations were lost. "
        "They had completed between 3.000 s and 5.000 s. Also in this run: n1 and n2 crashed"
    )
    assert DUMP in folded
    parts = ["<h2>Faults", "<h2>Proof", 'id="whole-run"', 'class="lane failure"', "<h2>Details"]
    assert sorted(parts, key=page.index) == parts


def test_crashes_are_the_failure_if_nothing_was_lost(story):
    add_elements(story, [1, 2, 3, 4, 5])
    story.explain(SetFull(), problems=CRASHES)
    shown, folded, _ = read_top(story)
    assert shown == "crashed A node crashed n1 and n2 crashed, first at 10.000 s. Further details"
    assert DUMP in folded


def test_only_the_first_case_of_a_kind_is_unfolded(story):
    for number, key in enumerate("abc"):
        for step, (f, value, result) in enumerate(
            [("write", 1, None), ("write", 2, None), ("read", None, 1)]
        ):
            story.call(1 + 3 * number + step, "n1", f, value, result, key=key)
    story.explain()
    shown, _, page = read_top(story)
    assert "on 3 of 3 keys" in shown
    assert (page.count('<article class="evidence'), page.count("<summary>Another case")) == (3, 2)


def test_a_failure_without_operations_has_its_proof_at_the_top(story):
    class Busy:
        name = "harm"

        def check(self, history):
            evidence = [Evidence(kind="busy-loop", summary="n2 used a whole core.")]
            return Verdict(
                checker="harm", valid="invalid", summary="n2 used a whole core.", evidence=evidence
            )

    add_elements(story, [1, 2, 3, 4, 5])
    story.explain(Busy())
    assert "n2 used a whole core." in read_top(story)[2].partition('id="whole-run"')[0]


def test_a_run_without_a_verdict_gives_its_reason(story):
    story.call(1, "n1", "add", 1)
    story.explain(SetFull())
    reason = report.run_files.load(story.directory).results.verdicts[0].summary
    assert read_top(story)[0].startswith(f"unknown The run proves nothing {reason[:20]}")


@pytest.mark.parametrize("stale_at", [1, 20])
def test_the_proof_names_an_earlier_failure_of_another_kind(story, stale_at):
    story.read_stale_value(stale_at, "n2")
    story.call(5, "n1", "write", 1, key="r2")
    story.call(6, "n1", "cas", [1, 2], key="r2")
    story.call(7, "n1", "cas", [1, 3], key="r2")
    story.explain()
    page = read_top(story)[2]
    assert "Two conflicting updates" in page
    for words in ("First anomaly of this kind", "Another kind showed earlier, at 1.000 s: Stale reads."):
        assert (words in page) == (stale_at == 1)


def test_later_faults_are_not_cleared_of_later_violations(story):
    story.inject("pause", 0.5, 2, nodes=["n2"])
    story.inject("pause", 4, 8, nodes=["n3"])
    story.read_stale_value(1, "n2")
    story.call(3, "n1", "write", 1, key="r2")
    story.call(3.5, "n1", "write", 2, key="r2")
    story.call(6, "n3", "read", None, 1, key="r2")
    story.explain()
    assert (
        "1 more fault came after this case of the failure. "
        "1 of the 2 affected operations completed after the next fault had begun."
    ) in read_top(story)[2]
    run = run_files.load(story.directory)
    [proof] = list_findings(run)
    run.results.verdicts[0].evidence.sort(key=lambda one: one is proof.evidence)
    steps = [ProtocolEvent(0, "n1", role="leader", term=1)]
    assert build_protocol_diagram_data(steps, run.nodes, [], run.results, run.history, proof)["broken"] == 1


def test_a_transactional_anomaly_is_not_called_the_first(story):
    elements = [*range(1000, 1004)]
    story.call(1, "n1", "txn", [["append", "x", one] for one in elements])
    story.call(2, "n1", "txn", [["append", "x", 5]])
    for at, found in ((3, [*elements, 5]), (4, [5, *elements])):
        story.call(at, "n1", "txn", [["r", "x", None]] * 2, [["r", "x", found]] * 2)
    first = story.explain(Transactions("list-append"))[0]
    assert first.startswith("Example of an anomaly") and "the system served a transaction via n1" in first
