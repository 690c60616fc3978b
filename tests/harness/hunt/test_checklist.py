"""Which cells a checklist has, and in which order a hunt takes them. No trial runs."""

from pathlib import Path

import pytest

from splitbrain.harness.hunt.checklist import Checklist, read_last_tried
from splitbrain.harness.hunt.images import ImageShare
from splitbrain.harness.hunt.nightly import create_hunt_records
from splitbrain.harness.hunt.session import create_hunt_record
from splitbrain.harness.hunt.space import build_trial_space
from splitbrain.harness.hunt.trials import generate_trials
from splitbrain.harness.night import plan
from splitbrain.harness.store import night
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.store.night import MeasuredLoad, RunRecord, TrialRecord, read_plan
from tests.support.hunt_records import build_trial

APPLICATION = """\
requests_to = ["api"]
port = 80
[operations]
add = { request = "POST /{id}" }
[checks]
stored = { request = "GET /", at_least_once = "add" }
[service]
db = { command = "db" }
worker = { command = "worker", replicas = 2 }
api = { command = "api" }
"""
REPLICAS = (
    'command = "node"\nport = 80\n' + APPLICATION[APPLICATION.index("[op") : APPLICATION.index("[service]")]
)


@pytest.fixture(autouse=True)
def _in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Hunt:
    def __init__(self, *options, text=APPLICATION, budget=300, trials=None):
        Path("app.toml").write_text(text)
        space = build_trial_space(
            ["--system=app.toml", "--world=netns", "--workload=invariant", *options], is_local=False
        )
        self.record = create_hunt_record(space, budget, 1, trials)
        earlier = read_last_tried(Path("store"), self.record.hunt)
        self.checklist = Checklist(space, self.record, earlier, ImageShare(space, self.record))
        self.table, self.search = self.record.hunt.checklist, generate_trials(space, self.record)
        self.reasons = {(cell.row, cell.column): cell.reason for cell in self.table.cells}

    def start(self, seconds=3600, *, has_search=False):
        trial = self.checklist.choose_cell(seconds, has_search=has_search)
        if trial is None and has_search and self.checklist.has_room(seconds):
            trial = next(self.search)
        if trial is None:
            return None
        trial.entry.state = "running"
        self.record.entries.append(trial.entry)
        return trial.entry

    def end(self, entry, outcome="valid", load=None):
        trial = TrialRecord(symptoms=[], faults={"kill": 1}, aimed=0, events=[], load=load)
        entry.state, entry.outcome, entry.runs = "done", outcome, [RunRecord(outcome=outcome, trial=trial)]
        self.checklist.learn(entry)

    def start_all(self, seconds=3600):
        entries = iter(lambda: self.start(seconds), None)
        return {(entry.cell.row, entry.cell.column): entry for entry in entries}


def get_duration(entry):
    return read_plan(entry).faults[0].duration


def test_each_service_gets_each_fault_alone_and_the_kills_come_first():
    hunt = Hunt()
    cells = hunt.start_all()
    assert [*cells][:4] == [("db", "crash"), ("worker", "crash"), ("api", "crash"), ("db", "long outage")]
    assert len(hunt.table.columns) == 9
    assert cells.keys() == {cell for cell, reason in hunt.reasons.items() if not reason}
    assert not {("api", "errors"), ("api", "callers start without it")} & hunt.reasons.keys()
    assert get_duration(cells["db", "crash"]) >= 10
    for (row, column), entry in cells.items():
        fault, *others = read_plan(entry).faults
        assert [*fault.victims] == hunt.table.rows[row]
        assert bool(others) == (column == "callers start without it")
    outage, restart = read_plan(cells["db", "callers start without it"]).faults
    assert (restart.victims, restart.trigger.during) == (("worker-1", "worker-2", "api"), outage.name)


def test_a_dependency_may_follow_its_caller_in_the_file():
    text = APPLICATION.partition("db =")[0] + 'api = { command = "api" }\ndb = { command = "db", port = 1 }'
    hunt = Hunt(text=text)
    assert hunt.start().cell == Cell("db", "crash")
    assert hunt.reasons["db", "callers start without it"] == ""


