"""The promise of availability: who makes it, which faults a run adds for it, and real runs."""

import json
from dataclasses import replace

import pytest

from splitbrain.harness import assembly, registry
from splitbrain.harness.campaigns.hunt.absences import ABSENCES
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.run.absences import AbsencePlanner, map_targets
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.roles import assign_roles
from splitbrain.harness.worlds import SetupError
from tests.harness.run.primary_store import ANY_ONE, write_file
from tests.support.absences import NODES, build_history, down, lose
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test
from tests.support.hunt_trials import generate_trials

FOLLOWERS = 'available = { without = ["n2", "n3"], within = "2s" }'
LONG_KILL = ("--nemesis=kill:n2[start=1 duration=2],kill:n1[start=5 duration=20]", "--time-limit=27")
SHORT_KILLS = ("--nemesis=kill", "--time-limit=3", "--seed=1")
NIGHTLY = pytest.mark.nightly


def build_test(*arguments):
    options = parse_run_options(["--world=netns", "--nodes=3", "--seed=1", *arguments])
    return assembly.build_test(resolve.build_test_record(options, "register", options.nemesis))


def list_added(test, history):
    planner = AbsencePlanner(test)
    return [
        " ".join(sorted(fault.nodes)) or "leader"
        for fault in iter(lambda: planner.choose_fault(history), None)
    ]


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ('within = "2s"', "available: it needs the targets"),
        ('without = ["one"]', "available: it needs the time"),
        ('without = ["one"]\nwithin = "soon"', "available.within: must be a time"),
        ('without = [1]\nwithin = "2s"', "available.without.*expected `str`"),
        ('without = ["all"]\nwithin = "2s"', "available.without: no target, service or node 'all'"),
        ('without = ["leader"]\nwithin = "2s"', r"needs a \[leader\] table"),
        ('without = []\nrecovery = "2s"', "available.recovery: no such key; move it above"),
    ],
)
def test_a_mistake_in_the_table_names_its_key(tmp_path, table, error):
    with pytest.raises((InvalidSystemFile, SetupError), match=error):
        assign_roles(read_description(write_file(tmp_path, f"[available]\n{table}")), NODES, None, None)


@pytest.mark.parametrize(
    ("name", "usual", "settings", "slower"),
    [
        ("proconsul", 10, {"performance": '{"raft_multiplier": 3}'}, 30),
        ("consul", 20, {"performance": '{"raft_multiplier": 3}'}, 40),
        ("etcd", 15, {"election-timeout": "5000"}, 55),
        ("zookeeper", 18, {"tickTime": "2000"}, 108),
    ],
)
def test_an_adapter_promises_only_what_follows_from_its_own_settings(name, usual, settings, slower):
    system, options = registry.create_system(name), Options(NODES, 3)
    promise = system.get_availability_promise
    assert promise(options, "register").within_seconds == usual
    assert promise(replace(options, extra=settings), "register").within_seconds == slower
    assert promise(options, "lock") is None
    assert promise(replace(options, adopted=True), "register") is None
    assert type("Own", (type(system),), {})().get_availability_promise(options, "register") is None


@pytest.mark.parametrize(
    ("nemesis", "added"),
    [
        ("kill", ["n1", "n2", "n3"]),
        ("kill:rolling", ["n1", "n2", "n3"]),
        ("kill:n3", ["n3"]),
        ("kill:all", []),
    ],
)
def test_each_node_that_may_be_away_is_tried_if_the_targets_include_it(tmp_path, nemesis, added):
    test = build_test(f"--system={write_file(tmp_path, ANY_ONE)}", f"--nemesis={nemesis}")
    assert list_added(test, build_history(lose("kill", "n3", 2, 4))) == added


