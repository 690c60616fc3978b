"""In a hunt of a system file, a violation in one workload does not hide the same symptom in another."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.reading.index import hunt, words
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.night import EntryRecord, HuntRecord, NightRecord, PlanRecord, RunRecord
from splitbrain.harness.store.signatures import NOT_RECOVERED, list_workload_symptoms
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.verdict import Evidence, Verdict

STALE = "stale-read"


def build_hunt(apart):
    record = NightRecord(
        started="",
        plan=PlanRecord(path=None, text=""),
        budget_seconds=60,
        versions={},
        entries=[],
        hunt=HuntRecord(options=[], seed=1),
    )
    for seed, workload in enumerate(["set", "set", "register"]):
        trial = TrialRecord(
            symptoms=[STALE, NOT_RECOVERED], faults={}, aimed=0, events=[], workload_symptoms=apart
        )
        entry = EntryRecord(system="a.toml", world="netns", workload=workload, nemesis="kill", seed=seed)
        entry.runs.append(RunRecord(folder=f"{workload}/{seed}", outcome="invalid", trial=trial))
        record.entries.append(entry)
    return record


def test_only_what_a_workloads_checker_finds_belongs_to_the_workload():
    stale = Evidence(summary="old", operations=[], details={"kind": "stale"})
    verdicts = [
        Verdict(checker=name, valid="invalid", summary="", evidence=[stale])
        for name in ("set-full", "assertions")
    ]
    verdicts.append(Verdict(checker="replicas", valid="invalid", summary=""))
    problems = [ProblemRecord(kind=kind, message="n1 is down") for kind in ("crash", "recovery")]
    results = Results(
        outcome="invalid",
        summary="",
        verdicts=verdicts,
        problems=problems,
        operations=1,
        counts={},
        seconds=1,
    )
    assert list_workload_symptoms(results) == [STALE]


@pytest.mark.parametrize(
    ("apart", "workload", "known"),
    [([STALE], "register", []), ([STALE], "set", [STALE]), ([], "register", [STALE])],
)
def test_a_violation_is_new_in_each_workload(apart, workload, known):
    context = TrialContext.from_record(build_hunt(apart), "", "register/2", workload=workload)
    assert (context.known_causes, context.known_symptoms) == (known, [NOT_RECOVERED, *known])


def test_each_workload_has_its_own_headline_and_report():
    summary = hunt.summarize(build_hunt([STALE]))
    assert "3 failed (2 new failures)" in summary.headline
    assert [(one.title, len(one.trials), one.example_run_directory) for one in summary.failures] == [
        ("Stale reads (workload set)", 2, "set/0"),
        ("Stale reads (workload register)", 1, "register/2"),
    ]
    assert [one.title for one in hunt.summarize(build_hunt([])).failures] == ["Stale reads"]


def test_a_masked_sentence_is_not_listed_as_another_symptom():
    signs = ["set-full: … of … acknowledged elements were never looked for", "The client program broke"]
    assert words.list_other_symptoms(SimpleNamespace(signs=signs, is_inconclusive=True)) == signs[1:]
