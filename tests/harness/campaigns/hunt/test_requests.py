"""A hunt of an application learns its requests, and gives each its turn."""

from itertools import islice, product
from random import Random

import pytest

from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.requests import draw_request_plan
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.faults.requests import ACTIONS
from splitbrain.harness.scenarios.fault_script import rename_nodes
from splitbrain.harness.store.impact import Exercise
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.systems.kafka import Kafka
from tests.support import visit_counter
from tests.support.hunt_trials import draw_trials
from tests.support.privileges import require_real_processes

PLACES = [f"request:{name} from api to redis" for name in ("SET", "DEL", "LPUSH", "GET")]


def hunt(root, reached, *options, has_missed=False):
    """Yield the trials of a hunt, in each of which a new failure shows, or else all faults miss."""
    require_real_processes()
    (root / "app.toml").write_text(visit_counter.SYSTEM)
    space = build_trial_space([f"--system={root}/app.toml", "--world=netns", *options], is_local=False)
    record = create_hunt_record(space, 3600, 1, None)
    search = PlaceSearch(space, record, root, pytest.fail)
    for entry in draw_trials(space, record, search):
        trial = TrialRecord(
            symptoms=[str(entry.seed)], faults={}, aimed=0, events=[], reached=reached, tried=list_aims(entry)
        )
        entry.state, entry.runs = "done", [RunRecord(seed=1, folder="run", outcome="invalid", trial=trial)]
        if has_missed:
            entry.runs[0].outcome, trial.exercise = "unknown", Exercise(has_missed=True)
        record.entries.append(entry)
        search.learn(entry)
        yield entry


def list_aims(entry):
    faults = [one for one in read_plan(entry).faults if one.kind == "request" and one.trigger.at]
    return [(f"request:{text}", one.variants[0]) for one in faults for text in one.trigger.at.alternatives]


def test_each_action_meets_each_request_although_all_trials_fail(tmp_path):
    trials = [*islice(hunt(tmp_path, PLACES), 12)]
    assert trials[0].plan_names == ["requests"] != trials[1].plan_names
    assert {aim for trial in trials for aim in list_aims(trial)} == {*product(PLACES, ACTIONS)}


def test_a_few_requests_take_few_trials(tmp_path):
    trials = islice(hunt(tmp_path, PLACES[:3]), 40)
    assert 3 <= sum(trial.plan_names == ["requests"] for trial in trials) <= 6


def test_a_stored_place_of_a_service_that_is_gone_is_skipped(tmp_path):
    *_, second = islice(hunt(tmp_path, [PLACES[0], "request:GET from api to gone"], "--time-limit=3"), 4)
    assert {place for place, _ in list_aims(second)} == {PLACES[0]}


@pytest.mark.parametrize("option", ["--nemesis=kill", "--nemesis=request:reset", "--interval=2"])
def test_the_users_faults_are_kept(tmp_path, option):
    assert next(hunt(tmp_path, PLACES, option)).plan_names != ["requests"]


def test_delays_outlast_the_declared_timeout_of_a_client_library(tmp_path):
    require_real_processes()

    def draw_first_trial(*options):
        space = build_trial_space(["--world=netns", *options], is_local=False)
        record = create_hunt_record(space, 3600, 1, None)
        return next(draw_trials(space, record, PlaceSearch(space, record, tmp_path, pytest.fail)))

    trial = draw_first_trial("--system=kafka")
    assert list_aims(trial) == [("request:* from client", one) for one in ("delay", "lose-response")]
    assert read_plan(trial).faults[0].duration > Kafka.search_space.client_timeout_seconds
    assert not list_aims(draw_first_trial("--system=kafka", "--nemesis=kill"))
    assert not list_aims(draw_first_trial("--system=zookeeper"))


def test_a_place_follows_its_nodes_when_a_script_swaps_them():
    assert rename_nodes({"place": "GET from n1 to n2"}, {"n1": "n2", "n2": "n1"}) == {
        "place": "GET from n2 to n1"
    }


def test_requests_that_the_application_no_longer_sends_get_no_more_faults(tmp_path):
    next(hunt(tmp_path, PLACES))
    _, *later = islice(hunt(tmp_path, PLACES[:1]), 5)
    assert {place for trial in later for place, _ in list_aims(trial)} == {PLACES[0]}


def test_learned_requests_that_never_come_cost_only_one_trial(tmp_path):
    next(hunt(tmp_path, PLACES))
    trials = islice(hunt(tmp_path, [], has_missed=True), 20)
    assert [bool(list_aims(trial)) for trial in trials if trial.plan_names == ["requests"]] == [True, False]


def test_a_client_librarys_requests_leave_half_of_the_time_to_other_faults(tmp_path):
    require_real_processes()
    space = build_trial_space(["--world=netns", "--system=kafka"], is_local=False)
    record = create_hunt_record(space, 3600, 1, None)
    for entry in islice(draw_trials(space, record, PlaceSearch(space, record, tmp_path, pytest.fail)), 6):
        record.entries.append(entry)
    first, *later = (one.plan_names == ["requests"] for one in record.entries)
    assert first and sum(later) == 1  # each is as long as two or three others


def test_a_link_with_one_request_is_in_each_phase_beside_one_with_many():
    due = [
        *(f"gRPC /a.B/M{number} from worker to queue" for number in range(99)),
        "POST / from worker to bank",
    ]
    for fault in draw_request_plan(60, lambda action: due, Random(0)).faults:
        assert [*fault.trigger.at.alternatives][:2] == [due[0], due[-1]]