@pytest.mark.parametrize(
    ("nemesis", "targets"),
    [
        ("partition:cache", {"partition": ("cache",)}),
        ("kill:cache,kill:db", {"kill": ("cache", "db")}),
        ("kill:cache,kill", {"kill": ()}),
        ("kill:cache[start=2]", {}),
    ],
)
def test_a_fault_on_a_service_tests_its_promise(tmp_path, nemesis, targets):
    services = "".join(f'service.{name}.command = "true"\n' for name in ("api", "cache", "db"))
    promise = 'available = { without = ["cache", "db"], within = "5s" }'
    (file := tmp_path / "app.toml").write_text(f'port = 80\nrequests_to = ["api"]\n{promise}\n{services}')
    assert map_targets(build_test(f"--system={file}", f"--nemesis={nemesis}")) == targets


def test_a_built_in_adapter_adds_no_fault():
    steps = lose("kill", "n1", 2, 6, target="leader")
    assert list_added(build_test("--nemesis=kill"), build_history(steps, down(2, 4))) == []


@pytest.mark.parametrize(
    "option",
    [
        "--interval=3",
        "--fault-duration=1",
        "--world=sim",
        "--nemesis=kill[duration=2]",
        "--nemesis=none",
        "--moment=election",
    ],
)
def test_no_fault_is_added_to_a_fixed_timing(option):
    assert not map_targets(build_test("--nemesis=kill", option))


def test_no_fault_is_added_to_a_script():
    steps = [ScriptStep(1, "start-kill", {"nodes": ["n1"]}), ScriptStep(1, "stop-kill")]
    script = FaultScript("", steps=steps)
    scenario = Scenario(workload="register", world="netns", time_limit=5, script=script)
    assert map_targets(assembly.build_test(scenario.build_test_record("netns")))
    assert not map_targets(build_script_test(scenario))


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize("options", [[], ["--nemesis=pause:n1"]])
def test_a_hunt_begins_with_a_trial_that_can_test_the_promise(tmp_path, options):
    space = build_trial_space(
        [f"--system={write_file(tmp_path, ANY_ONE)}", "--world=netns", *options], is_local=False
    )
    trial = next(generate_trials(space, create_hunt_record(space, 600, 1, None)))
    test = assembly.build_test(resolve.build_test_record(trial.options, "register", trial.entry.nemesis))
    assert trial.entry.plan_names == [ABSENCES] and map_targets(test)


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize(
    ("keys", "options", "outcome"),
    [
        pytest.param(ANY_ONE, SHORT_KILLS, "no liveness", id="promised"),
        pytest.param(FOLLOWERS, SHORT_KILLS, "valid", marks=NIGHTLY, id="followers"),
        pytest.param('failover = "4s"', LONG_KILL, "unknown", marks=NIGHTLY, id="failover"),
        pytest.param('failover = "4s"\navailable.without = []', LONG_KILL, "valid", marks=NIGHTLY, id="none"),
    ],
)
def test_a_store_that_never_fails_over_is_judged_by_what_it_declares(tmp_path, keys, options, outcome):
    found = get_only_run(run_test(tmp_path, f"--system={write_file(tmp_path, keys)}", *options))
    assert found["outcome"] == outcome, found["summary"]
    assert outcome == "valid" or "While n1 was dead" in found["summary"]
    write_file(tmp_path, FOLLOWERS if keys == ANY_ONE else ANY_ONE)  # the stored run keeps its own promise
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], tmp_path).stdout)["runs"][0]
    assert again["outcome"] == outcome


@NIGHTLY
@pytest.mark.usefixtures("real_processes")
def test_proconsul_without_a_successor_fails_beside_kills_of_followers(tmp_path):
    options = ("--workload=register", "--nemesis=kill:leader,kill:one", "--bug=WaitsForEveryVoter")
    found = get_only_run(run_test(tmp_path, *options))
    assert found["outcome"] == "no liveness" and "After the promised 10 s" in found["summary"]


@NIGHTLY
@pytest.mark.parametrize(("bug", "outcome"), [([], "valid"), (["--bug=WaitsForEveryVoter"], "no liveness")])
def test_proconsul_keeps_its_promise_in_the_simulator(tmp_path, bug, outcome):
    options = ("--world=sim", "--workload=register", "--nodes=3", "--rate=20", "--seed=1", *bug)
    found = get_only_run(run_test(tmp_path, *options, "--nemesis=pause:leader[start=2 duration=14]"))
    assert found["outcome"] == outcome, found["summary"]
