"""What a report says about replicas that differ, and about an outage in the same run."""

import pytest

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.replicas import Replicas
from splitbrain.checkers.service import ServiceOverTime
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.story import analyze
from tests.harness.reading.report.stories import Story, read_top

KEPT_ON_N3 = {"n1": [None, 0], "n2": [None, 0], "n3": [5, 6]}


@pytest.fixture
def story(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


def test_a_deletion_after_the_last_write_is_the_newest_state(story):
    story.call(8, "n1", "write", 5, key="r2")
    story.call(9, "n2", "write", None, key="r2")
    story.compare(r2=KEPT_ON_N3)
    assert story.explain(Replicas())[0].endswith(
        "The missing key is the newest state. It is from “delete” on key r2, acknowledged via n2 at 9.000 s."
    )


def test_a_write_after_the_last_deletion_is_the_newest_value(story):
    story.call(7, "n2", "write", None, key="r2")
    story.call(8, "n1", "write", 5, key="r2")
    story.compare(r2=KEPT_ON_N3)
    assert "The newest of these values is from “write 5”" in story.explain(Replicas())[0]


def test_a_deletion_with_an_unknown_result_leaves_the_newest_state_open(story):
    story.call(8, "n1", "write", 5, key="r2")
    story.run.add(9, "invoke", 99, "write", node="n2", key="r2")
    story.run.add(10, "info", 99, "write", node="n2", key="r2", error="no answer")
    story.compare(r2=KEPT_ON_N3)
    assert story.explain(Replicas())[0].endswith("The history does not show when that was written.")


def test_an_outage_beside_a_divergence_is_unfolded_and_as_long_as_it_was_watched(story):
    """n3 fails from 10 s to 30 s, when the clients stop. The comparison ends the run at 40 s."""
    story.call(1, "n3", "write", 5, key="r2")
    story.call(2, "n1", "write", None, key="r2")
    for tenth in range(21, 29):
        story.call(tenth / 10, "n1", "read", key="r2")
        story.call(tenth / 10, "n3", "read", key="r2")
    story.inject("pause", 3, 9, nodes=["n3"])
    for tenth in range(100, 301):
        at, process = tenth / 10, 1000 + tenth
        story.call(at, "n1", "read", key="r2")
        story.run.add(at, "invoke", process, "read", node="n3", key="r2")
        story.run.add(at + 0.001, "fail", process, "read", node="n3", key="r2", error="no leader")
    story.compare(r2={"n1": [None, 6], "n2": [None, 6], "n3": [5, 6]})
    story.explain(Replicas(), Availability(5), ServiceOverTime(5, [OperationsRecover(on_every_node=True)]))
    shown, folded, _ = read_top(story)
    assert "Replicas have diverged" in shown
    assert "no request via n3 was served for 20.0 s" in shown
    assert "was served for" not in folded
    expected = analyze(run_files.load(story.directory)).story.expected
    assert expected == "After the last fault has ended, all replicas come to hold the same data."
