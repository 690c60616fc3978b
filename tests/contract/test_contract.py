"""Every workload and kind of fault goes through an option, a fault plan, a hunt, a replay and a report.

By day, each is built and drawn, and a few are also run. At night, all are run: in virtual time if they can
be, and every kind of fault on real processes too. `test_registration.py` repeats this for new built-in ones.
"""

from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness import store
from splitbrain.harness.assembly import build_test, find_workload, list_workload_names
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan_text import format_plan, parse_plan
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.runner import Run, run_and_check, write_record
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.running import record_scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.worlds import CAPABILITIES
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.nemesis import NemesisError
from tests.support.commands import ROOT, get_only_run, require_programs, run_test
from tests.support.hunt_trials import draw_trial
from tests.support.privileges import describe_missing_root, is_root, require_real_processes
from tests.workloads.controls.rows import ROWS, Row
from tests.workloads.controls.system import Broken, VirtualTime

OWN = "tests.contract.extensions"
RESET, ONCE = f"{OWN}.reset:KIND", f"{OWN}.once:Once"
OWN_KINDS = [
    RESET,
    f"{OWN}.litter:Litter",
    *(f"{OWN}.effects:{name}" for name in ("DEAF", "FREEZE", "REBOOT")),
]
LIVE_KINDS = [name for name in KINDS if name != "crash-images"] + OWN_KINDS
WORKLOADS = [*list_workload_names(), ONCE]
SMALL = ["--rate=10", "--concurrency=3", "--time-limit=5"]


class AbleWorld(VirtualTime):
    """A world in which any fault can be planned, although few can be injected."""

    def __init__(self):
        super().__init__()
        self.capabilities = frozenset(CAPABILITIES)


def list_workload_options(name):
    """Return the options for a correct system that has the workload, by its row among the controls."""
    row = next((row for row in ROWS if row.workload == name), Row(name))
    words = [f"--workload={name}", *SMALL]
    words += (
        ["--datacenters=3", "--nodes=1", "--wan-latency=20"] if "datacenters" in row.spec else ["--nodes=3"]
    )
    if row.needs_proconsul or "datacenters" in row.spec:
        return [*words, "--world=sim"]
    settings = {"column": "correct", "model": row.model, **row.settings}
    words += [f"--setting={key}={value}" for key, value in settings.items()]
    return [*words, f"--system={Broken.__module__}:Broken", f"--world={VirtualTime.__module__}:VirtualTime"]


def list_kind_options(kind, world):
    upgrade = ["--upgrade-to=raft_trailing_logs=9"] if kind == "upgrade" else []
    return [f"--world={world}", "--workload=set", "--nodes=3", *SMALL, *upgrade]


def plan(kind):
    return f"{kind}:leader[start=1 duration=2]"


def build_run(words, nemesis):
    options = parse_run_options([*words, "--seed=1"], "test")
    record = resolve.build_test_record(options, options.workload, nemesis)
    return Run(record, build_test(record), resolve.build_world(options))


def require_fault(kind, words):
    """Skip if the world lacks a capability. Any other error also fails the test in `AbleWorld`."""
    try:
        build_run(words, kind)
    except NemesisError as error:
        pytest.skip(str(error) if is_root() else describe_missing_root(str(error)))


def store_and_read(original, directory):
    scenario.write(original, directory / "scenario.json")
    return scenario.read(directory / "scenario.json")


def list_faults(history):
    return [(fault.kind, fault.record.touched_nodes) for fault in list_injected_faults(history)]


def check_report(directory):
    """Return the history of a run in which the harness has done its part."""
    results, history = store.read_results(directory), History.read(directory / "history.jsonl")
    assert results.outcome in ("valid", "allowed", "unknown"), results.summary
    assert not [one for one in results.problems if one.kind in ("harness", "client", "setup")]
    assert not [verdict for verdict in results.verdicts if "Traceback" in str(verdict.details)]
    assert any(op.type == "ok" for op in history.ops)
    spans, page = list_fault_spans(history, ()), (directory / "report.html").read_text()
    faults = list_injected_faults(history)
    assert faults and all(fault.kind in page for fault in faults)
    if any(fault.record.has_taken_effect for fault in faults):
        assert spans and all(span.sentence for span in spans)
    else:  # a real node need not reach the call or the limit that a fault waits for
        assert results.outcome == "unknown"
    return history


def run_and_replay(run, root):
    """Return the histories of a run and of its replay."""
    directory = store.create_run_directory(root, "run")
    checked = run_and_check(write_record(run, directory), directory)
    write_results_and_report(directory, checked.results)
    recorded = store_and_read(record_scenario(checked).scenario, directory)
    first, again = check_report(directory), check_report(replay(recorded, recorded.world, root)[0])
    assert list_faults(again) == list_faults(first)
    return first, again


def by_day(names, *daily):
    return [pytest.param(name, marks=() if name in daily else pytest.mark.nightly) for name in names]


