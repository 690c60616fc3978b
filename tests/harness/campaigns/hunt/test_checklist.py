"""Which cells a checklist has, and what their trials are. No trial runs."""

from pathlib import Path

import pytest

from splitbrain.harness.campaigns.hunt.nightly import create_hunt_records
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.reading.index.checklist import build_checklist_table
from splitbrain.harness.store import night_files
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.store.night import read_plan
from splitbrain.harness.store.trial_records import MeasuredLoad
from splitbrain.harness.worlds.netns import cluster as netns
from tests.support.hunt_records import build_hunt, build_trial
from tests.support.virtual_hunt import VirtualHunt, describe

APPLICATION = """\
requests_to = ["api"]
port = 80
[operations]
add = { request = "POST /{id}" }
[checks]
stored = { request = "GET /", at_least_once = "add" }
[service]
db = { command = "db" }
worker = { command = "worker" }
api = { command = "api" }
"""
REPLICAS = (
    'command = "node"\nnodes = 3\nport = 80\n'
    + APPLICATION[APPLICATION.index("[op") : APPLICATION.index("[service]")]
)


@pytest.fixture(autouse=True)
def _in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Hunt(VirtualHunt):
    def __init__(self, *options, text=APPLICATION, checklist="only", **more):
        Path("app.toml").write_text(text)
        super().__init__("--system=app.toml", "--workload=invariant", *options, checklist=checklist, **more)


def get_duration(entry):
    return read_plan(entry).faults[0].duration


@pytest.mark.parametrize("problem", [None, "no device"])
def test_a_silent_crash_stands_in_for_a_power_cut_that_cannot_be_tested(monkeypatch, problem):
    monkeypatch.setattr(
        netns, "_detect_features", lambda: netns._SupportedFeatures(None, disks_missing=problem)
    )
    hunt = Hunt()
    columns = {column for _, column in hunt.start_all()}
    assert columns & {"power cut", "silent crash"} == {"silent crash" if problem else "power cut"}
    assert ("no device" in hunt.reasons["db", "power cut"]) == bool(problem)


def test_each_service_gets_each_fault_alone_and_the_kills_come_first():
    hunt = Hunt()
    cells = hunt.start_all()
    assert [*cells][:3] == [("db", "crash"), ("worker", "crash"), ("db", "long outage")]
    assert [*cells][6] == ("db", "power cut") and {row for row, _ in [*cells][-7:]} == {"api"}
    assert len({column for _, column in cells}) == 9
    assert cells.keys() == {cell for cell, reason in hunt.reasons.items() if not reason}
    assert not {("api", "errors"), ("api", "callers start without it")} & hunt.reasons.keys()
    assert get_duration(cells["db", "crash"]) >= 10
    for (row, column), entry in cells.items():
        fault, *others = read_plan(entry).faults
        assert [*fault.victims] == hunt.table.rows[row]
        assert bool(others) == (column == "callers start without it")
    outage, restart = read_plan(cells["db", "callers start without it"]).faults
    assert (restart.victims, restart.trigger.during) == (("worker", "api"), outage.name)


def test_a_dependency_may_follow_its_caller_in_the_file():
    text = APPLICATION.partition("db =")[0] + 'api = { command = "api" }\ndb = { command = "db", port = 1 }'
    hunt = Hunt(text=text)
    assert hunt.start().cell == Cell("db", "crash")
    assert hunt.reasons["db", "callers start without it"] == ""


def test_equal_nodes_have_roles_or_else_a_row_each():
    assert [*Hunt("--system=proconsul", "--world=sim", "--workload=set").table.rows] == [
        "each leader",
        "leader",
        "follower",
    ]
    assert [*Hunt(text=REPLICAS).table.rows] == ["each node", "n1", "n2", "n3"]
    assert ("n1", "cut off") not in Hunt("--nodes=1", text=REPLICAS).reasons


@pytest.mark.parametrize(("budget", "seconds"), [(120, 45), (3600, 324)])
def test_long_faults_grow_with_the_budget(budget, seconds):
    cells = Hunt(budget=budget).start_all()
    assert get_duration(cells["db", "long outage"]) == get_duration(cells["db", "freeze"]) == seconds


