"""The symptoms of one failure are grouped under the earliest, and different failures stay apart."""

import pytest

from splitbrain.checkers.replicas import Replicas
from splitbrain.harness.campaigns.night.causes import list_failures
from splitbrain.harness.history import COMPARE, NEMESIS, History, Op
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.index.failures import build_failure_groups
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.signatures import DIVERGED, NOT_RECOVERED, choose_title, list_keys
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.verdict import Evidence, Verdict

NODES = ["n1", "n2", "n3"]
COPIES = {"x": {"n1": [1, 4], "n2": [2, 4], "n3": [1, 4]}}
OTHERS = {
    1: ("start-kill", {"nodes": ["n2"]}),
    2: ("stop-kill", {"nodes": ["n2"]}),
    3: ("start-pause", {"nodes": ["n1"]}),
    4: ("stop-pause", {"nodes": ["n1"]}),
    7: ("start-pause", {"nodes": ["n2"]}),
    8: ("stop-pause", {"nodes": ["n2"]}),
    10: (COMPARE, {"nodes": NODES, "keys": 1, "waited": 1.0, "differing": 1, "differences": COPIES}),
}
READS = {0: "n1", 5: "n2", 6: "n3", 9: "n1"}
HISTORY = History(
    [
        Op(2 * at + ended, at * 10**9, ("invoke", "ok")[ended], 0, "read", "x", node=READS[at])
        if at in READS
        else Op(2 * at + ended, at * 10**9, "info", NEMESIS, OTHERS[at][0], value=OTHERS[at][1])
        for at in range(11)
        for ended in (0, 1)
    ]
)


def blame(name, at, key="x"):
    evidence = Evidence(summary=f"wrong at {at}", operations=[2 * at + 1], key=key)
    return Verdict(checker=name, valid="invalid", summary="", evidence=[evidence])


def explain(*verdicts, problems=(), known=()):
    results = Results(
        outcome="invalid",
        summary="",
        verdicts=[*verdicts],
        problems=[*problems],
        operations=0,
        counts={},
        seconds=10,
    )
    results.failures = list_failures(HISTORY, results, NODES, known)
    assert list_keys(results) == [one.symptom for one in results.failures]
    return results.failures


def test_the_earliest_wrong_response_leads_and_a_much_later_one_stays_apart():
    assert [
        (one.symptom, one.evidence, one.follows)
        for one in explain(blame("a", 9), blame("b", 6), blame("c", 5))
    ] == [
        ("c", "c: wrong at 5", ""),
        ("a", "a: wrong at 9", ""),
        ("b", "b: wrong at 6", "c"),
    ]


def test_wrong_responses_with_nothing_in_common_stay_apart():
    assert not any(one.follows for one in explain(blame("a", 5), blame("b", 6, "y")))


def test_a_divergence_names_its_node_and_fault_and_explains_only_what_follows():
    early, diverged, *later = explain(blame("a", 0), blame("b", 5), blame("c", 9), Replicas().check(HISTORY))
    assert (early.symptom, early.follows, diverged.symptom, diverged.follows) == (
        "a",
        "",
        DIVERGED,
        "",
    )
    assert [one.follows for one in later] == [DIVERGED, DIVERGED]
    assert diverged.evidence.startswith("n2 differs from the other replicas")
    assert "The last fault on n2 before it: kill of n2" in diverged.evidence


def test_each_crash_is_a_cause_under_the_name_of_its_error():
    problems = [
        ProblemRecord(
            kind="crash",
            code="exit",
            message=name,
            at=at,
            node="n1",
            detail="bye",
            error=LoggedError(kind="assertion", name=name, message=name),
        )
        for at, name in ((4, "size > 0"), (6, "term == 1"))
    ]
    problems.append(ProblemRecord(kind="recovery", message="n1 is down"))
    assert [
        (one.symptom, one.evidence, bool(one.follows)) for one in explain(blame("a", 5), problems=problems)
    ] == [
        ("crash:size > 0", "size > 0", False),
        ("a", "a: wrong at 5", False),
        ("crash:term == 1", "term == 1", False),
        (NOT_RECOVERED, "n1 is down", True),
    ]


@pytest.mark.parametrize(("name", "title"), [("exit status …", "exit status 2"), ("Lost", "Lost")])
def test_a_masked_name_is_not_shown(name, title):
    assert choose_title(name, "exit status 2\nmore") == title


def test_another_bug_does_not_cut_the_reruns_of_a_divergence_short():
    verdicts = blame("a", 5), Replicas().check(HISTORY)
    [alone] = explain(verdicts[1])
    assert explain(*verdicts, known=["a"])[1] == alone
    assert [one.seen for one in explain(*verdicts) if one.symptom == DIVERGED] == [alone.seen]


@pytest.mark.parametrize(("causes", "repeats"), [([DIVERGED], 1), ([DIVERGED, "a"], 0)])
def test_a_consequence_is_no_repeat_if_it_also_occurs_on_its_own(causes, repeats):
    entry = EntryRecord(system="etcd", world="netns", workload="set", nemesis="kill", seed=1, options=[])
    for failures in explain(blame("a", 5), Replicas().check(HISTORY)), explain(blame("a", 5)):
        symptoms = [one.symptom for one in failures]
        trial = TrialRecord(symptoms=symptoms, faults={}, aimed=0, events=[], failures=failures)
        entry.runs.append(RunRecord(outcome="invalid", trial=trial))
    group = build_failure_groups({name: [entry] for name in causes})[0]
    assert f"It repeated in {repeats} of 1 rerun." in group.description
