"""Which failures of a hunt are one problem, and how the terminal lists them."""

from itertools import count
from pathlib import Path

import pytest

from splitbrain.harness.cli.machine_output import add_night
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.reading.index.listing import build_hunt_failure
from splitbrain.harness.reading.index.problems import find_problem, list_problems
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.records.standings import KeptRecord, Standing
from splitbrain.harness.store import night, trial_records

LOST, STALE, STUCK = "lost-write", "stale-read", "not-recovered"
NUMBERS = count()


def make_run(*keys, kept=(), outcome="invalid", images=None, **fields):
    failures = [FailureRecord(symptom=key, evidence="Evidence. " * 30) for key in keys]
    trial = trial_records.TrialRecord(
        symptoms=[*keys], faults={}, aimed=0, events=[], failures=failures, images=images
    )
    standings = [
        Standing(key=key, status="open", name="old") if key in kept else Standing(key=key) for key in keys
    ]
    folder = f"set/{next(NUMBERS)}"
    return night.RunRecord(folder=folder, outcome=outcome, trial=trial, standings=standings, **fields)


def make_image(key, place):
    return make_run(
        key, images=trial_records.ImageStatistics(symptom=key, sign=f"warning:{place}", place=place)
    )


def make_kept(name="old"):
    return KeptRecord(name=name, system="s", status="open", keys=(LOST,), needs=(("kill",),), repeats=(4, 4))


def make_hunt(*trials, kept=()):
    entries = [
        night.EntryRecord(system="s", world="netns", workload="set", nemesis="kill", seed=seed, runs=runs)
        for seed, runs in enumerate(trials)
    ]
    plan, hunt = night.PlanRecord(path=None, text=""), night.HuntRecord(options=[], seed=1)
    return night.NightRecord(
        started="", plan=plan, budget_seconds=1, versions={}, entries=entries, hunt=hunt, kept=[*kept]
    )


def group(*trials):
    problems = list_problems(make_hunt(*trials))
    return [[member.name for member in (problem, *problem.variants)] for problem in problems]


def read_summary(record):
    return " ".join(" ".join(format_summary(summarize(record), Path())).split())


def test_failures_are_merged_only_if_neither_occurs_alone():
    assert group([make_run(STALE, LOST)], [make_run(LOST, STALE)]) == [[LOST, STALE]]
    assert group([make_run(STALE, LOST)], [make_run(STALE)]) == [[LOST], [STALE]]
    assert group([make_run(STALE, LOST), make_run(STALE)]) == [[LOST], [STALE]]


def test_the_json_of_a_hunt_still_lists_each_cause_of_a_problem(tmp_path):
    document = {}
    add_night(document, make_hunt([make_run(STALE, LOST)], [make_run(LOST, STALE)]), tmp_path)
    assert [cause["key"] for cause in document["hunts"][0]["failures"]] == [LOST, STALE]


def test_one_shared_run_does_not_merge_two_crashes():
    keys = ["crash:a", "crash:b"]
    assert group([make_run(*keys)]) == [["crash:a"], ["crash:b"]]
    assert group([make_run(*keys), make_run(*keys)]) == [keys]


def test_images_of_one_sequence_of_writes_are_one_problem():
    assert group(
        [make_image(STUCK, "kill:create meta, then write meta")],
        [make_image("crash:a", "kill:create sum, then write sum")],
        [make_image(STUCK, "kill:write meta, then create sum")],
        [make_image(STUCK, "kill:write log, then write log")],
        [make_image(LOST, "power:write log, then sync log")],
    ) == [[LOST], ["crash:a", STUCK, STUCK], [STUCK]]


def test_a_new_failure_is_never_merged_into_an_open_one():
    new, mixed = make_run(LOST), make_run(STALE, LOST, kept=[LOST])
    record = make_hunt([mixed], [new], kept=[make_kept()])
    assert [(problem.keys, problem.standing.status) for problem in list_problems(record)] == [
        ([LOST], "new"),
        ([STALE], "new"),
        ([LOST], "open"),
    ]
    assert find_problem(record, mixed.folder).name == STALE
    assert find_problem(record, mixed.folder, LOST).standing.name == "old"
    assert read_summary(record).count("--into=old") == 1


def test_the_keep_command_adds_a_route_to_an_entry_with_other_needs(tmp_path):
    record = make_hunt([make_run(LOST)], kept=[make_kept()])
    failure = build_hunt_failure(list_problems(record)[0], tmp_path)
    (tmp_path / failure.main.run).mkdir(parents=True)
    assert "--into=old" in failure.format_keep_command(tmp_path, kept=record.kept)
    assert "--into" not in failure.format_keep_command(tmp_path)


def test_only_red_runs_decide_the_outcome_whatever_their_role():
    known = make_run(LOST, kept=[LOST])
    assert summarize(make_hunt([known])).outcome == "valid"
    further = make_run("crash:a", outcome="crashed", role="cross-check")
    assert summarize(make_hunt([known, further])).outcome == "crashed"


@pytest.mark.parametrize(
    ("passes", "words"), [(0, "not looked for"), (4, "too few"), (5, "may have stopped failing")]
)
def test_the_summary_says_what_became_of_an_open_failure(passes, words):
    trials = ([make_run(outcome="valid", withstood=["old"])] for _ in range(passes))
    summary = read_summary(make_hunt(*trials, kept=[make_kept()]))
    assert words in summary and "It could hide, after kill, any other lost-write." in summary


def test_any_number_of_notes_fits_one_screen():
    trials = ([make_run(f"no-verdict:reason {number}", outcome="unknown")] for number in range(30))
    record = make_hunt(*trials, kept=[make_kept(f"old-{number}") for number in range(30)])
    lines = [*format_summary(summarize(record), Path())]
    assert len(lines) < 20 and max(map(len, lines)) <= 100
    for start in ("Not tried:", "OPEN:", "No verdict", "The page has"):
        assert any(line.startswith(start) for line in lines)


@pytest.mark.parametrize(("lost", "is_named"), [(190, True), (2, False)])
def test_a_problem_names_its_largest_loss(lost, is_named):
    live, place = make_run(LOST), "kill:empty spool, then write spool"
    image = make_run(LOST, images=trial_records.ImageStatistics(symptom=LOST, place=place))
    live.trial.losses, image.trial.losses = {LOST: 1}, {LOST: lost}
    sentence = f"The largest loss is {lost} writes, in a crash image at “{place}” (run {image.folder})."
    assert (sentence in read_summary(make_hunt([live], [image]))) == is_named
