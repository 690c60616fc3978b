"""What a report says of outages, leaders, crashes and losses is what the run's records show."""

import dataclasses
import math

import pytest
from msgspec.structs import replace

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.checkers.service_account import get_service_account
from splitbrain.checkers.service_record import record_period, select_requests
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import account, run_files, story
from splitbrain.harness.reading.report.after_crash import explain_doubts_by_crashes
from splitbrain.harness.reading.report.leader_sentences import describe_overlaps
from splitbrain.harness.records.options import Roles
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.leaderships import NODES, follow, isolate, lead
from tests.harness.reading.report.stories import Story


@pytest.fixture
def run(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


@pytest.mark.parametrize(("usual_seconds", "outage_seconds"), [(0.01, 3.95), (1.5, 0)])
def test_requests_that_wait_unusually_long_are_a_stored_outage(run, usual_seconds, outage_seconds):
    isolate(run, "n1", 2, 9)
    run.run.add(0.1, "invoke", 0, "read", node="n2")
    run.run.add(0.1 + usual_seconds, "ok", 0, "read", node="n2")
    for tenth in range(20, 60):
        run.run.add(tenth / 10 + 0.05, "invoke", tenth, "read", node="n2")
        run.run.add(6.0, "ok", tenth, "read", node="n2")
    run.explain(FaultEffectiveness(servers=NODES, nodes=NODES))
    history = History(run.run.ops())
    periods = [record_period(select_requests(history), one) for one in get_service_account(history).periods]
    assert max(one.service.outage for one in periods) == outage_seconds
    assert ("succeeded for 4.00 s" in report.write(run.directory).read_text()) == bool(outage_seconds)


@pytest.mark.parametrize(("f", "has_failed_over"), [("write", True), ("read", False)])
def test_a_write_of_the_majority_shows_a_failover_that_the_polls_missed(run, f, has_failed_over):
    isolate(run, "n1", 2, 6, (2.01, "n1"), target="leader")
    run.call(0.5, "n2", f, 1)
    run.call(3, "n2", f, 2)
    verdict = FaultEffectiveness(servers=NODES, nodes=NODES).check(History(run.run.ops()))
    assert ("No failover was seen" in verdict.summary) != has_failed_over


@pytest.mark.parametrize(
    ("term", "words"), [(3, "n2 and n1 both led term 3"), (4, "n2 led term 3 while n1 led term 4")]
)
def test_a_node_that_is_cut_off_deposes_no_leader(run, term, words):
    isolate(run, "n1", 2, 6)
    isolate(run, "n2", 7, 8)
    steps = [lead(0, "n1", 2), lead(3, "n2", 3), ProtocolEvent(3.5, "n1", role="follower", term=2)]
    leaders, [(_, during), (sentence, _)] = follow(run, [*steps, lead(4, "n1", term)])
    assert leaders.periods == {"": [(0, 3, "n1"), (3, math.inf, "n2")]}
    assert leaders.find_role("n1", 5) == "a second leader"
    assert during.endswith("n2 became leader after 1.00 s, n1 became a second leader after 2.00 s")
    assert sentence.startswith("n2, the leader,")
    assert describe_overlaps(leaders) == f"From 4.000 s on, {words}."


def test_a_leader_that_has_not_noticed_its_successor_is_no_rival(run):
    isolate(run, "n1", 2, 6)
    assert describe_overlaps(follow(run, [lead(0, "n1", 2), lead(3, "n2", 3)])[0]) == ""


@pytest.mark.parametrize("registry", [("n3",), ("n2", "n3")])
def test_the_leader_of_another_service_is_not_named(run, registry):
    services = {"store": tuple(node for node in NODES if node not in registry), "registry": registry}
    run.run.test = replace(run.run.test, roles=Roles(services, ("n1",), has_majority=False))
    isolate(run, "n1", 2, 6)
    run.call(7, "n1", "read")
    run.explain()
    stored = dataclasses.replace(run_files.load(run.directory), steps=[lead(0, "n3", 2)])
    [row] = account.build_account(stored, ()).faults
    assert "leader" not in row.sentence and not row.leaders


def test_a_crash_replaces_the_advice_of_a_doubt():
    advice = "Too few attempts: raise --rate."
    doubt = Verdict(
        checker="evidence",
        valid="unknown",
        outcome="liveness",
        summary=advice,
        evidence=[Evidence(summary=advice)],
        details={"untested": [advice]},
    )
    crash = ProblemRecord(kind="crash", message="n2 exited", node="n2")
    results = Results(
        outcome="crashed",
        summary="",
        verdicts=[doubt],
        problems=[crash],
        untested=[advice],
        operations=0,
        counts={},
        seconds=0,
    )
    shown = explain_doubts_by_crashes(results)
    assert (shown.verdicts[0].summary, shown.verdicts[0].evidence) == (
        "This could not be judged: n2 had crashed.",
        [],
    )
    assert advice not in shown.untested


def test_a_crash_is_titled_with_the_numbers_that_its_name_lacks():
    name = "Violation in truncate: the committed entry of term is replaced"
    error = LoggedError(
        kind="exception", name=name, message="the committed entry 9 of term 3 is replaced [n1]"
    )
    assert error.readable_name == "Violation in truncate: the committed entry 9 of term 3 is replaced"


@pytest.mark.parametrize(
    ("outcome", "title"),
    [("ok", "Acknowledged writes were lost"), ("info", "Writes that had been read were lost")],
)
def test_the_title_of_a_loss_says_whether_the_writes_were_acknowledged(run, outcome, title):
    run.run.add(1, "invoke", 0, "add", node="n1", value=9)
    run.run.add(1.1, outcome, 0, "add", node="n1", value=9)
    run.call(2, "n1", "read", None, [9])
    run.call(3, "n1", "read", None, [])
    run.explain(SetFull())
    assert story.read_story(run.directory).headline == title
