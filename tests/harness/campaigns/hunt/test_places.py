"""The table of places: whose turn it is, what the store keeps, and faults at places of real programs."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.places import PlaceSearch
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.cli import main
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.scenarios.scenario import simulate_seed
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.store import FAILED, places
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.systems import Promise
from splitbrain.harness.systems.proconsul import Proconsul
from tests.support.hunt_trials import draw_aimed_trial, draw_trial
from tests.support.night_command import last
from tests.support.privileges import require_syscall_faults

SAMPLE = Path(__file__).with_name("places-format-1.json")


class Hunt:
    """A hunt whose trials do not run, but get the results that a test gives them."""

    def __init__(self, root, *options, world="sim", **changes):
        self.space = replace(build_trial_space([f"--world={world}", "--workload=set", *options]), **changes)
        self.record, self.warnings = create_hunt_record(self.space, 60.0, 0, None), []
        self.search = PlaceSearch(self.space, self.record, root, self.warnings.append)

    def finish(self, entry, reached=(), hit=(), outcome="valid"):
        trial = TrialRecord(symptoms=[], faults={}, aimed=0, events=[], reached=[*reached], hit=[*hit])
        entry.state, entry.runs = "done", [RunRecord(outcome=outcome, trial=trial)]
        self.search.learn(entry)
        assert not trial.reached, "night.json must stay small"
        return entry

    def reach(self, *labels, outcome="valid"):
        return self.finish(draw_trial(self.space, 0, "all", plan_name="outage"), labels, outcome=outcome)

    def aim(self):
        entry = draw_aimed_trial(self.space, len(self.record.entries), self.search, TrialStatistics())
        self.record.entries += [entry] * (entry is not None)
        return entry


def list_aims(entry):
    return [fault.trigger.at.label for fault in read_plan(entry).faults if fault.trigger.at]


def store_table(root, text):
    path = places.get_table_path(root, "proconsul", "sim")
    path.parent.mkdir()
    path.write_text(text)
    return path


def test_declared_and_rare_places_go_first_with_the_choices_that_reached_them(tmp_path):
    hunt, common = Hunt(tmp_path, events={"sync": "synced"}), [f"log:common {one}" for one in "abcdef"]
    for _ in range(6):
        hunt.reach(*common)
    model = hunt.reach(*common, "log:rare", "log:has synced all")
    aimed = hunt.aim()
    assert list_aims(aimed)[:2] == ["log:synced", "log:rare"]
    assert sorted(aimed.options) == sorted(one for one in model.options if "--reads" not in one)


def test_each_entry_gets_its_turn_across_hunts(tmp_path):
    Hunt(tmp_path).reach("log:rare")
    for _ in range(2):
        hunt = Hunt(tmp_path)
        for _ in range(6):
            hunt.finish(hunt.aim())
    assert [*hunt.search.table.places["log:rare"].tries.values()] == [1] * 12
    assert not Hunt(tmp_path, "--system=memory", world="memory").search.table.places


def test_running_trials_get_different_places_and_the_rest_is_reported(tmp_path):
    hunt, labels = Hunt(tmp_path), {f"log:line {one}" for one in "abcdefghijklmnopq"}
    hunt.reach(*labels)
    first, second = hunt.aim(), hunt.aim()
    hunt.finish(first, hit=list_aims(first))
    hunt.finish(second)
    [untried] = labels - {*list_aims(first), *list_aims(second)}
    assert dict(hunt.record.hunt.places.describe()) == {
        "Locations learned": "log (17); faults have hit 8 of 17",
        "Locations aimed at, but never hit": "; ".join(sorted(list_aims(second))),
        "Locations never tried": untried,
    }


def test_a_place_counts_as_hit_although_its_trial_failed(tmp_path):
    hunt, labels = Hunt(tmp_path), ["call:running sync wal"]
    hunt.finish(draw_trial(hunt.space, 0, "all", plan_name="outage"), labels, labels, "crashed")
    assert dict(hunt.record.hunt.places.describe())["Locations learned"] == "call (1); faults have hit 1 of 1"
    assert hunt.aim() is None


def test_a_system_that_promises_nothing_is_aimed_at_too(tmp_path, monkeypatch):
    monkeypatch.setattr(Proconsul, "promises", lambda *_: {"set": Promise("Writes last.", given=False)})
    (hunt := Hunt(tmp_path)).reach("log:rare")
    assert list_aims(hunt.aim()) == ["log:rare"]


def test_the_workloads_that_reach_a_place_take_turns(tmp_path):
    for name in ("set", "set", "register"):
        Hunt(tmp_path, f"--workload={name}").reach("log:rare")
    hunt = Hunt(tmp_path, "--workload=set,register")
    for _ in range(4):
        assert {hunt.aim().workload, hunt.aim().workload} == {"set", "register"}


def test_a_failed_trial_is_no_route(tmp_path):
    (hunt := Hunt(tmp_path)).reach("log:panic", outcome="crashed")
    assert hunt.aim() is None


@pytest.mark.parametrize("option", ["--nemesis=partition,kill", "--interval=3", "--moment=election"])
def test_the_users_faults_and_timing_are_kept(tmp_path, option):
    store_table(tmp_path, SAMPLE.read_text())
    assert Hunt(tmp_path, option).aim() is None


def test_a_bare_kind_that_the_user_names_arms_itself_at_learned_places(tmp_path):
    require_syscall_faults()
    (hunt := Hunt(tmp_path, "--nemesis=syscall", world="netns")).reach("call:running sync a", "log:line")
    aimed = hunt.aim()
    assert (list_aims(aimed), read_plan(aimed).kinds) == (["call:running sync a"], ("syscall",))


def test_format_1_opens(tmp_path):
    store_table(tmp_path, SAMPLE.read_text())
    assert list_aims(Hunt(tmp_path).aim()) == ["log:restoring a snapshot"]


def test_the_random_names_of_format_1_become_one_place(tmp_path):
    rows = {f"call:running mkdir #{name}#H#QN.tmp": {"reached": 1} for name in ("MB", "KE")}
    path = store_table(tmp_path, json.dumps({"format": 1, "places": rows}))
    Hunt(tmp_path).reach("log:rare")
    table = places.read_table(path)
    assert (table.format, {*table.places}) == (2, {"call:running mkdir #.tmp", "log:rare"})


def test_format_2_opens(tmp_path):
    store_table(tmp_path, SAMPLE.with_name("places-format-2.json").read_text())
    hunt = Hunt(tmp_path, services={"n2": "db"})
    assert read_plan(hunt.aim()).faults[-1].words == ("n2",)
    assert not hunt.search.list_unrecorded_routes(hunt.space)


@pytest.mark.parametrize(
    "change",
    [
        {"workload": "own:Workload"},
        {"plan": "own:Nemesis[]"},
        {"plan": "plan.toml"},
        {"plan": "broken-disk[]"},
        {"plan": "maintenance:unknown[]"},
        {"settings": {"enable_script_checks": "true"}},
        {"nodes": 500},
        {"rate": 1e30},
    ],
)
def test_a_stored_route_cannot_ask_for_more_than_the_hunt_could_draw(tmp_path, change):
    table = json.loads(SAMPLE.read_text())
    table["routes"]["7/0"] |= change
    store_table(tmp_path, json.dumps(table))
    assert Hunt(tmp_path).aim() is None


@pytest.mark.parametrize(
    ("text", "remedy"),
    [('{"pla', "delete"), ('{"places": {"x": {}}}', "delete"), ('{"format": 3}', "upgrade")],
)
def test_an_unreadable_table_gets_one_message_and_stays_as_it_is(tmp_path, text, remedy):
    path = store_table(tmp_path, text)
    (hunt := Hunt(tmp_path)).reach("log:rare")
    [warning] = hunt.warnings
    assert str(path) in warning and remedy in warning
    assert hunt.aim() and path.read_text() == text


def test_no_table_is_written_through_a_link(tmp_path):
    (root := tmp_path / "store").mkdir()
    (root / "places").symlink_to(tmp_path)
    (hunt := Hunt(root)).reach("log:rare")
    assert len(hunt.warnings) == 1 and [*tmp_path.iterdir()] == [root]


def test_simultaneous_hunts_lose_no_update(tmp_path):
    with ThreadPoolExecutor() as pool:
        list(
            pool.map(lambda hunt: [hunt.reach("log:a") for _ in range(10)], [Hunt(tmp_path), Hunt(tmp_path)])
        )
    assert Hunt(tmp_path).search.table.places["log:a"].reached == 20


def test_the_table_is_bounded(tmp_path, monkeypatch):
    monkeypatch.setattr(places, "PLACES_MAX", 2)
    hunt = Hunt(tmp_path)
    for letter in "abcde":
        hunt.reach("log:steady", f"log:{letter}", "log:" + "long" * 100)
    assert ({*hunt.search.table.places}, len(hunt.search.table.routes)) == ({"log:e", "log:steady"}, 3)


@pytest.mark.parametrize(
    ("text", "message"),
    [('kill[at="call:sync a"]', "use the kind syscall"), ("kill[optional=yes]", "expected true or false")],
)
def test_a_mistake_in_an_aimed_fault_is_explained(text, message):
    with pytest.raises(NemesisError, match=message):
        parse_plan(text)


@pytest.mark.parametrize(
    ("other", "outcome", "message"),
    [
        (",pause:one[optional=true]", "valid", "Never took effect: optional kill #1."),
        ("", "unknown", "No fault of the plan's entry “optional kill #1”"),
    ],
)
def test_a_missed_optional_fault_is_reported_and_a_pass_needs_another(other, outcome, message):
    plan = f"kill:one[at=log:never optional=true]{other}"
    sweep = SweepPlan(workloads=("register",), nemesis=plan, nodes=3, servers=3, rate=20.0, time_limit=6.0)
    results = simulate_seed(sweep.build_test_record("register", 1)).results
    assert results.outcome == outcome and any(message in one.summary for one in results.verdicts)


NGINX = """
daemon off; master_process off; user root; pid pid; error_log stderr notice;
events {}
http {
    access_log off;
    client_body_temp_path new; proxy_temp_path tmp; fastcgi_temp_path tmp;
    uwsgi_temp_path tmp; scgi_temp_path tmp;
    server { listen 8080; root .; dav_methods PUT; }
}
"""
SYSTEM = """
command = "nginx -p . -e stderr -c {here}/nginx.conf"
nodes = 1
port = 8080
failover = "1s"
promises.register = { model = "linearizable", unless = "power cut" }
http.read = { request = "GET /{key}", missing = 404 }
http.write = { request = "PUT /{key}", body = "{value}" }
"""


@pytest.mark.nightly
@pytest.mark.skipif(shutil.which("nginx") is None, reason="nginx is not installed")
def test_a_system_file_without_a_hunt_table_gets_faults_at_learned_places(tmp_path, monkeypatch, capsys):
    require_syscall_faults()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    Path("nginx.conf").write_text(NGINX)
    Path("dav.toml").write_text(SYSTEM)
    words = ["--system=dav.toml", "--world=netns", "--time-limit=5", "--rate=50", "--jobs=2", "--seed=1"]
    assert main(["hunt", *words, "--trials=24", "--checklist=off"]) in (0, 1)
    # nginx renames a file without syncing it, so a power cut really can leave it empty.
    failed = [one for one in last(tmp_path).entries if one.outcome in FAILED]
    assert all({"power", "crash-point"} & {*read_plan(one).kinds} for one in failed)
    assert "valid" in {one.outcome for one in last(tmp_path).entries if one.plan_names == ["places"]}
    [path] = Path("store/places").glob("*.json")
    hit = [label for label, place in places.read_table(path).places.items() if place.tries and place.hits]
    assert {label.partition(":")[0] for label in hit} == {"log", "call"}
    assert "Locations learned" in Path("store/summary.md").read_text()
