"""The share of a hunt that goes to crash images."""

from dataclasses import replace
from pathlib import Path
from statistics import mode
from unittest.mock import Mock

import pytest

from splitbrain.harness.campaigns.hunt import images, session
from splitbrain.harness.campaigns.hunt.backlogs import list_outages, plan_outage
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics, list_fault_labels
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.store.night import EntryRecord, RunRecord, read_plan
from splitbrain.harness.store.trial_records import ImageStatistics, TrialRecord
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from tests.support.privileges import require_fuse


@pytest.fixture
def space(real_processes):
    require_fuse()
    return build_trial_space(["--system=etcd", "--world=netns"], is_local=False)


def make_entry(statistics, workload="set", outcome="valid", symptoms=(), nodes=3):
    trial = TrialRecord(symptoms=[*symptoms], faults={}, aimed=0, events=[], images=statistics)
    run = RunRecord(folder="a/b", outcome=outcome, seconds=60, trial=trial)
    nemesis = "crash-images" if statistics else "kill"
    names = {"system": "etcd", "world": "netns", "workload": workload, "nemesis": nemesis}
    return EntryRecord(**names, options=[f"--nodes={nodes}"], seed=1, plan_names=[nemesis], runs=[run])


def hunt(space, find_statistics, count=8):
    """Return the share after `count` recordings, in which every fault took effect."""
    record = session.create_hunt_record(space, 600, 1, None)
    share = images.ImageShare(space, record)
    for seed in range(count):
        if share.may_record() and (trial := share.draw_trial(None, space, seed, "some", TrialStatistics())):
            entry = trial.entry
            assert read_plan(entry).images.is_optional
            entry.runs = make_entry(find_statistics(entry.workload)).runs
            entry.runs[0].trial.faults = dict.fromkeys(list_fault_labels(read_plan(entry)), 1)
            record.entries.append(entry)
    return share


def test_the_first_recording_has_the_operations_on_data_with_deletions(space):
    first, second = hunt(space, lambda name: ImageStatistics(places=5), 2).list_trials()
    assert (first.workload, read_plan(first).list_words("maintenance")) == ("lifecycle", space.operations)
    assert min(fault.trigger.start for fault in read_plan(first).faults) >= 3
    assert second.plan_names == ["crash-images", "failover"]


@pytest.mark.nightly
def test_the_workload_with_most_places_gets_most_trials_on_both_small_sizes(space):
    trials = hunt(space, lambda name: ImageStatistics(places=500 if name == "set" else 5), 24).list_trials()
    assert len({one.workload for one in trials}) > 2
    assert mode(one.workload for one in trials) == "set"
    assert {images._get_size(one) for one in trials if one.workload == "set"} == {1, 3}


def test_operations_get_one_more_turn_after_their_recorded_run_has_failed(space):
    subjects = [one.plan_names[1] for one in hunt(space, lambda name: None, 3).list_trials()]
    assert subjects == ["maintenance", "maintenance", "failover"]


def test_a_system_with_few_workloads_records_them_all(space):
    space = replace(space, workloads=["register", "session", "set"])
    names = [one.workload for one in hunt(space, lambda name: ImageStatistics(places=5), 4).list_trials()]
    assert (names[0], sorted({*names})) == ("set", space.workloads)


@pytest.mark.parametrize(("control", "is_first"), [("valid", True), ("invalid", False)])
def test_a_workload_that_fails_without_faults_is_recorded_later(space, control, is_first):
    record = session.create_hunt_record(space, 600, 1, None)
    record.entries.append(make_entry(None, "lifecycle", "invalid"))
    record.entries[0].runs.append(RunRecord(role="control", outcome=control))
    trial = images.ImageShare(space, record).draw_trial(None, space, 1, "some", TrialStatistics())
    assert (trial.entry.workload == "lifecycle") == is_first


COVERED = ImageStatistics(places=9, checked_places=2, risky_checked=[1, 2])
RUNNING = "running"


def build_record(space, *recordings):
    """Each recording is RUNNING, or has ended with these statistics, or with None if its run has failed."""
    record = session.create_hunt_record(space, 600, 1, None)
    for seed, found in enumerate(recordings):
        record.entries.append(entry := make_entry(COVERED))
        entry.seed, entry.state = seed, RUNNING if found is RUNNING else "done"
        entry.runs = [] if found is RUNNING else make_entry(found).runs
    return record


def test_only_the_newest_recording_outlasts_its_duration(space):
    context = TrialContext.from_record(build_record(space, RUNNING, RUNNING, COVERED), "")
    assert [context.may_prolong_images(seed) for seed in (0, 1)] == [False, True]


def test_a_hunt_says_why_it_has_no_images(space):
    share = hunt(space, lambda workload: ImageStatistics(obstacle="no files"))
    assert (len(share.list_trials()), share.explain_absence()) == (3, {"crash-images": "no files"})
    share = hunt(replace(space, capabilities=space.capabilities - {DISK_JOURNAL}), None)
    assert "/dev/fuse" in share.explain_absence()["crash-images"]


def test_a_hunt_says_why_it_could_draw_no_recording_trial(space, monkeypatch):
    monkeypatch.setattr(images, "draw_in_space", Mock(side_effect=NemesisError("no such fault")))
    assert hunt(space, None).explain_absence() == {"crash-images": "no trial can record them: no such fault"}


def test_the_summary_has_a_failed_image_with_its_repeats_and_its_file(space, tmp_path):
    record = session.create_hunt_record(space, 600, 1, None)
    statistics = ImageStatistics(quick=1200, thorough=9, symptom="Lost", reruns=2, repeats=2)
    record.entries.append(make_entry(statistics, outcome="invalid", symptoms=["Lost"]))
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/crash.image").touch()
    text = "\n".join(format_summary(summarize(record), tmp_path))
    assert "repeated in 2 of 2 reruns" in text
    assert (
        "1,200 starts of one node and 9 full runs"
        in dict(summarize(record).coverage_sections)["Crash images"]
    )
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


@pytest.fixture
def forwarder(real_processes):
    require_fuse()
    file = Path(__file__).parents[2] / "crash_images/forwarder.toml"
    return build_trial_space([f"--system={file}", "--world=netns"], is_local=False)


def test_an_application_first_records_an_outage_that_its_dependency_survives(forwarder):
    share = hunt(forwarder, None, 0)
    assert share.may_record(has_files=False)
    trials = hunt(forwarder, lambda workload: ImageStatistics(places=5), 3).list_trials()
    assert trials[0].nemesis.startswith("partition[target=receiver start=~2 duration=54],crash-images")
    assert "--time-limit=74" in trials[0].options
    assert trials[2].nemesis.startswith("pause[target=receiver ")
    assert [outage.kind for outage in list_outages(forwarder)] == ["partition", "pause"]


def test_the_outage_fits_the_budget_and_the_options(forwarder):
    def plan(budget, **options):
        space = replace(forwarder, given=replace(forwarder.given, **options))
        fault, seconds = plan_outage(list_outages(forwarder)[0], space, budget)
        return fault.duration, round(seconds)

    assert [plan(budget) for budget in (180, 300, 36000)] == [(45, 62), (45, 62), (120, 162)]
    assert plan(300, time_limit=10) == plan(300, fault_duration=6) == (6, 10)


def test_checks_without_a_verdict_turn_no_images_off(forwarder):
    share = hunt(forwarder, lambda workload: ImageStatistics(thorough=4, obstacle="it lacks memory"), 4)
    assert (len(share.list_trials()), share.explain_absence()) == (4, {})