def test_equal_nodes_have_roles_or_else_a_row_each():
    assert [*Hunt("--system=proconsul", "--world=sim", "--workload=set").table.rows] == ["leader", "follower"]
    assert [*Hunt(text=REPLICAS).table.rows] == ["n1", "n2", "n3"]
    assert "cut off" not in Hunt("--nodes=1", text=REPLICAS).table.columns


@pytest.mark.parametrize(("budget", "seconds"), [(120, 45), (3600, 324)])
def test_long_faults_grow_with_the_budget(budget, seconds):
    cells = Hunt(budget=budget).start_all()
    assert get_duration(cells["db", "long outage"]) == get_duration(cells["db", "freeze"]) == seconds


def test_no_cell_has_a_fault_that_its_victims_do_not_survive():
    hunt = Hunt(text=APPLICATION.replace("replicas = 2", 'survives = ["pause"]'))
    hit = [cell for cell, entry in hunt.start_all().items() if "worker" in entry.nemesis]
    assert hit == [("worker", "freeze")]
    assert hunt.reasons["worker", "crash"] == "`survives` does not cover kill"


def test_a_fault_that_the_world_lacks_gets_no_advice_on_a_plan():
    reason = Hunt("--system=proconsul", "--world=sim", "--workload=set").reasons["leader", "new address"]
    assert reason.startswith("readdress: the world cannot") and "change the fault" not in reason


def test_only_a_new_address_that_the_file_does_not_name_is_advisory():
    assert {cell[1] for cell, entry in Hunt().start_all().items() if entry.is_advisory} == {"new address"}
    named = Hunt(text=APPLICATION + '[hunt]\nmust_survive = ["readdress"]').start_all()
    assert not named["db", "new address"].is_advisory
    assert Hunt(text=APPLICATION.replace('"api" }', '"api {db}" }')).reasons["db", "new address"]


def test_the_users_limits_hold():
    assert len(Hunt(trials=2).start_all()) == 2
    short = Hunt("--time-limit=8")
    assert {cell[1] for cell, why in short.reasons.items() if "--time-limit" in why} == {
        "long outage",
        "freeze",
    }
    for entry in short.start_all().values():
        assert plan.parse_entry_options(entry, Path()).time_limit == 8 > get_duration(entry)
    brief = Hunt("--fault-duration=2")
    assert "--fault-duration" in brief.reasons["db", "long outage"]
    for entry in brief.start_all().values():
        assert (plan.parse_entry_options(entry, Path()).fault_duration, get_duration(entry)) == (2, None)


def test_a_cell_that_is_too_long_gives_way_and_stays_untried():
    hunt = Hunt()
    cells = hunt.start_all(seconds=40)
    assert ("api", "restart") in cells and ("db", "freeze") not in cells
    assert hunt.reasons["db", "freeze"] == ""
    assert not hunt.checklist.has_untried_work(40, has_search=False)


def test_later_cells_use_a_small_part_of_the_measured_capacity():
    hunt = Hunt()
    hunt.end(hunt.start(), load=MeasuredLoad(capacity=10, operation_timeout=7))
    options = plan.parse_entry_options(hunt.start(), Path())
    assert (options.rate, options.op_timeout) == (2, 7)


def test_short_hunts_repeat_the_kills_and_take_turns_on_the_rest():
    others = []
    for _ in range(3):
        hunt = Hunt(trials=5)
        cells = hunt.start_all()
        for entry in cells.values():
            hunt.end(entry)
        night.create_night(Path("store"), hunt.record).close()
        assert [*cells][:2] == [("db", "crash"), ("worker", "crash")]
        others += [*cells][2:]
    assert len({*others}) == 9


@pytest.mark.parametrize("is_serial", [True, False])
def test_the_search_gets_every_fourth_trial(is_serial):
    hunt = Hunt(budget=120)
    for _ in range(8):
        entry = hunt.start(has_search=True)
        if is_serial:
            hunt.end(entry)
    assert [number for number, entry in enumerate(hunt.record.entries) if not entry.cell] == [3, 7]


