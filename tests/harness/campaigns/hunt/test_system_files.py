"""A hunt of a system file draws what can work on that system, and the basic faults first."""

from itertools import islice

import pytest

from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.plan import parse_entry_options
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import MeasuredLoad, TrialRecord
from tests.support import visit_counter
from tests.support.hunt_trials import draw_trials
from tests.support.privileges import require_fuse

pytestmark = pytest.mark.usefixtures("real_processes")

BASIC = {"partition", "kill", "pause", "terminate"}
STORE = """
command = "sleep 60"
nodes = 3
port = 8000
promises = ["register"]
[http]
read = { request = "GET /{key}" }
write = { request = "PUT /{key}", body = "{value}" }
"""
LEADER = '[leader]\nrequest = "GET /leader"\n'


@pytest.fixture
def build_space(tmp_path):
    def build(text, *options):
        (tmp_path / "system.toml").write_text(text)
        return build_trial_space(
            [f"--system={tmp_path}/system.toml", "--world=netns", *options], is_local=False
        )

    return build


@pytest.fixture
def hunt(tmp_path):
    def draw(space, count, seed=1, outcome="valid", **shown):
        """Return trials with this outcome, in which every fault took effect, and the statistics `shown`."""
        record = create_hunt_record(space, 3600, seed, None)
        for entry in islice(
            draw_trials(space, record, PlaceSearch(space, record, tmp_path, pytest.fail)), count
        ):
            faults = dict.fromkeys(read_plan(entry).kinds, 1)
            trial = TrialRecord(symptoms=[], faults=faults, aimed=1, events=[], **shown)
            entry.state, entry.runs = "done", [RunRecord(folder="run", outcome=outcome, trial=trial)]
            record.entries.append(entry)
        return record.entries

    return draw


def list_kinds(trials):
    return {kind for trial in trials for kind in read_plan(trial).kinds}


@pytest.mark.parametrize(
    ("text", "count"), [(STORE, 2), (visit_counter.SYSTEM, 4)], ids=["store", "application"]
)
def test_the_shortest_hunt_has_the_basic_faults(build_space, hunt, text, count):
    space = build_space(text)
    for seed in range(2):
        assert list_kinds(hunt(space, count, seed)) >= BASIC


def test_no_fault_on_files_is_drawn_once_the_data_directory_stays_empty(build_space, hunt):
    require_fuse()
    space = build_space(STORE)
    for has_files in (True, False):
        kinds = list_kinds(hunt(space, 15, has_files=has_files))
        assert any(get_fault_kind(kind).needs_files for kind in kinds) == has_files


@pytest.mark.parametrize("problem", ["clock-set-back", "saturated"])
def test_no_clock_fault_is_drawn_once_one_has_cost_a_verdict(build_space, hunt, problem):
    trials = hunt(build_space(STORE), 15, outcome="unknown", problems=[problem])
    assert ("clock" in list_kinds(trials[1:])) == (problem == "saturated")


def test_a_fault_that_has_never_taken_effect_cannot_cost_a_verdict(build_space, hunt):
    seen = set(BASIC)
    for plan in map(read_plan, hunt(build_space(STORE), 20)):
        required = {fault.kind for fault in plan.faults if not fault.is_optional}
        assert required - {"clock"} <= seen
        assert required or plan.is_empty
        seen.update(plan.kinds)
    assert seen > BASIC


def test_only_the_faults_that_the_system_survives_are_drawn(build_space, hunt):
    space = build_space('survives = ["partition", "pause"]' + STORE + LEADER)
    trials = hunt(space, 12)
    assert list_kinds(trials) == {"partition", "pause"}
    assert not any("election" in trial.plan_names for trial in trials)
    assert "`survives`" in space.left_out["kill"]


def test_no_caller_is_killed_that_does_not_survive_it(build_space, hunt):
    def list_kills(text):
        trials = hunt(build_space(text), 1)
        return [one for one in read_plan(trials[0]).faults if "kill-caller" in one.variants]

    assert list_kills(visit_counter.SYSTEM)
    assert not list_kills('survives = ["request"]' + visit_counter.SYSTEM)


def test_faults_get_longer_if_the_majority_served_nothing(build_space, hunt):
    first, *later = hunt(build_space(STORE), 5, takeover_wait_seconds=4.0)
    assert {fault.duration for fault in read_plan(first).faults if fault.duration} == {2.8}
    durations = {fault.duration for trial in later for fault in read_plan(trial).faults if fault.duration}
    assert all(seconds <= 2 or 8 <= seconds <= 60 for seconds in durations) and max(durations) >= 8


def test_faults_stay_short_if_no_node_ever_takes_over(build_space, hunt):
    trials = hunt(build_space(STORE), 5, takeover_wait_seconds=45.0)
    assert max(fault.duration or 0 for trial in trials for fault in read_plan(trial).faults) <= 12


def test_the_missing_tables_are_named(build_space):
    left_out = build_space(STORE).left_out
    assert "[leader]" in left_out["faults on the leader"]
    assert "[maintenance]" in left_out["maintenance"] and "[membership]" in left_out["membership"]
    assert "faults on the leader" not in build_space(STORE + LEADER).left_out


@pytest.mark.nightly
def test_a_store_with_a_leader_gets_the_plans_of_a_built_in_adapter(build_space, hunt, tmp_path):
    held = [one for one in hunt(build_space(STORE + LEADER), 25) if one.plan_names[0] == "held-pause"]
    assert held and all("held-leader" in one.nemesis for one in held)


@pytest.mark.nightly
def test_a_trial_stays_within_the_measured_capacity(build_space, hunt, tmp_path):
    def list_rates(capacity, count, *options):
        load = MeasuredLoad(capacity=capacity, operation_timeout=9.0)
        trials = hunt(build_space(STORE, *options), count, load=load)
        return [parse_entry_options(trial, tmp_path).rate for trial in trials]

    assert {*list_rates(5.0, 20)} == {None, 5.0}
    first, *later = list_rates(300.0, 8)
    assert first is None and len({*later}) > 2 and max(later) <= 300
    assert {*list_rates(5.0, 3, "--rate=7")} == {7.0}


def test_the_later_trials_of_a_slow_system_last_longer(build_space, hunt, tmp_path):
    load = MeasuredLoad(capacity=1.0, operation_timeout=9.0)
    first, *later = (parse_entry_options(one, tmp_path) for one in hunt(build_space(STORE), 4, load=load))
    assert first.time_limit < 60
    assert {one.time_limit for one in later if one.rate is None} == {60}


LONE_SERVICE = """
requests_to = ["api"]
port = 8000
[service.api]
command = "sleep 60"
[operations]
order = { request = "POST /orders/{id}" }
[checks.stored]
request = "GET /orders"
exactly_once = "order"
"""


@pytest.mark.parametrize(
    ("text", "options", "is_drawn"),
    [
        (LONE_SERVICE, [], False),
        (LONE_SERVICE + '[service.db]\ncommand = "sleep 60"', [], True),
        ('load = "sleep 60"' + LONE_SERVICE, [], True),
        (LONE_SERVICE.replace('request = "POST /orders/{id}"', 'call = "order"'), ["--client=cat"], True),
    ],
    ids=["alone", "two services", "load", "client program"],
)
def test_faults_on_requests_are_drawn_only_if_one_can_be_hit(build_space, hunt, text, options, is_drawn):
    space = build_space(text, *options)
    assert ("request" in list_kinds(hunt(space, 4))) == is_drawn
    assert ("request" in space.left_out) != is_drawn