def test_no_cell_has_a_fault_that_its_victims_do_not_survive():
    hunt = Hunt(text=APPLICATION.replace('"worker" }', '"worker", survives = ["pause"] }'))
    hit = [cell for cell, entry in hunt.start_all().items() if "worker" in entry.nemesis]
    assert hit == [("worker", "freeze")]
    assert hunt.reasons["worker", "crash"] == "`survives` does not list the fault `kill`"


def test_a_fault_that_the_world_lacks_gets_no_advice_on_a_plan():
    reason = Hunt("--system=proconsul", "--world=sim", "--workload=set").reasons["leader", "new address"]
    assert reason.startswith("readdress: the world cannot") and "change the fault" not in reason


def test_a_new_address_is_tried_unless_the_file_rules_it_out():
    assert ("db", "new address") in Hunt().start_all()
    assert "survives" in Hunt(text=f'survives = ["kill"]\n{APPLICATION}').reasons["db", "new address"]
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
    cells = hunt.start_all(seconds=60)
    assert ("api", "restart") in cells and ("db", "freeze") not in cells
    assert hunt.reasons["db", "freeze"] == ""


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
        night_files.create_night(Path("store"), hunt.record).close()
        assert [*cells][:2] == [("db", "crash"), ("worker", "crash")]
        others += [*cells][2:]
    assert len({*others}) == 9


def test_a_cell_without_a_verdict_is_tried_once_more_before_all_others():
    hunt = Hunt()
    doubted, *_ = (hunt.start() for _ in range(4))
    hunt.end(doubted, "unknown")
    second = hunt.start()
    assert second.cell == doubted.cell and second.seed != doubted.seed
    hunt.end(second, "unknown")
    assert ("db", "crash") not in hunt.start_all()


@pytest.mark.parametrize(("problems", "started"), [(["saturated"], 3), ([], 8)])
def test_a_cell_that_the_load_has_spoiled_runs_again_with_half_as_many_trials(problems, started):
    hunt = Hunt()
    doubted, *others = (hunt.start() for _ in range(8))
    assert hunt.start(seconds=1) is None
    hunt.end(doubted, "unknown", problems=problems)
    second = hunt.start()
    for entry in others:
        hunt.end(entry)
    assert sum(hunt.start() is not None for _ in range(8)) == started
    hunt.end(second)
    assert hunt.start()


def test_a_cell_goes_first_if_the_search_doubts_its_fault():
    hunt = Hunt()
    for _ in range(2):
        hunt.end(hunt.start())
        hunt.record.entries.append(doubt := build_trial("unknown", "partition api"))
        doubt.runs[0].seconds = 30
    assert hunt.start().cell == Cell("api", "cut off")


@pytest.mark.parametrize(("recovery", "seconds_after"), [(100, 38), (4, 2)])
def test_a_slow_store_gets_its_operations_before_its_time_to_recover_is_over(recovery, seconds_after):
    text = f"""command = "node"\nnodes = 3\nport = 80\npromises = ["register"]\nrecovery = "{recovery}s"
    http = {{ read = {{ request = "GET /{{key}}" }}, write = {{ request = "PUT /{{key}}/{{value}}" }} }}"""
    hunt = Hunt("--workload=register", text=text)
    hunt.end(hunt.start(), load=MeasuredLoad(capacity=2, operation_timeout=7))
    entry = hunt.start_all()["n1", "crash"]
    options, [fault] = plan.parse_entry_options(entry, Path()), read_plan(entry).faults
    assert (options.rate, options.time_limit - fault.trigger.start - fault.duration) == (0.8, seconds_after)


SENTINEL = (
    APPLICATION.partition("db =")[0]
    + """
redis = { command = "redis", port = 6379, replicas = 3 }
mail = { command = "mail", port = 25 }
api = { command = "api {redis} {mail}" }
[available]
without = ["minority"]
within = "15s"
"""
)
STORE = """
command = "node"
nodes = 3
port = 80
promises = ["register", "set"]
http.read = { request = "GET /{key}" }
http.write = { request = "PUT /{key}/{value}" }
http.scan = { request = "GET /{prefix}" }
"""
LEADER = 'leader.request = "GET /leader"'