def test_a_cell_without_a_verdict_is_tried_once_more_with_less_beside_it():
    hunt = Hunt(budget=120)
    for _ in range(3):
        hunt.end(hunt.start())
    doubted, neighbor = hunt.start(), hunt.start()
    hunt.end(doubted, "unknown")
    for _ in range(sum(not reason for reason in hunt.reasons.values()) - 5):
        hunt.end(hunt.start())
    assert hunt.start(has_search=True) is None
    hunt.end(neighbor)
    second = hunt.start(has_search=True)
    assert second.cell == doubted.cell and second.seed != doubted.seed
    assert hunt.start(has_search=True) is None
    hunt.end(second, "unknown")
    assert hunt.start(has_search=True).cell is None


def test_a_kill_of_a_dependency_is_tried_again_right_after_the_first_kills():
    hunt = Hunt()
    doubted = hunt.start()
    hunt.end(doubted, "unknown")
    other_kill = hunt.start()
    assert other_kill.cell == Cell("worker", "crash")
    assert hunt.start(has_search=True) is None
    hunt.end(other_kill)
    second = hunt.start(has_search=True)
    assert second.cell == doubted.cell and hunt.start(has_search=True) is None
    hunt.end(second, "unknown")
    assert hunt.start().cell == Cell("api", "crash")


@pytest.mark.parametrize(("plan_name", "must_wait"), [("crash-images", False), ("failover", True)])
def test_a_second_attempt_does_not_keep_the_hunt_idle_for_a_recording(plan_name, must_wait):
    hunt = Hunt()
    hunt.end(doubted := hunt.start(), "unknown")
    hunt.end(hunt.start())
    hunt.record.entries.append(other := build_trial("valid", "kill db"))
    other.state, other.plan_names, other.runs = "running", [plan_name], []
    second = hunt.start()
    assert (second and second.cell) == (None if must_wait else doubted.cell)


def test_an_early_second_attempt_lets_only_half_as_many_cells_run():
    hunt = Hunt()
    doubted, *others = (hunt.start() for _ in range(7))
    hunt.end(doubted, "unknown")
    for entry in others[1:]:
        hunt.end(entry)
    assert [*hunt.start_all()][:-2] == [("db", "crash")]


def test_a_cell_goes_first_if_the_search_doubts_its_fault():
    hunt = Hunt()
    for _ in range(2):
        hunt.end(hunt.start())
        hunt.record.entries.append(doubt := build_trial("unknown", "partition api"))
        hunt.checklist.learn(doubt)
    assert hunt.start().cell == Cell("api", "cut off")


@pytest.mark.parametrize(("recovery", "seconds_after"), [(100, 38), (4, 2)])
def test_a_slow_store_gets_its_operations_before_its_time_to_recover_is_over(recovery, seconds_after):
    text = f"""command = "node"\nport = 80\npromises = ["register"]\nrecovery = "{recovery}s"
    http = {{ read = {{ request = "GET /{{key}}" }}, write = {{ request = "PUT /{{key}}/{{value}}" }} }}"""
    hunt = Hunt("--workload=register", text=text)
    hunt.end(hunt.start(), load=MeasuredLoad(capacity=2, operation_timeout=7))
    entry = hunt.start()
    options, [fault] = plan.parse_entry_options(entry, Path()), read_plan(entry).faults
    assert (options.rate, options.time_limit - fault.trigger.start - fault.duration) == (0.8, seconds_after)


def read_night(keys):
    Path("night.toml").write_text(f'[[hunts]]\nsystem = "memory"\nworkload = "set"\n{keys}')
    return create_hunt_records(plan.read(Path("night.toml"), [], 1), 1)[0].hunt


def test_a_night_file_chooses_the_checklist():
    assert read_night("").checklist and read_night("").has_search
    assert not read_night('checklist = "only"').has_search
    assert read_night('checklist = "off"').checklist is read_night('nemesis = "kill"').checklist is None
    with pytest.raises(plan.PlanError, match='number 1: checklist: must be "first", "only" or "off"'):
        read_night("checklist = true")
    with pytest.raises(plan.PlanError, match="leave out --nemesis"):
        read_night('checklist = "only"\nnemesis = "kill"')
