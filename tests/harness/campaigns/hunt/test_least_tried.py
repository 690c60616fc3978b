"""The order of a hunt's trials. They do not run: each passes, and reaches the places that a test chooses."""

from collections import Counter
from itertools import islice

import pytest

from splitbrain.harness.campaigns.hunt.experience import count_tries, list_fault_labels
from splitbrain.harness.campaigns.hunt.images import ImageShare
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import ImageStatistics, TrialRecord
from tests.support.hunt_trials import generate_trials
from tests.support.privileges import require_fuse, require_syscall_faults
from tests.support.virtual_hunt import VirtualHunt

PROTECTED_RECEIVER = """
promises = ["register"]
port = 8000
requests_to = ["agent"]
service.agent = { command = "sleep 60", port = 8000 }
service.receiver = { command = "tail -f /dev/null", port = 8001, survives = ["partition", "request"] }
http.read = { request = "GET /{key}" }
http.write = { request = "PUT /{key}", body = "{value}" }
"""


class Hunt:
    def __init__(self, root, *options, seed=1):
        require_fuse()
        require_syscall_faults()
        self.space = build_trial_space(["--world=netns", "--speed=1", *options], is_local=False)
        self.record = create_hunt_record(self.space, 600, seed, None)
        self.places = PlaceSearch(self.space, self.record, root, pytest.fail)

    def generate(self):
        return generate_trials(self.space, self.record, self.places, ImageShare(self.space, self.record))

    def run(self, count, reach=lambda entry: [], missing=()):
        for entry, _ in islice(self.generate(), count):
            plan = read_plan(entry)
            faults = {label: 1 for label in list_fault_labels(plan) if not label.startswith(missing)}
            trial = TrialRecord(symptoms=[], faults=faults, aimed=1, events=[], reached=reach(entry))
            trial.images = ImageStatistics(places=9) if plan.images else None
            entry.state, entry.runs = "done", [RunRecord(outcome="valid", trial=trial)]
            self.record.entries.append(entry)
            self.places.learn(entry)
        return self.record.entries


def list_faults(entries):
    return {name for plan in map(read_plan, entries) for name in (*plan.kinds, *list_fault_labels(plan))}


def select(entries, *names):
    return [entry for entry in entries if entry.plan_names[: len(names)] == [*names]]


@pytest.mark.parametrize("seed", range(2))
def test_five_trials_have_the_basic_faults_images_and_each_workload(tmp_path, seed):
    entries = Hunt(tmp_path, "--system=etcd", "--workload=set,register,lock", seed=seed).run(5)
    assert list_faults(entries) >= {"kill", "pause", "partition", "power"}
    assert select(entries, "crash-images")
    assert {entry.workload for entry in entries} == {"set", "register", "lock"}


def test_no_fault_stays_untried_and_no_operation_unrecorded(tmp_path):
    hunt = Hunt(tmp_path, "--system=nats", "--setting=sync_interval=always")
    entries = hunt.run(45)  # after a crash in each of seven operations, and many recordings
    assert list_faults(entries) >= {*hunt.space.choices_by_category["faults"]}
    recorded = list_faults(select(entries, "crash-images")[:2])
    assert recorded >= {f"maintenance:{name}" for name in hunt.space.operations}


def test_a_refused_operation_soon_gets_a_trial_of_its_own_but_not_many(tmp_path):
    entries = Hunt(tmp_path, "--system=nats").run(30, missing="maintenance:scaling")
    own = [read_plan(entry).list_words("maintenance") for entry in entries]
    assert 1 <= sum([*words] == ["scaling"] for words in own) <= 2


def test_a_recording_without_images_is_less_than_a_try(tmp_path):
    [recording] = select(Hunt(tmp_path, "--system=etcd").run(3), "crash-images")
    assert count_tries(recording)["crash-images"] == 1
    recording.runs[0].trial.images = None
    assert 0 < count_tries(recording)["crash-images"] < 1


@pytest.mark.nightly
def test_many_places_do_not_crowd_out_the_named_plans(tmp_path):
    entries = Hunt(tmp_path, "--system=etcd").run(
        70, lambda entry: [f"log:line {entry.seed} {number}" for number in range(50)]
    )
    counts = Counter(entry.plan_names[0] for entry in entries)
    # The policy's shares give 15 and 25, since a recording costs three trials. That leaves 30 to the search.
    assert 13 <= counts["places"] <= 17 and 23 <= counts["crash-images"] <= 27
    assert counts["held-pause"] >= 2 and counts["stall"] and counts["crash-at-action"]


def test_a_recording_repeats_the_trial_that_reached_a_rare_place(tmp_path):
    hunt = Hunt(tmp_path, "--system=etcd")
    entries = hunt.run(10, lambda entry: [] if hunt.record.entries else ["log:rare"])
    [recording] = select(entries, "crash-images", "places")
    assert recording.workload == entries[0].workload
    assert {*read_plan(recording).kinds} == {*read_plan(entries[0]).kinds} - {"clock"}
    assert {word for word in entries[0].options if word.startswith(("--setting", "--nodes"))} <= {
        *recording.options
    }


def test_a_service_that_writes_only_during_a_partition_gets_its_fault_then(tmp_path):
    def reach(entry):
        spool = ["call:running write spool @agent"] if "partition" in read_plan(entry).kinds else []
        return ["call:running write data @receiver", *spool]

    (tmp_path / "system.toml").write_text(PROTECTED_RECEIVER)
    hunt = Hunt(tmp_path, f"--system={tmp_path}/system.toml")
    aimed = select(hunt.run(25, reach, missing="syscall"), "places")
    assert [*hunt.places.table.places] == ["call:running write spool @agent"]
    assert sum(hunt.places.table.places["call:running write spool @agent"].tries.values()) == len(aimed) > 2
    assert all("agent" in read_plan(entry).list_words("syscall") for entry in aimed)
    assert all("partition" in read_plan(entry).kinds for entry in aimed)


def test_a_resumed_hunt_goes_on_where_it_was(tmp_path):
    whole, resumed = (Hunt(tmp_path, "--system=etcd") for _ in range(2))
    resumed.run(3)
    assert resumed.run(3) == whole.run(6)


def test_a_trial_that_does_not_fit_the_budget_gives_way_to_a_shorter_one(tmp_path):
    hunt = VirtualHunt("--system=etcd", "--speed=1", checklist="off", root=tmp_path)
    entries = [hunt.start(seconds=39) for _ in range(6)]
    assert max(map(hunt.planner.estimate_seconds, entries)) <= 39
    assert len({entry.nemesis for entry in entries}) == 6
