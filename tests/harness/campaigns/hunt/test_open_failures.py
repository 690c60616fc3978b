"""Which trials a hunt draws beside an open failure that shows whenever it can."""

import pytest

from splitbrain.harness.campaigns.hunt import session
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.fault_removal import may_meet_need
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.standings import KeptRecord, Standing
from splitbrain.harness.store.kept_tally import sum_open_seconds, sum_run_seconds
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import TrialRecord
from tests.support.hunt_trials import generate_trials


def hunt(needs, *options, count=40):
    space = build_trial_space([*options], is_local=False)
    record = session.create_hunt_record(space, 3600, 1, count)
    record.kept = [
        KeptRecord(
            name="lost", system="", status="open", keys=("lost-write",), needs=(needs,), workload="set"
        )
    ]
    for entry, _ in generate_trials(space, record):
        run = RunRecord(
            outcome="valid",
            seconds=30,
            trial=TrialRecord(
                symptoms=[], faults=dict.fromkeys(read_plan(entry).kinds, 1), aimed=0, events=[]
            ),
        )
        if entry.workload == "set" and all(may_meet_need(read_plan(entry), need, Roles()) for need in needs):
            run.outcome, run.standings = "invalid", [Standing(key="lost-write", status="open", name="lost")]
        entry.runs, entry.state = [run], "done"
        record.entries.append(entry)
    return record


@pytest.mark.parametrize(
    ("needs", "workloads"), [(("kill",), "set"), (("partition",), "set"), ((), "set,register")]
)
def test_an_open_failure_is_tried_again_within_a_tenth_of_the_time(needs, workloads):
    record = hunt(needs, "--world=sim", f"--workload={workloads}")
    assert 60 <= sum_open_seconds(record) <= sum_run_seconds(record) / 10


@pytest.mark.parametrize("needs", [("kill",), ()])
def test_a_hunt_that_can_draw_nothing_else_goes_on(needs):
    record = hunt(needs, "--world=sim", "--workload=set", "--nemesis=kill", count=3)
    assert [entry.probes for entry in record.entries] == [["lost"]] * 3


def test_a_trial_whose_faults_missed_does_not_use_up_the_first_probe():
    space = build_trial_space(["--world=sim", "--workload=set", "--nemesis=kill,pause"], is_local=False)
    record = session.create_hunt_record(space, 3600, 1, 3)
    record.kept = [KeptRecord(name="lost", system="", status="open", keys=("k",), needs=(("kill",),))]
    for (entry, _), withstood in zip(generate_trials(space, record), ([], ["lost"], []), strict=True):
        trial = TrialRecord(symptoms=[], faults={}, aimed=0, events=[])
        entry.runs = [RunRecord(outcome="valid", seconds=30, trial=trial, withstood=withstood)]
        entry.state = "done"
        record.entries.append(entry)
    assert [entry.probes for entry in record.entries] == [["lost"], ["lost"], []]
