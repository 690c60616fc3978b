"""The proof of too many holders of a lock."""

import pytest

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.locks import Locks
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.extent import describe_extent
from splitbrain.harness.reading.report.story import analyze
from tests.harness.reading.report.stories import Story

ACQUIRES = [(1, 7, "n1", "acquire"), (3, 8, "n2", "acquire")]
BOTH = "process 7 via n1 and process 8 via n2 both held the lock l2. Process 7 had acquired it at 1.000 s."


@pytest.fixture
def tell(synthetic, tmp_path):
    def analyze_calls(checker, calls):
        story = Story(synthetic(10, 3, members=False), tmp_path)
        for at, process, node, f in calls:
            story.run.add(at - 0.1, "invoke", process, f, node=node, key="l2")
            story.run.add(at, "ok", process, f, node=node, key="l2")
        story.call(20, "n3", "acquire", key="other")
        story.explain(checker)
        return analyze(run_files.load(tmp_path))

    return analyze_calls


@pytest.mark.parametrize(
    ("checker", "calls", "period"),
    [
        (Locks(), [(5.1, 7, "n1", "release"), (9, 8, "n2", "release")], "5.000 s (2.00 s)"),
        (Locks(), [(4.1, 8, "n2", "release"), (9, 7, "n1", "release")], "4.000 s (1.00 s)"),
        (Locks(), [], "the end of the run"),
        (Locks(lease_seconds=5.1), [(9, 7, "n1", "release")], "6.000 s (3.00 s)"),
        (Linearizable("owner-mutex"), [(5.1, 7, "n1", "release")], "5.000 s (2.00 s)"),
    ],
    ids=["first releases", "second releases", "no release", "lease", "model"],
)
def test_the_proof_names_both_holders_and_their_common_time(tell, checker, calls, period):
    story = tell(checker, ACQUIRES + calls).story
    assert f"Seen: From 3.000 s to {period}, {BOTH}" in story.format_lines()
    assert [row.text.partition(":")[0] for row in story.explanation.operations[:2]] == [
        "process 7",
        "process 8",
    ]


def test_the_proof_names_all_holders_of_a_semaphore(tell):
    story = tell(Locks(places=2), [*ACQUIRES, (4, 9, "n3", "acquire")]).story
    assert "process 7 via n1, process 8 via n2 and process 9 via n3 all held" in story.proof[0]


def test_the_extent_counts_the_overlaps(tell):
    extent = describe_extent(tell(Locks(), [*ACQUIRES, (5.1, 7, "n1", "release")]), [], "")
    assert extent == "1 of 3 acquires succeeded while another client held the lock, for 2.00 s in all."


def test_holds_in_turn_have_no_story(tell):
    assert tell(Locks(), [ACQUIRES[0], (2, 7, "n1", "release"), ACQUIRES[1]]).story is None