def test_replicas_are_hit_one_at_a_time_and_first_and_together_later():
    cells = Hunt(text=SENTINEL).start_all()
    assert [*map(describe, cells.values())][:9] == [
        "cut off on each redis",
        "crash on each redis",
        "freeze on each redis",
        "crash on mail",
        "long outage on mail",
        "freeze on mail",
        "partial cut on each redis",
        "one-way cut on each redis",
        "crash on redis",
    ]
    faults = read_plan(cells["each redis", "freeze"]).faults
    assert [(one.victims, one.until) for one in faults] == [((f"redis-{n}",), "takeover") for n in (1, 2, 3)]
    assert read_plan(cells["redis", "freeze"]).faults[0].victims == ("redis-1", "redis-2", "redis-3")
    assert read_plan(cells["each redis", "cut off"]).faults[0].min_duration > 15
    one_way = read_plan(cells["each redis", "one-way cut"]).faults[0].links
    assert (one_way.senders, one_way.receivers) == (("redis-2", "redis-3"), ("redis-1",))


@pytest.mark.parametrize(
    ("keys", "row", "victims"), [(LEADER, "leader", "leader leader"), ("", "node", "n1 n2 n3")]
)
def test_equal_nodes_begin_with_the_failovers_under_each_anomaly(keys, row, victims):
    hunt = Hunt("--workload=all", text=STORE + keys, checklist=None)
    first = [hunt.start() for _ in range(7)]
    assert [*map(describe, first)] == [
        *(
            f"{fault} on each {row} ({name})"
            for fault in ("cut off", "crash", "freeze")
            for name in ("set", "register")
        ),
        f"partial cut on each {row} (set)",
    ]
    assert [fault.victims[0] for fault in read_plan(first[0]).faults] == victims.split()


def test_a_failover_has_the_load_that_the_system_can_take():
    hunt = Hunt("--workload=set", text=STORE + LEADER)
    hunt.end(first := hunt.start(), load=MeasuredLoad(capacity=200, operation_timeout=7))
    cells = hunt.start_all()
    entries = first, cells["each leader", "crash"], cells["leader", "crash"]
    assert [plan.parse_entry_options(entry, Path()).rate for entry in entries] == [None, 80, 30]


def get_rate(entry):
    return plan.parse_entry_options(entry, Path()).rate


@pytest.mark.parametrize(("keys", "row"), [(LEADER, "follower"), ("", "n3")])
@pytest.mark.parametrize(("capacity", "rate"), [(5, 5), (40, 1000), (5000, 1000)])
def test_one_replica_has_its_long_outage_under_the_highest_load(keys, row, capacity, rate):
    hunt = Hunt("--workload=set", text=STORE + keys)
    hunt.end(hunt.start(), load=MeasuredLoad(capacity=capacity, operation_timeout=7))
    hunt.resume()
    cells = hunt.start_all()
    assert [*cells].index((row, "long outage")) == 2  # after the two other failovers
    assert get_rate(cells.pop((row, "long outage"))) == rate
    assert max(map(get_rate, cells.values())) == min(100, 0.4 * capacity)


def test_the_highest_load_waits_for_the_first_measurement_but_not_for_ever():
    hunt = Hunt("--workload=set", text=STORE)
    cells = hunt.start_all()
    assert ("n3", "long outage") not in cells
    hunt.end(cells["each node", "cut off"])
    entry = hunt.start()
    assert (entry.cell, get_rate(entry)) == (Cell("n3", "long outage"), None)


def test_the_highest_load_spares_applications_and_obeys_the_users_rate():
    application = Hunt(text=REPLICAS)
    application.end(application.start(), load=MeasuredLoad(capacity=5000, operation_timeout=7))
    assert get_rate(application.start_all()["n3", "long outage"]) == 20  # the workload's own
    assert get_rate(Hunt("--workload=set", "--rate=7", text=STORE).start_all()["n3", "long outage"]) == 7


