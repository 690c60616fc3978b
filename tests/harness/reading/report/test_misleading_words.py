"""A red result has no sentence that is true only in a sense which a reader would not guess."""

import pytest

from splitbrain import StateMachine, rule
from splitbrain.checkers.bank_balances import FinalBalances
from splitbrain.checkers.evidence.checker import EvidenceForPass
from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.state_machine import MatchesModel
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.reading.report import run_files, story
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.coverage import list_untested
from splitbrain.harness.verdict import Models, Verdict
from tests.harness.reading.report.stories import Story, read_top


@pytest.fixture
def run(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


class Constant(StateMachine):
    @rule(read_only=True, final=True)
    def get(self):
        return 0


class ModelThatHolds:
    name = "stale-reads"

    def check(self, history):
        return Verdict(checker=self.name, valid="valid", summary="", models=Models(promised=["prefix"]))


def read_first_screen(run):
    """Return the text of the report's proof."""
    page = read_top(run)[2]
    return page.partition('<div class="proof">')[2].partition("</table>")[0]


def transfer_and_read(run, balances):
    """Move 10 from a to b, and check a final read with these balances."""
    run.call(1, "n1", "transfer", {"from": "a", "to": "b", "amount": 10})
    run.call(2, "n1", "read", None, balances)
    checker = FinalBalances(100)
    requirement = LastReadsAreComplete("showed the transfers", checker.is_up_to_date)
    run.explain(checker, EvidenceForPass([requirement], 10))
    return run_files.load(run.directory).results


def test_an_instance_of_a_model_is_not_called_a_key(run):
    run.call(1, "n1", "get", {}, 7, key=1)
    [sentence, *_] = run.explain(MatchesModel(Constant()))
    proof = read_first_screen(run)
    assert "in instance 1" in sentence
    assert "in instance 1" in proof
    assert "on key" not in sentence + proof


def test_a_repeated_transfer_is_not_titled_as_a_loss(run):
    transfer_and_read(run, {"a": 80, "b": 120})
    assert story.read_story(run.directory).headline == "Transfers were lost or repeated"


def test_a_final_read_that_proves_a_failure_is_not_called_untested(run):
    results = transfer_and_read(run, {"a": 80, "b": 120})
    assert results.outcome == "invalid"
    assert list_untested(results) == []


def test_a_final_read_that_only_lags_is_called_untested(run):
    results = transfer_and_read(run, {"a": 100, "b": 100})
    assert list_untested(results) == ["No final read on n1 showed the transfers."]


def test_served_writes_are_evidence_of_availability_only(run):
    run.call(1, "n1", "write", 1)
    run.explain(EvidenceForPass([OperationsRecover()], 10))
    tested = run_files.load(run.directory).results.tested
    assert tested == ["The system was available for these operations: write."]


def test_the_proof_of_a_cycle_says_why_it_is_one(run):
    writes = [["append", "first", 1], ["r", "second", []], ["append", "third", 6]]
    run.call(1, "n1", "txn", writes)
    run.call(2, "n1", "txn", [["r", "third", None]], [["r", "third", []]])
    run.call(3, "n1", "txn", [["r", "third", None]], [["r", "third", [6]]])
    run.explain(Transactions("list-append", ("strict-serializable",)).as_in_process_checker())
    assert "So each would have to come before itself" in read_first_screen(run)


def test_a_kept_model_does_not_stand_beside_the_headline_of_a_failure(run):
    run.call(1, "n1", "write", 1)
    run.explain(ModelThatHolds(), problems=[ProblemRecord(kind="crash", message="n2 exited", node="n2")])
    shown, folded, _ = read_top(run)
    assert "Promised, and kept" not in shown
    assert "Apart from the failure: Promised, and kept: prefix." in folded
