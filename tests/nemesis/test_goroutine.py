"""The fault `goroutine`, as a user asks for it."""

import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.campaigns.shrinking.script_extraction import extract_fault_script_steps
from splitbrain.harness.campaigns.shrinking.script_runs import run_script
from splitbrain.harness.faults.places import read_notes
from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.scenarios.fault_script import FaultScript
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.worlds.capabilities import CAPABILITIES, GOROUTINE_HOLD
from splitbrain.harness.worlds.goroutines.program import UnsupportedProgram, parse_program
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.sim import Sim
from splitbrain.nemesis import FaultTiming, NemesisError, build_package
from splitbrain.nemesis.values import validate_fault_value
from tests.support.commands import get_only_run, require_programs, run_test
from tests.support.privileges import require_real_processes

PLAN = """
[[faults]]
kind = "goroutine"
target = "n1"
variant = ["EtcdServer.Put", "1h"]
start = "0.5s"
duration = "2.4s"
"""
STORE = """
command = "{here}/server %s"
port = 8080
promises = ["register"]
recovery = "2s"
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""


def build_for_world(names, capabilities=frozenset(CAPABILITIES), seed=1):
    return build_package(names, capabilities=capabilities, nodes=3, timing=FaultTiming(60), seed=seed)


def run_with_holds(directory, system, nemesis, seconds=3):
    require_real_processes()
    if why := Netns().explain_missing_capabilities().get(GOROUTINE_HOLD):
        pytest.skip(why)
    require_programs(*{system} & {"etcd"})
    options = [f"--system={system}", f"--nemesis={nemesis}", f"--time-limit={seconds}"]
    return get_only_run(run_test(directory, *options, "--workload=register", "--nodes=1"))


def test_a_plan_holds_one_request_of_etcd_while_others_complete(tmp_path):
    (tmp_path / "plan.toml").write_text(PLAN)
    run = run_with_holds(tmp_path, "etcd", "plan.toml")
    assert run["outcome"] == "valid", run
    history = History.read(Path(run["path"], "history.jsonl"))
    [fault] = list_effective_faults(history)
    [(function, count)] = fault.value["fired"]["n1"]["functions"].items()
    assert function.endswith("/etcdserver.EtcdServer.Put") and count == 1
    assert function in Path(run["path"], "report.html").read_text()

    held_ns = fault.begin_ns + fault.value["fired"]["n1"]["after"] * 1e9
    released_ns = next(begun.time for begun, _ in history.nemesis if begun.f == "stop-goroutine")
    writes = [(begun, done) for begun, done in history.pairs() if begun.f == "write"]
    assert any(a.time < held_ns and (b.type == "info" or b.time > released_ns) for a, b in writes)
    assert any(a.time > held_ns and b.type == "ok" and b.time < released_ns for a, b in writes)


@pytest.mark.nightly
def test_drawn_functions_are_noted_and_a_script_repeats_them(tmp_path):
    run = run_with_holds(tmp_path, "etcd", "goroutine:5ms", seconds=6)
    history = History.read(Path(run["path"], "history.jsonl"))
    notes = [*read_notes(next(Path(run["path"]).rglob("n1/log")))]
    reached = {name for note in notes for name in note.reached}
    assert set() < {name for note in notes for name in note.hit} < reached
    assert "function:main.main" not in reached

    steps = [one.step for one in extract_fault_script_steps(history)]
    scenario = Scenario(
        system="etcd",
        world="netns",
        workload="register",
        nodes=1,
        time_limit=6,
        script=FaultScript("", steps),
    )
    again = History.read(Path(run_script(scenario, tmp_path).directory, "history.jsonl"))
    first, repeated = (list_effective_faults(one)[0].value for one in (history, again))
    assert (repeated["functions"], repeated["hold"]) == (first["functions"], 0.005)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("system", "nemesis", "outcome", "reason"),
    [
        ("proconsul", "goroutine", "injection failed", "is not a Go program"),
        ("etcd", "goroutine:WAL.Safe", "injection failed", "WAL.Safe: the program has no such function"),
        ("etcd", "goroutine:main.main[start=1 duration=1]", "unknown", "No goroutine entered"),
    ],
)
def test_a_hold_that_cannot_happen_is_reported(tmp_path, system, nemesis, outcome, reason):
    run = run_with_holds(tmp_path, system, nemesis)
    assert run["outcome"] == outcome and reason in run["summary"], run


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("death", "outcome", "reason"), [("panic", "crashed", "too late"), ("fatal", "unknown", "tracer")]
)
def test_a_panic_after_a_hold_is_blamed_on_the_system_but_a_fatal_error_is_not(
    tmp_path, death, outcome, reason
):
    require_programs("go")
    source = Path(__file__).with_name("impatient_store.go")
    subprocess.run(["go", "build", "-o", tmp_path / "server", source], check=True)
    (tmp_path / "store.toml").write_text(STORE % death)
    run = run_with_holds(tmp_path, "store.toml", "goroutine:main.save:1.1s[start=0.5 duration=2]")
    assert run["outcome"] == outcome and reason in run["summary"], run


def test_no_mixture_has_holds():
    for seed in range(10):
        for package in (build_for_world("all", seed=seed), build_for_world("swarm", seed=seed)):
            assert "goroutine" not in {*package.kinds, *package.skipped}


def test_mistakes_are_refused_before_the_run():
    with pytest.raises(NemesisError, match="needs --world=netns on x86-64"):
        build_for_world("goroutine", Sim.capabilities)
    for word in ("laeder", "0ms", "1.5x", ""):
        with pytest.raises(NemesisError, match=r"a function such as main\.apply"):
            build_for_world(f"goroutine:{word}")
    value = {"nodes": ["n1"], "functions": ["main.f"], "hold": 0}
    assert "hold" in validate_fault_value("start-goroutine", value, ["n1"])


def test_a_program_in_another_language_is_refused():
    with pytest.raises(UnsupportedProgram, match="is not a Go program"):
        parse_program(Path(sys.executable).read_bytes())
