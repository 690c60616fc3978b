"""The share of a hunt that goes to crash images."""

from dataclasses import replace
from random import Random
from unittest.mock import Mock

import pytest

from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.hunt import images, session
from splitbrain.harness.hunt import trials as drawing
from splitbrain.harness.hunt.space import build_trial_space
from splitbrain.harness.index.hunt import format_summary, summarize
from splitbrain.harness.night.work import TrialContext
from splitbrain.harness.store.night import EntryRecord, ImageStatistics, RunRecord, TrialRecord
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL


@pytest.fixture
def space(real_processes):
    found = build_trial_space(["--system=etcd", "--world=netns"], is_local=False)
    return replace(found, capabilities=found.capabilities | {DISK_JOURNAL})


def make_entry(statistics, workload="set", outcome="valid", symptoms=(), nodes=3):
    trial = TrialRecord(symptoms=[*symptoms], faults={}, aimed=0, events=[], images=statistics)
    run = RunRecord(folder="a/b", outcome=outcome, seconds=60, trial=trial)
    nemesis = "crash-images" if statistics else "kill"
    names = {"system": "etcd", "world": "netns", "workload": workload, "nemesis": nemesis}
    return EntryRecord(**names, options=[f"--nodes={nodes}"], seed=1, plan_names=[nemesis], runs=[run])


def hunt(space, find_statistics):
    record = session.create_hunt_record(space, 600, 1, None)
    share = images.ImageShare(space, record)
    for seed in range(100):
        if not share.take_turn():
            record.entries.append(make_entry(None))
            continue
        assert not share.take_turn()
        own = share.narrow(space, Random(seed))
        assert parse_plan(own.given.nemesis).images.is_optional
        record.entries.append(make_entry(find_statistics(*own.workloads), *own.workloads, nodes=own.nodes[0]))
    return share


@pytest.mark.parametrize(("novelty", "trials"), [(1.0, 40), (0.0, 5)])
def test_the_share_follows_the_new_places(space, novelty, trials):
    share = hunt(space, lambda workload: ImageStatistics(places=10, novelty=novelty))
    assert len(share.list_trials()) == pytest.approx(trials, abs=1)


def test_the_workload_with_most_places_gets_most_trials_on_both_small_sizes(space):
    trials = hunt(
        space, lambda name: ImageStatistics(places=500 if name == "set" else 5, novelty=1)
    ).list_trials()
    assert len({one.workload for one in trials}) > 2
    assert sum(one.workload == "set" for one in trials) > len(trials) / 2
    assert {one.options[0] for one in trials if one.workload == "set"} == {"--nodes=1", "--nodes=3"}


def test_a_workload_gets_one_more_turn_after_its_recorded_run_has_failed(space):
    share = hunt(space, lambda name: ImageStatistics(places=5, novelty=1))
    first, second, *others = (one for one in share.list_trials() if one.workload == "set")
    for entry in others:
        entry.plan_names = []
    first.runs[0].trial.images = second.runs[0].trial.images = None
    counted = images._drop_first_unchecked_trials(share.list_trials())
    assert [one is second for one in counted if one.workload == "set"] == [True]


def test_a_system_with_few_workloads_records_them_all(space):
    space = replace(space, workloads=["counter", "register", "set"], shares={**space.shares, "counter": 1.0})
    names = [
        one.workload for one in hunt(space, lambda name: ImageStatistics(places=5, novelty=1)).list_trials()
    ]
    assert (names[0], sorted(names[:3])) == ("set", space.workloads)


def test_recordings_do_not_pile_up(space):
    record = session.create_hunt_record(space, 600, 1, None)
    record.entries += [make_entry(ImageStatistics(novelty=1)), *(make_entry(None) for _ in range(20))]
    turns = []
    for entry in record.entries[:3]:
        entry.state = "running"
        turns.append(images.ImageShare(space, record).take_turn())
    assert turns == [False, False, True]


def test_a_hunt_says_why_it_has_no_images(space):
    share = hunt(space, lambda workload: ImageStatistics(obstacle="no files"))
    assert (len(share.list_trials()), share.explain_absence()) == (3, {"crash-images": "no files"})
    share = hunt(replace(space, capabilities=space.capabilities - {DISK_JOURNAL}), None)
    assert "/dev/fuse" in share.explain_absence()["crash-images"]


def test_a_hunt_says_why_it_could_draw_no_recording_trial(space, monkeypatch):
    record = session.create_hunt_record(space, 600, 1, 60)
    share = images.ImageShare(space, record)
    monkeypatch.setattr(share, "narrow", Mock(side_effect=NemesisError("no such fault")))
    for trial in drawing.generate_trials(space, record, None, share):
        record.entries.append(trial.entry)
    assert share.explain_absence() == {"crash-images": "no trial can record them: no such fault"}


def test_the_summary_has_a_failed_image_with_its_repeats_and_its_file(space, tmp_path):
    record = session.create_hunt_record(space, 600, 1, None)
    statistics = ImageStatistics(quick=1200, thorough=9, symptom="Lost", reruns=2, repeats=2)
    record.entries.append(make_entry(statistics, outcome="invalid", symptoms=["Lost"]))
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/crash.image").touch()
    text = "\n".join(format_summary(summarize(record), tmp_path))
    assert "repeated in 2 of 2 reruns" in text
    assert "1,200 quick and 9 thorough" in dict(summarize(record).coverage_sections)["Crash images"]
    assert f"splitbrain replay --trust {tmp_path}/a/b/crash.image" in text
    assert "fails without faults" not in text


def test_failed_images_are_grouped_by_their_signs(space):
    def make_failure(sign):
        statistics = sign and ImageStatistics(symptom="Lost", sign=f"warning:{sign}")
        return make_entry(statistics, outcome="invalid", symptoms=["Lost"])

    record = session.create_hunt_record(space, 600, 1, None)
    record.entries += [make_failure("no key"), make_failure(None)]
    (further,) = make_failure("bad sum").runs
    further.role = "image"
    record.entries[0].runs.append(further)
    summary = summarize(record)
    assert "2 failed (2 new failures)" in summary.headline
    assert [(one.title, one.trial_count) for one in summary.failures] == [
        ("Lost", 2),
        ("Lost (after a log line like “bad sum”)", 1),
    ]
    assert TrialContext.from_record(record, "").read_known_failures() == [
        "Lost",
        "warning:bad sum",
        "warning:no key",
    ]


def test_images_that_passed_are_not_an_untried_fault(space):
    record = session.create_hunt_record(space, 600, 1, None)
    record.entries.append(make_entry(ImageStatistics(quick=9, thorough=3)))
    assert summarize(record).untried_faults == []