def test_the_failovers_obey_survives_and_the_users_times():
    text = 'survives = ["partition"]' + STORE
    hunt = Hunt("--workload=set", "--fault-duration=2", text=text)
    cells = hunt.start_all()
    assert {read_plan(entry).kinds for entry in cells.values()} == {("partition",)}
    assert hunt.reasons["each node", "crash"] == "`survives` does not list the fault `kill`"
    assert {(one.duration, one.min_duration) for one in read_plan(cells["each node", "cut off"]).faults} == {
        (2, 2)
    }
    assert ("each node", "cut off") in Hunt("--workload=set", "--time-limit=8", text=text).start_all()


def test_a_failover_begins_only_if_the_users_faults_fit_into_the_budget():
    hunt = Hunt("--workload=set", "--fault-duration=120", text=STORE)
    assert hunt.start(seconds=300).cell.row != "each node"
    assert hunt.start(seconds=500).cell.row == "each node"


def test_a_time_limit_with_room_for_one_fault_has_the_leaders_failovers():
    times = "--time-limit=20", "--fault-duration=10"
    hunt = Hunt("--system=proconsul", "--world=sim", "--workload=set", *times)
    assert describe(hunt.start()) == "cut off on each leader"


def test_a_workload_that_has_failed_waits_for_the_other_promise():
    hunt = Hunt("--workload=all", text=STORE)
    hunt.end(hunt.start(), "invalid")
    assert [entry.workload for entry in hunt.start_all().values()][:6] == ["register"] * 5 + ["set"]


def test_no_cell_vanishes_if_only_one_service_gets_faults():
    hunt = Hunt(text='services = ["db"]\n' + APPLICATION)
    assert ("db", "new address") in hunt.start_all()
    for column in ("cut off", "errors", "callers start without it"):
        assert "`services`" in hunt.reasons["db", column]


def test_no_trial_is_spent_on_errors_that_a_service_cannot_give():
    services = """
    db = { command = "db", port = 5432 }
    cache = { command = "cache", port = 6379 }
    worker = { command = "worker" }
    api = { command = "api" }"""
    hunt = Hunt(text=APPLICATION.partition("db =")[0] + services)
    assert [row for row, column in hunt.start_all() if column == "errors"] == ["cache"]
    assert "PostgreSQL" in hunt.reasons["db", "errors"] and "`port`" in hunt.reasons["worker", "errors"]


def test_replicas_that_do_not_talk_to_each_other_get_their_link_cuts_last_or_never():
    services = """
    db = { command = "db", port = 6379 }
    worker = { command = "worker", replicas = 2 }
    api = { command = "api", replicas = 2 }"""
    hunt = Hunt(text=APPLICATION.partition("db =")[0] + services)
    cells = [*hunt.start_all()]
    assert "`port`" in hunt.reasons["each worker", "partial cut"] and ("each worker", "cut off") in cells
    assert cells.index(("each api", "partial cut")) > cells.index(("db", "errors"))


def test_a_leader_loses_its_replicas_and_then_its_coordinator():
    cells = Hunt(text=LEADER + "\n" + SENTINEL).start_all()
    first, second = read_plan(cells["redis", "two-step cut"]).faults
    assert (first.links.senders, second.victims, second.trigger.during) == (
        ("leader",),
        ("same",),
        first.name,
    )
    assert [*cells].index(("redis", "two-step cut")) < [*cells].index(("each leader", "partial cut"))
    assert ("redis", "two-step cut") not in Hunt(text=SENTINEL).reasons


def test_a_cell_says_that_no_node_took_over():
    trial = build_trial("valid", "kill", cell=("each node", "crash"), takeover_wait_seconds=45.0)
    [cell] = build_checklist_table(build_hunt(trial)).cells
    assert cell.text.endswith("no other node took over in 45 s")


def test_the_budget_that_a_short_hunt_names_has_room_for_all_cells():
    (short := Hunt(checklist=None, budget=150)).run(slots=3)
    assert short.record.has_untried_cells()
    needed = short.planner.estimate_checklist_seconds()
    (enough := Hunt(checklist=None, budget=needed)).run(slots=3)
    assert not enough.record.has_untried_cells() and enough.planner.estimate_checklist_seconds() == 0
    (half := Hunt(checklist=None, budget=needed / 3)).run(slots=3)
    assert half.record.has_untried_cells()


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