@pytest.mark.parametrize("name", WORKLOADS)
def test_a_workload_is_built_drawn_and_stored(name, tmp_path):
    words = list_workload_options(name)
    for nemesis in ("partition", plan("kill")):
        test = build_run(words, nemesis).test
        assert test.promise and test.workload.checkers(test)
    assert draw_trial(build_trial_space(words), seed=1).workload == name
    probe = Invocation(0, 0, find_workload(name).make_probe_operation().f)
    stored = store_and_read(scenario.Scenario(workload=name, time_limit=1, operations=[probe]), tmp_path)
    assert stored.operations == [probe]


@pytest.mark.parametrize("name", by_day(WORKLOADS, ONCE, "once"))
def test_a_workload_is_run_replayed_and_reported(name, tmp_path):
    try:
        first, again = run_and_replay(build_run(list_workload_options(name), plan("partition")), tmp_path)
    except AssertionError as error:
        if "the clients of broken" in str(error):
            error.add_note(
                "Add that method to the store in tests/workloads/controls, or give the workload a row with "
                "needs_proconsul=True in rows.py there."
            )
        raise
    assert {*again.fs} == {*first.fs}


@pytest.mark.parametrize("kind", LIVE_KINDS)
def test_a_kind_is_built_drawn_and_stored(kind, tmp_path):
    words = list_kind_options(kind, f"{__name__}:AbleWorld")
    for nemesis in (kind, plan(kind)):
        assert parse_plan(format_plan(parse_plan(nemesis))) == parse_plan(nemesis)
        [recorded_as] = build_run(words, nemesis).test.nemesis.kinds
    trial = draw_trial(build_trial_space([*words, f"--nemesis={kind}"]), seed=1)
    assert kind in parse_plan(trial.nemesis).kinds
    faults, own = [scenario.Fault(1, f"start-{recorded_as}", "one")], parse_plan(kind).own_kinds
    original = scenario.Scenario(workload="register", time_limit=2, faults=faults, own_kinds=own)
    assert store_and_read(original, tmp_path).nemesis in (kind, recorded_as)


def test_a_hunt_draws_each_usual_kind_without_being_asked():
    space = build_trial_space(list_kind_options("upgrade", f"{__name__}:AbleWorld"))
    missing = {name for name, kind in KINDS.items() if kind.drawn == "always"}
    for seed in range(500):
        missing -= {*parse_plan(draw_trial(space, seed).nemesis).kinds}
        if not missing:
            break
    assert not missing


@pytest.mark.parametrize("form", [pytest.param(str, marks=pytest.mark.nightly, id="option"), plan])
@pytest.mark.parametrize("kind", by_day(LIVE_KINDS, RESET, "reset"))
def test_a_kind_is_simulated_replayed_and_reported(kind, form, tmp_path):
    require_fault(kind, list_kind_options(kind, "sim"))
    run = build_run(list_kind_options(kind, "sim"), form(kind))
    first, _ = run_and_replay(run, tmp_path)
    assert {name for name, _ in list_faults(first)} == run.test.nemesis.kinds


@pytest.mark.nightly
@pytest.mark.parametrize("kind", LIVE_KINDS)
def test_a_kind_is_injected_into_real_processes_and_a_script_repeats_it(kind, tmp_path):
    require_real_processes()
    words = list_kind_options(kind, "netns")
    if kind == "goroutine":
        require_programs("etcd")
        words.append("--system=etcd")
    require_fault(kind, words)
    package = Path(splitbrain.__file__).parents[1]  # `test_registration.py` has a copy of it
    prefix = ["env", f"PYTHONPATH={package}:{ROOT}"]
    document = run_test(tmp_path, *words, "--seed=1", f"--nemesis={plan(kind)}", prefix=prefix)
    directory = tmp_path / get_only_run(document)["path"]
    history = check_report(directory)
    if not list_fault_spans(history, ()):
        pytest.skip("the fault was injected and reported, but it missed, so no script can repeat it")
    base, recorded = extract_script(store.read_test_record(directory), history, "lost-write", directory)
    script = replace(base.script, steps=[entry.step for entry in recorded])
    test = build_script_test(stored := store_and_read(replace(base, script=script), tmp_path))
    again = run_and_check(Run(stored.build_test_record("netns"), test, stored.create_world("netns")), None)
    assert again.results.outcome in ("valid", "allowed", "unknown"), again.results.summary
    assert {name for name, _ in list_faults(again.history)} == {step.fault.kind for step in script.steps}


def test_crash_images_are_built_and_drawn():
    """They inject nothing, and have a replay of their own (tests/harness/crash_images)."""
    words = list_kind_options("crash-images", f"{__name__}:AbleWorld")
    for nemesis in ("crash-images", "crash-images[duration=2]"):
        assert DISK_JOURNAL in build_run(words, nemesis).test.nemesis.capabilities
    assert parse_plan(
        draw_trial(build_trial_space([*words, "--nemesis=crash-images"]), seed=1).nemesis
    ).images
